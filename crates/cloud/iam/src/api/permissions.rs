//! The IAM operations on the inline policies, attached policies and permissions boundary of a user,
//! group or role.

use casemate_aws_wire::{Error, Result, Text, input};
use casemate_database::Record as _;
use serde_json::json;

use super::input::{
    EntityType, NoMembers, PolicyUsage, check_document, check_quota, document_size,
};
use super::request::{Conditions, Outcome, Request, missing, not_found};
use super::view;
use crate::limits::{ATTACHED_PER_IDENTITY, INLINE_SIZE};
use crate::policy::PolicyKind;
use crate::records::{Entity, Kind};

input! {
    struct Put { policy_name: Text<1, 128>, policy_document: String }
    struct Named { policy_name: Text<1, 128> }
    struct Managed { policy_arn: String }
    struct Boundary { permissions_boundary: String }
    struct List { path_prefix: Option<Text<1, 512>> }
    struct Holders { path_prefix: Option<Text<1, 512>>, entity_filter: Option<EntityType>, policy_usage_filter: Option<PolicyUsage> }
}

pub(super) fn put_inline(request: &Request<'_>, kind: Kind, input: Put) -> Result<Outcome> {
    let mut entity = request.target(kind)?;
    let Put { policy_name, policy_document } = input;
    let document = check_document(&policy_document, PolicyKind::Identity, INLINE_SIZE)?;
    if let Some(old) = entity.inline.get(&policy_name.0) {
        request.call.note_replaced_policy(old, &document);
    }
    entity.inline.insert(policy_name.0, document);

    let size = entity.inline.values().map(|document| document_size(document)).sum();
    check_quota("PolicySize", size, INLINE_SIZE)?;
    check_quota("PolicyBytes", entity.inline.values().map(String::len).sum(), INLINE_SIZE * 8)?;
    Ok(Outcome::store(entity))
}

fn missing_inline(kind: Kind, name: &str) -> Error {
    missing(&format!("{} policy", kind.noun()), name)
}

pub(super) fn get_inline(request: &Request<'_>, kind: Kind, input: Named) -> Result<Outcome> {
    let entity = request.target(kind)?;
    let name = &input.policy_name.0;
    let document = entity.inline.get(name).ok_or_else(|| missing_inline(kind, name))?;
    Ok(Outcome::Done(json!({
        format!("{}Name", entity.kind.noun()): entity.name,
        "PolicyName": name,
        "PolicyDocument": view::document(document),
    })))
}

pub(super) fn delete_inline(request: &Request<'_>, kind: Kind, input: Named) -> Result<Outcome> {
    let mut entity = request.target(kind)?;
    let name = &input.policy_name.0;
    entity.inline.remove(name).ok_or_else(|| missing_inline(kind, name))?;
    Ok(Outcome::store(entity))
}

pub(super) fn list_inline(request: &Request<'_>, kind: Kind, _: NoMembers) -> Result<Outcome> {
    let names = request.target(kind)?.inline.into_keys();
    request.page("PolicyNames", names.map(|name| (name.clone(), name.into())))
}

fn holder(request: &Request<'_>, kind: Kind, input: &Managed) -> Result<Entity> {
    let policy_arn = Some(input.policy_arn.as_str());
    request.target_with(kind, Conditions { policy_arn, ..Conditions::default() })
}

pub(super) fn attach(request: &Request<'_>, kind: Kind, input: Managed) -> Result<Outcome> {
    let mut entity = holder(request, kind, &input)?;
    entity.attached.insert(request.find(Kind::Policy, &input.policy_arn)?.arn());
    check_quota("AttachedPolicies", entity.attached.len(), ATTACHED_PER_IDENTITY)?;
    Ok(Outcome::store(entity))
}

pub(super) fn detach(request: &Request<'_>, kind: Kind, input: Managed) -> Result<Outcome> {
    let mut entity = holder(request, kind, &input)?;
    let arn = &input.policy_arn;
    entity
        .attached
        .take(arn)
        .ok_or_else(|| not_found(format!("Policy {arn} was not found.")))?;
    Ok(Outcome::store(entity))
}

pub(super) fn list_attached(request: &Request<'_>, kind: Kind, input: List) -> Result<Outcome> {
    let entity = request.target(kind)?;
    let prefix = input.path_prefix.as_deref().unwrap_or("/");
    let items = request
        .all(Kind::Policy)
        .filter(|policy| entity.attached.contains(&policy.arn()) && policy.path.starts_with(prefix))
        .map(|policy| (policy.arn(), view::attachment(policy)));
    request.page("AttachedPolicies", items)
}

/// `ListEntitiesForPolicy`: lists the users, groups and roles that have a managed policy attached,
/// or have it as their boundary.
pub(super) fn list_holders(request: &Request<'_>, input: Holders) -> Result<Outcome> {
    let Holders { path_prefix, entity_filter, policy_usage_filter: usage } = input;
    let arn = request.target(Kind::Policy)?.arn();
    let holders = request.directory.entities().filter(|entity| {
        let attached = usage != Some(PolicyUsage::Boundary) && entity.attached.contains(&arn);
        let bounded = usage != Some(PolicyUsage::Policy) && entity.boundary.as_ref() == Some(&arn);
        (attached || bounded)
            && entity.path.starts_with(path_prefix.as_deref().unwrap_or("/"))
            && entity_filter.is_none_or(|holder| holder.name() == entity.kind.noun())
    });
    let (holders, marker) = request.page_request()?.select(holders, |entity| entity.id());

    let mut result = json!({ "IsTruncated": marker.is_some(), "Marker": marker });
    for noun in ["User", "Group", "Role"] {
        let entry = |it: &&Entity| json!({ format!("{noun}Name"): it.name, format!("{noun}Id"): it.unique_id });
        result[format!("Policy{noun}s")] =
            holders.iter().filter(|it| it.kind.noun() == noun).map(entry).collect();
    }
    Ok(Outcome::Done(result))
}

pub(super) fn put_boundary(request: &Request<'_>, kind: Kind, input: Boundary) -> Result<Outcome> {
    let boundary = Some(input.permissions_boundary.as_str());
    let entity = request.target_with(kind, Conditions { boundary, ..Conditions::default() })?;
    let policy = request.find(Kind::Policy, &input.permissions_boundary)?;
    Ok(Outcome::store(Entity { boundary: Some(policy.arn()), ..entity }))
}

pub(super) fn delete_boundary(request: &Request<'_>, kind: Kind, _: NoMembers) -> Result<Outcome> {
    Ok(Outcome::store(Entity { boundary: None, ..request.target(kind)? }))
}
