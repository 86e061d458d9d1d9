//! `ListOrphanedKeys`, with which the console names the keys whose policy perhaps nobody could
//! change after the deletion of a user or role. It covers all regions, because users and roles are
//! global. It reads every key, because a condition or a role can admit a user whom no key names.
//!
//! The policy of such a key often gives the caller no access at all. So the list needs only
//! `ListKeys`, and shows aliases with `ListAliases`. It names no principal and no policy.

use std::time::Duration;

use casemate_aws_wire::{Output, Region, Result};
use casemate_database::Record as _;
use casemate_iam::{Departure, Subject};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::access::can_put_policy;
use crate::model::key::Key;
use crate::model::path;
use crate::model::records::KeyCount;
use crate::request::Request;
use crate::wire::{Text, input};

const LISTED_MAX: usize = 50;
const PAGE: usize = 200;
/// The search ends early after this time, because an account can have very many keys and roles.
const SEARCH_TIME: Duration = Duration::from_secs(5);

input! {
    struct List { principal_id: Text<1, 128> }
}

struct Search {
    departure: Departure,
    deadline: Instant,
    keys: Vec<Value>,
}

impl Search {
    /// Adds the keys in the region of `request`. Returns whether all of them were examined.
    async fn add_region(&mut self, request: &Request<'_>) -> Result<bool> {
        let database = &request.kms.database;
        let scope = request.scope();
        let shows_aliases = request.permits_operation("kms:ListAliases");

        let mut after = String::new();
        // The previous policy is kept alive, so that the next key need not parse it again.
        let mut parsed;
        loop {
            let page = database.page::<Key>(&scope, &after, PAGE).await?;
            for key in &page {
                if Instant::now() > self.deadline {
                    return Ok(false);
                }
                tokio::task::consume_budget().await;

                parsed = request.kms.policies.get(&key.policy);
                let Some(policy) = &parsed else { continue };
                let foresee = |subject: &Subject| can_put_policy(subject, key, policy);
                let check = self.departure.may_end(&key.principal_ids, &foresee);
                let Ok(is_orphan) = timeout_at(self.deadline, check).await else {
                    return Ok(false);
                };
                if !is_orphan? {
                    continue;
                }

                if self.keys.len() == LISTED_MAX {
                    return Ok(false);
                }
                let alias = key.aliases.first().filter(|_| shows_aliases);
                self.keys.push(json!({ "KeyId": key.id, "Region": key.region, "Alias": alias }));
            }

            let Some(last) = page.get(PAGE - 1) else { return Ok(true) };
            after = last.id();
        }
    }
}

/// Returns the regions in which the caller's account has keys.
async fn regions(request: &Request<'_>) -> Result<Vec<Region>> {
    let prefix = path(request.account(), "");
    let mut regions = Vec::new();
    let mut after = prefix.clone();
    loop {
        let counts = request.kms.database.scan::<KeyCount>(&after, PAGE).await?;
        for count in &counts {
            let Some(region) = count.owner.strip_prefix(&prefix) else { return Ok(regions) };
            regions.extend((count.keys > 0).then(|| Region::new(region)));
        }

        let Some(last) = counts.get(PAGE - 1) else { return Ok(regions) };
        after.clone_from(&last.owner);
    }
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    request.authorize_operation()?;
    request.kms.search_rate.admit(request.call.caller)?;

    let deadline = Instant::now() + SEARCH_TIME;
    let departure = Departure::of(request.call, &input.principal_id.0);
    let Ok(departure) = timeout_at(deadline, departure).await else {
        return request.reply(json!({ "Keys": [], "IsComplete": false }));
    };
    let mut search = Search { departure: departure?, deadline, keys: Vec::new() };

    let mut is_complete = true;
    for region in &regions(request).await? {
        let there = Request { call: &request.call.in_region(region), ..*request };
        is_complete &= there.permits_operation("kms:ListKeys") && search.add_region(&there).await?;
    }
    request.reply(json!({ "Keys": search.keys, "IsComplete": is_complete }))
}
