//! Key policies.

use std::sync::Arc;

use casemate_aws_wire::{AccountId, Code, Error, Output, Result};
use casemate_iam::policy::{Policy, PolicyKind, PrincipalIds};
use casemate_iam::principals;
use serde_json::json;

use crate::errors::{ensure, not_found};
use crate::model::default_policy;
use crate::model::key::Key;
use crate::request::{Permission, Request, page};
use crate::state::LoadedKey;
use crate::wire::{KeyId, Limit, Marker, Text, input};

pub(super) type Document = Text<1, 131_072>;

const NAME: &str = "default";
pub(super) const NAME_CONDITION: &[(&str, &str)] = &[("kms:policyname", NAME)];

input! {
    struct Get { key_id: KeyId, policy_name: Option<Text<1, 128>> }
    struct List { key_id: KeyId, marker: Marker, limit: Limit }
    struct Put {
        key_id: KeyId,
        policy_name: Option<Text<1, 128>>,
        policy: Document,
        bypass_policy_lockout_safety_check: Option<bool>,
    }
}

pub(super) fn or_default(given: Option<Document>, account: &AccountId) -> String {
    given.map_or_else(|| format!("{:#}", default_policy(account)), |document| document.0)
}

pub(super) const fn bypass_condition(
    bypass: Option<bool>,
) -> &'static [(&'static str, &'static str)] {
    match bypass {
        Some(true) => &[("kms:bypasspolicylockoutsafetycheck", "true")],
        Some(false) => &[("kms:bypasspolicylockoutsafetycheck", "false")],
        None => &[],
    }
}

fn check_name(name: Option<&str>) -> Result<()> {
    ensure(name.is_none_or(|name| name == NAME), || not_found("No such policy exists"))
}

pub(super) async fn get(request: &Request<'_>, input: Get) -> Result<Output> {
    let key = request.key_with(&input.key_id, Permission::with(NAME_CONDITION)).await?;
    check_name(input.policy_name.as_deref())?;
    request.reply(json!({ "Policy": as_shown(request, &key).await?, "PolicyName": NAME }))
}

/// The key's policy as `GetKeyPolicy` shows it: a deleted user or role appears as its unique id.
async fn as_shown(request: &Request<'_>, key: &Key) -> Result<String> {
    let deleted = principals::deleted(&request.kms.database, &key.principal_ids).await?;
    Ok(deleted.substitute_in(&key.policy))
}

fn changed_meanwhile() -> Error {
    let message = "The key policy was changed meanwhile, so your change is not saved. Try again.";
    Error::new(Code::ConflictException, message)
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 100, 1000)?;
    request.key(&input.key_id).await?;
    request.reply_page("PolicyNames", &page, [(NAME.into(), NAME.into())])
}

async fn check_put(request: &Request<'_>, input: &Put) -> Result<(Arc<LoadedKey>, PrincipalIds)> {
    let bypass = input.bypass_policy_lockout_safety_check;
    let conditions = [NAME_CONDITION, bypass_condition(bypass)].concat();
    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    check_name(input.policy_name.as_deref())?;
    let ids = request.check_policy(&key, &input.policy, bypass == Some(true)).await?;
    Ok((key, ids))
}

pub(super) async fn validate(request: &Request<'_>, input: Put) -> Result<Output> {
    let (key, _) = check_put(request, &input).await?;
    let policy = Policy::parse(&input.policy, PolicyKind::Resource).map_err(Error::internal)?;
    let mut warnings = policy.action_warnings(&input.policy, "", &super::actions());
    warnings.extend(policy.warnings(&input.policy, PolicyKind::Resource));
    warnings.extend(policy.scope_warnings(&super::action_scopes(), Some(&key.arn)));
    request.reply(json!({ "Warnings": warnings }))
}

pub(super) async fn put(request: &Request<'_>, input: Put) -> Result<Output> {
    let defaults = json!({ "bypassPolicyLockoutSafetyCheck": false, "policyName": "default" });
    request.call.record_defaults(defaults);
    let (key, ids) = check_put(request, &input).await?;

    // The console sends the policy that its user has seen, so that a concurrent edit is not
    // overwritten. If the policy changes after this check, `update` fails.
    if let Some(replaced) = request.call.origin.replaced {
        ensure(replaced == as_shown(request, &key).await?, changed_meanwhile)?;
    }

    request.call.note_replaced_policy(&key.policy, &input.policy);
    let change = |key: &mut Key| {
        (key.policy, key.principal_ids) = (input.policy.0, ids);
        Ok(())
    };
    request.update(&key, change).await?;
    request.reply_empty()
}
