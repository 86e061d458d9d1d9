//! `ListKeyDeadlines`, the console's list of the keys that are deleted or expire next. It shows
//! only what the caller could read with `ListKeys`, `ListAliases`, `DescribeKey` and
//! `GetKeyLastUsage`.

use casemate_aws_wire::{Output, Result, Timestamp, UnixMillis};
use serde_json::{Value, json};

use crate::at_risk::OWNERS_NOTICE;
use crate::model::deadline::{Deadline, Hint as _, Loss, RefusedCall};
use crate::model::records::KeyCount;
use crate::request::Request;

const LISTED_MAX: usize = 10;
const CANDIDATES_MAX: usize = 200;

pub(super) async fn list(request: &Request<'_>) -> Result<Output> {
    request.authorize_operation()?;
    request.kms.search_rate.admit(request.call.caller)?;

    let count = request.kms.database.get::<KeyCount>(&request.scope()).await?;
    let deletions = next(request, Loss::Deletion, UnixMillis::MAX).await?;
    let horizon = request.call.origin.time.0 + OWNERS_NOTICE;
    let expiries = next(request, Loss::Expiry, horizon).await?;

    let total = count.map_or(0, |it| it.keys);
    request.reply(json!({ "TotalKeys": total, "Deletions": deletions, "Expiries": expiries }))
}

/// Lists the first keys that suffer this kind of `loss` by `horizon`, and that the caller may
/// describe.
async fn next(request: &Request<'_>, loss: Loss, horizon: UnixMillis) -> Result<Value> {
    let database = &request.kms.database;
    let scope = request.scope();
    let mut candidates = database.page::<Deadline>(&scope, loss.name(), CANDIDATES_MAX).await?;
    candidates.retain(|it| it.loss == loss && it.due <= horizon);

    let ids = Vec::from_iter(candidates.iter().map(|it| it.key().clone()));
    let calls = database.get_many::<RefusedCall>(&ids).await?;
    // A key that still receives calls is listed first, even if other keys are due earlier.
    candidates.sort_by_cached_key(|it| calls.iter().all(|call| call.key != *it.key()));

    let may_list_aliases = request.permits_operation("kms:ListAliases");
    let mut keys = Vec::new();
    for deadlines in candidates.chunks(LISTED_MAX + 1) {
        let records = Vec::from_iter(deadlines.iter().map(|it| it.key().as_str()));
        for (deadline, key) in deadlines.iter().zip(request.kms.keys(&records).await) {
            let Some(key) = key? else { continue };
            if !deadline.is_valid_for(&key) || !request.permits("kms:DescribeKey", &key).await? {
                continue;
            }
            if keys.len() == LISTED_MAX {
                return Ok(json!({ "Keys": keys, "Truncated": true }));
            }

            let call = calls.iter().find(|it| it.key == *deadline.key() && it.is_valid_for(&key));
            let is_shown = call.is_some() && request.permits("kms:GetKeyLastUsage", &key).await?;
            let call = call.filter(|_| is_shown);
            keys.push(json!({
                "KeyId": key.id,
                "Alias": key.aliases.first().filter(|_| may_list_aliases),
                "Date": Timestamp(key.deletion.and_then(|it| it.at).unwrap_or(deadline.due)),
                "LastRefusedCall": call.map(|it| Timestamp(it.time)),
            }));
        }
    }
    Ok(json!({ "Keys": keys, "Truncated": candidates.len() == CANDIDATES_MAX }))
}
