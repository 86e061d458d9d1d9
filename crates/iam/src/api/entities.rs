//! Creating, reading, tagging and deleting users, groups, roles and managed policies.

use casemate_aws_wire::{Error, Params, Result, Timestamp, add_tags, validate};
use casemate_database::Record as _;
use serde_json::json;

use super::input::{check_document, check_name, check_quota, removed_tag_keys, requested_tags};
use super::request::{Outcome, Request, conflict};
use super::{versions, view};
use crate::builtin;
use crate::limits::{ENTITIES_PER_KIND, TRUST_POLICY_SIZE};
use crate::policy::{PolicyKind, same_key};
use crate::records::{Entity, Kind};

pub(super) fn create(request: &Request<'_>) -> Result<Outcome> {
    let (kind, noun, params) = (request.kind, request.kind.noun(), &request.params);
    let is_principal = matches!(kind, Kind::User | Kind::Role);
    let member = format!("{noun}Name");
    let longest = if is_principal { 64 } else { 128 };
    let name = check_name(&member, params.required(&member)?, 1..=longest)?;
    let path = params.get("Path").unwrap_or("/");
    check_name("path", &path.replace('/', "_"), 1..=512)?;
    validate::require(
        "path",
        path.starts_with('/') && path.ends_with('/'),
        "begin and end with /",
    )?;
    let mut entity = Entity::new(kind, &request.call.caller.account, path, name);
    request.authorize(request.call.operation, &entity.arn(), None)?;
    entity.tags = requested_tags(params)?;
    if !entity.tags.is_empty() {
        request.authorize(&format!("Tag{noun}"), &entity.arn(), None)?;
    }
    if request.directory.get(&entity.id()).is_some() {
        let message = format!("{noun} with name {name} already exists.");
        return Err(Error::new("EntityAlreadyExists", message).with_status(409));
    }
    let existing = request.all(kind).filter(|other| other.account == entity.account).count();
    check_quota(&format!("{}PerAccount", plural(kind)), existing + 1, ENTITIES_PER_KIND)?;
    if let Some(arn) = params.get("PermissionsBoundary").filter(|_| is_principal) {
        entity.boundary = Some(request.find(Kind::Policy, arn)?.arn());
    }
    match kind {
        Kind::Role => {
            entity.trust_policy = Some(trust_policy(params, "AssumeRolePolicyDocument")?);
            entity.max_session_seconds = Some(3600);
        }
        Kind::Policy => entity.versions.default = versions::add(&mut entity, params)?,
        Kind::User | Kind::Group => {}
    }
    apply_settings(&mut entity, params)?;
    let result = json!({ noun: view::entity(request, &entity) });
    Ok(Outcome::Store(entity, result))
}

fn plural(kind: Kind) -> String {
    if kind == Kind::Policy { "Policies".into() } else { format!("{}s", kind.noun()) }
}

fn trust_policy(params: &Params, member: &str) -> Result<String> {
    check_document(params.required(member)?, PolicyKind::Trust, TRUST_POLICY_SIZE)
}

fn apply_settings(entity: &mut Entity, params: &Params) -> Result<()> {
    if let Some(description) = params.get("Description") {
        validate::length("description", description.chars().count(), 0..=1000)?;
        entity.description = Some(description.into());
    }
    if let Some(seconds) = params.parsed("MaxSessionDuration")? {
        validate::range("maxSessionDuration", seconds, 3600..=43200)?;
        entity.max_session_seconds = Some(seconds);
    }
    Ok(())
}

pub(super) fn get(request: &Request<'_>) -> Result<Outcome> {
    let caller = request.call.caller;
    let entity = match request.kind {
        Kind::User => request.user_or_caller()?,
        _ => Some(request.target()?),
    };
    let root = || json!({ "UserId": caller.account, "Arn": caller.arn, "CreateDate": Timestamp(0).iso8601() });
    let view = entity.map_or_else(root, |entity| view::entity(request, &entity));
    Ok(Outcome::Read(json!({ request.kind.noun(): view })))
}

pub(super) fn delete(request: &Request<'_>) -> Result<Outcome> {
    let entity = request.target()?;
    let arn = entity.arn();
    let any = |test: &dyn Fn(&Entity) -> bool| request.directory.entities().any(test);
    if !entity.inline.is_empty() || !entity.attached.is_empty() {
        return Err(conflict("Delete or detach the entity's policies first."));
    }
    if !entity.groups.is_empty() || any(&|user| user.groups.contains(&entity.unique_id)) {
        return Err(conflict("Remove the group memberships first."));
    }
    if any(&|other| other.attached.contains(&arn) || other.boundary.as_ref() == Some(&arn)) {
        return Err(conflict("Detach the policy from all entities first."));
    }
    if entity.versions.by_id.len() > 1 {
        return Err(conflict("Delete the policy's other versions first."));
    }
    Ok(Outcome::Delete(entity))
}

pub(super) fn list(request: &Request<'_>) -> Result<Outcome> {
    let params = &request.params;
    let prefix = params.get("PathPrefix").unwrap_or("/");
    let arn = Entity::new(request.kind, &request.call.caller.account, prefix, "").arn();
    request.authorize(request.call.operation, &arn, None)?;
    let only_attached = params.parsed("OnlyAttached")? == Some(true);
    let selected = request.all(request.kind).filter(|entity| {
        let other_scope = if entity.account == builtin::ACCOUNT { "Local" } else { "AWS" };
        entity.path.starts_with(prefix)
            && params.get("Scope") != Some(other_scope)
            && (!only_attached || request.directory.attachments(entity) > 0)
    });
    request.entity_page(&plural(request.kind), selected).map(Outcome::Read)
}

pub(super) fn tag(request: &Request<'_>) -> Result<Outcome> {
    let (mut entity, added) = (request.target()?, requested_tags(&request.params)?);
    entity.tags.retain(|key, _| !added.keys().any(|new| same_key(new, key)));
    entity.tags = add_tags(entity.tags, &added)?;
    Ok(Outcome::store(entity))
}

pub(super) fn untag(request: &Request<'_>) -> Result<Outcome> {
    let mut entity = request.target()?;
    let removed = removed_tag_keys(&request.params)?;
    entity.tags.retain(|key, _| !removed.iter().any(|other| same_key(other, key)));
    Ok(Outcome::store(entity))
}

pub(super) fn list_tags(request: &Request<'_>) -> Result<Outcome> {
    let tags = request.target()?.tags;
    request
        .page("Tags", tags.iter().map(|tag| (tag.0.clone(), view::tag(tag))))
        .map(Outcome::Read)
}

pub(super) fn update_role(request: &Request<'_>) -> Result<Outcome> {
    let mut role = request.target()?;
    apply_settings(&mut role, &request.params)?;
    Ok(Outcome::store(role))
}

pub(super) fn update_trust_policy(request: &Request<'_>) -> Result<Outcome> {
    let mut role = request.target()?;
    role.trust_policy = Some(trust_policy(&request.params, "PolicyDocument")?);
    Ok(Outcome::store(role))
}

/// There are no instances. OpenTofu asks before it deletes a role.
pub(super) fn list_instance_profiles(request: &Request<'_>) -> Result<Outcome> {
    request.target()?;
    request.page("InstanceProfiles", std::iter::empty()).map(Outcome::Read)
}
