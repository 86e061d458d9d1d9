//! An identity's inline policies, attached policies and permissions boundary.

use casemate_aws_wire::{Result, Text, enumeration, input};
use casemate_database::Record as _;
use serde_json::json;

use super::input::{check_document, check_name, check_quota, document_size};
use super::request::{Outcome, Request, missing};
use super::view;
use crate::limits::{ATTACHED_PER_IDENTITY, INLINE_SIZE};
use crate::policy::PolicyKind;
use crate::records::{Entity, Kind};

input! {
    struct Put { policy_name: Text<1, 128>, policy_document: String }
    struct Named { policy_name: Text<1, 128> }
    struct List { path_prefix: Option<Text<1, 512>> }
    struct Holders { path_prefix: Option<Text<1, 512>>, entity_filter: Option<Holder>, policy_usage_filter: Option<PolicyUsage> }
}

enumeration! {
    enum Holder {
        User = "User", Role = "Role", Group = "Group", Local = "LocalManagedPolicy", Aws = "AWSManagedPolicy",
    }
    enum PolicyUsage { Policy = "PermissionsPolicy", Boundary = "PermissionsBoundary" }
}

pub(super) fn put_inline(request: &Request<'_>) -> Result<Outcome> {
    let mut entity = request.target()?;
    let Put { policy_name, policy_document } = request.input()?;
    let name = check_name("policyName", &policy_name, 1..=128)?;
    entity
        .inline
        .insert(name.into(), check_document(&policy_document, PolicyKind::Identity, INLINE_SIZE)?);
    let size = entity.inline.values().map(|document| document_size(document)).sum();
    check_quota("PolicySize", size, INLINE_SIZE)?;
    check_quota("PolicyBytes", entity.inline.values().map(String::len).sum(), INLINE_SIZE * 8)?;
    Ok(Outcome::store(entity))
}

pub(super) fn get_inline(request: &Request<'_>) -> Result<Outcome> {
    let (entity, name) = (request.target()?, &request.input::<Named>()?.policy_name.0);
    let document = entity.inline.get(name).ok_or_else(|| missing("inline policy", name))?;
    Ok(Outcome::Read(json!({
        format!("{}Name", entity.kind.noun()): entity.name,
        "PolicyName": name,
        "PolicyDocument": view::document(document),
    })))
}

pub(super) fn delete_inline(request: &Request<'_>) -> Result<Outcome> {
    let (mut entity, name) = (request.target()?, &request.input::<Named>()?.policy_name.0);
    entity.inline.remove(name).ok_or_else(|| missing("inline policy", name))?;
    Ok(Outcome::store(entity))
}

pub(super) fn list_inline(request: &Request<'_>) -> Result<Outcome> {
    let names = request.target()?.inline.into_keys();
    request
        .page("PolicyNames", names.map(|name| (name.clone(), name.into())))
        .map(Outcome::Read)
}

pub(super) fn attach(request: &Request<'_>) -> Result<Outcome> {
    let mut entity = request.target()?;
    entity
        .attached
        .insert(request.find(Kind::Policy, request.params.required("PolicyArn")?)?.arn());
    check_quota("AttachedPolicies", entity.attached.len(), ATTACHED_PER_IDENTITY)?;
    Ok(Outcome::store(entity))
}

pub(super) fn detach(request: &Request<'_>) -> Result<Outcome> {
    let (mut entity, arn) = (request.target()?, request.params.required("PolicyArn")?);
    entity.attached.take(arn).ok_or_else(|| missing("attached policy", arn))?;
    Ok(Outcome::store(entity))
}

pub(super) fn list_attached(request: &Request<'_>) -> Result<Outcome> {
    let (entity, List { path_prefix }) = (request.target()?, request.input()?);
    let prefix = path_prefix.as_deref().unwrap_or("/");
    let items = request
        .all(Kind::Policy)
        .filter(|policy| entity.attached.contains(&policy.arn()) && policy.path.starts_with(prefix))
        .map(|policy| {
            (policy.arn(), json!({ "PolicyName": policy.name, "PolicyArn": policy.arn() }))
        });
    request.page("AttachedPolicies", items).map(Outcome::Read)
}

/// The users, groups and roles that have a managed policy, or have it as their boundary.
pub(super) fn list_holders(request: &Request<'_>) -> Result<Outcome> {
    let Holders { path_prefix, entity_filter, policy_usage_filter: usage } = request.input()?;
    let arn = request.target()?.arn();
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
    Ok(Outcome::Read(result))
}

pub(super) fn put_boundary(request: &Request<'_>) -> Result<Outcome> {
    let entity = request.target()?;
    let policy = request.find(Kind::Policy, request.params.required("PermissionsBoundary")?)?;
    Ok(Outcome::store(Entity { boundary: Some(policy.arn()), ..entity }))
}

pub(super) fn delete_boundary(request: &Request<'_>) -> Result<Outcome> {
    Ok(Outcome::store(Entity { boundary: None, ..request.target()? }))
}
