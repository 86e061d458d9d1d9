//! Finds the *exposed* keys: those whose policy lets any account use them. `ListExposedKeys` serves
//! the console's home page, and [`visit_exposed_keys`] the operator.

use std::time::{Duration, Instant};

use casemate_aws_wire::{Output, Result};
use casemate_database::{Database, Record as _};
use casemate_iam::Subject;
use casemate_iam::policy::{Certainty, Policy, PolicyKind, Principal, PrincipalMatch};
use serde_json::json;

use super::ListExposed;
use super::actions::Action;
use crate::model::key::Key;
use crate::request::Request;

const PAGE: usize = 200;
const LISTED_MAX: usize = 10;
/// The keys that a call without a marker examines. Every visit to the home page makes that call.
const FIRST_KEYS: usize = 1000;
/// A call ends early after this time.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// Whether an account that `policy` does not mention may use `key`, or grant itself the use.
fn exposure(key: &Key, policy: &Policy) -> Certainty {
    if !policy.principals().any(|it| *it == Principal::Everyone) {
        return Certainty::Denied;
    }

    let public = Subject::public(policy);
    let no_grants = &mut |_: &_| [PrincipalMatch::None; 2];
    let actions = Action::all(key).into_iter().filter(|it| it.is_use || it.name == "CreateGrant");
    let results = actions.map(|it| it.foresee(&public, key, policy, no_grants).certainty);
    results.max().unwrap_or_default()
}

/// Calls `visit` for each exposed key, with its ARN and whether its use depends on conditions.
pub async fn visit_exposed_keys(
    database: &Database,
    mut visit: impl FnMut(&str, bool),
) -> Result<()> {
    let mut after = String::new();
    loop {
        let page = database.scan::<Key>(&after, PAGE).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = last.id();

        for key in &page {
            let Ok(policy) = Policy::parse(&key.policy, PolicyKind::Resource) else { continue };
            match exposure(key, &policy) {
                Certainty::Denied => {}
                certainty => visit(&key.arn(), certainty == Certainty::Conditional),
            }
        }
    }
}

/// Whether the caller could see for themselves that `key` is exposed.
async fn may_read_policy(request: &Request<'_>, key: &Key) -> Result<bool> {
    let Some(key) = request.kms.key_in(&key.region, &key.id).await? else { return Ok(false) };

    // Each key gets the whole budget of steps, so that earlier keys cannot hide a later one.
    let budget = request.call.budget();
    let steps = budget.remaining();
    let is_permitted = request.permits("kms:GetKeyPolicy", &key).await;
    budget.rewind(steps);
    is_permitted
}

pub(in crate::api) async fn list(request: &Request<'_>, input: ListExposed) -> Result<Output> {
    request.authorize_operation()?;
    request.kms.search_rate.admit(request.call.caller)?;
    let shows_aliases = request.permits_operation("kms:ListAliases");
    let scope = request.scope();

    let began = Instant::now();
    let keys_max = if input.marker.is_none() { FIRST_KEYS } else { usize::MAX };
    let mut after = input.marker.as_deref().unwrap_or_default().to_owned();
    let mut examined = 0;
    let mut keys = Vec::new();
    // The previous policy is kept alive, so that the next key with that policy need not parse it.
    let mut policy;
    loop {
        let page = request.kms.database.page::<Key>(&scope, &after, PAGE).await?;
        for key in &page {
            let is_late = examined > 0 && began.elapsed() > SEARCH_TIME;
            if keys.len() == LISTED_MAX || examined == keys_max || is_late {
                return request.reply(json!({ "Keys": keys, "NextMarker": after }));
            }
            after = key.id();
            examined += 1;

            policy = request.kms.policies.get(&key.policy);
            let certainty = policy.as_ref().map_or(Certainty::Denied, |it| exposure(key, it));
            if certainty != Certainty::Denied && may_read_policy(request, key).await? {
                keys.push(json!({
                    "KeyId": key.id,
                    "Alias": key.aliases.first().filter(|_| shows_aliases),
                    "IsConditional": certainty == Certainty::Conditional,
                }));
            }
            tokio::task::consume_budget().await;
        }

        if page.len() < PAGE {
            return request.reply(json!({ "Keys": keys }));
        }
    }
}
