//! An identity's inline policies, attached policies and permissions boundary.

use casemate_aws_wire::Result;
use serde_json::json;

use super::input::{check_document, check_name, check_quota, document_size};
use super::request::{Outcome, Request, missing};
use super::view;
use crate::limits::{ATTACHED_PER_IDENTITY, INLINE_SIZE};
use crate::policy::PolicyKind;
use crate::records::{Entity, Kind};

pub(super) fn put_inline(request: &Request<'_>) -> Result<Outcome> {
    let mut entity = request.target()?;
    let name = check_name("policyName", request.params.required("PolicyName")?, 1..=128)?;
    let document = request.params.required("PolicyDocument")?;
    entity
        .inline
        .insert(name.into(), check_document(document, PolicyKind::Identity, INLINE_SIZE)?);
    let size = entity.inline.values().map(|document| document_size(document)).sum();
    check_quota("PolicySize", size, INLINE_SIZE)?;
    check_quota("PolicyBytes", entity.inline.values().map(String::len).sum(), INLINE_SIZE * 8)?;
    Ok(Outcome::store(entity))
}

pub(super) fn get_inline(request: &Request<'_>) -> Result<Outcome> {
    let (entity, name) = (request.target()?, request.params.required("PolicyName")?);
    let document = entity.inline.get(name).ok_or_else(|| missing("inline policy", name))?;
    Ok(Outcome::Read(json!({
        format!("{}Name", entity.kind.noun()): entity.name,
        "PolicyName": name,
        "PolicyDocument": view::document(document),
    })))
}

pub(super) fn delete_inline(request: &Request<'_>) -> Result<Outcome> {
    let (mut entity, name) = (request.target()?, request.params.required("PolicyName")?);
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
    let (entity, prefix) = (request.target()?, request.params.get("PathPrefix").unwrap_or("/"));
    let items = request
        .all(Kind::Policy)
        .filter(|policy| entity.attached.contains(&policy.arn()) && policy.path.starts_with(prefix))
        .map(|policy| {
            (policy.arn(), json!({ "PolicyName": policy.name, "PolicyArn": policy.arn() }))
        });
    request.page("AttachedPolicies", items).map(Outcome::Read)
}

pub(super) fn put_boundary(request: &Request<'_>) -> Result<Outcome> {
    let entity = request.target()?;
    let policy = request.find(Kind::Policy, request.params.required("PermissionsBoundary")?)?;
    Ok(Outcome::store(Entity { boundary: Some(policy.arn()), ..entity }))
}

pub(super) fn delete_boundary(request: &Request<'_>) -> Result<Outcome> {
    Ok(Outcome::store(Entity { boundary: None, ..request.target()? }))
}
