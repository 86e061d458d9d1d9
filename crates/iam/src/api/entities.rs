//! Creating, reading, tagging and deleting users, groups, roles and managed policies.

use casemate_aws_wire::{
    Error, Number, Result, Text, Timestamp, add_tags, enumeration, input, validate,
};
use casemate_database::Record as _;
use serde_json::json;

use super::input::{check_document, check_name, check_quota, removed_tag_keys, requested_tags};
use super::request::{Outcome, Request, conflict};
use super::{versions, view};
use crate::builtin;
use crate::limits::{ENTITIES_PER_KIND, TRUST_POLICY_SIZE};
use crate::policy::{PolicyKind, same_key};
use crate::records::{Entity, Kind};

input! {
    struct Create { path: Option<Text<1, 512>> }
    struct Settings { description: Option<Text<0, 1000>>, max_session_duration: Option<Number<3600, 43200>> }
    struct Description { description: Text<0, 1000> }
    struct Rename { new_path: Option<Text<1, 512>>, new_user_name: Option<Text<1, 64>>, new_group_name: Option<Text<1, 128>> }
    struct NewRole { assume_role_policy_document: String }
    struct Trust { policy_document: String }
    struct List { path_prefix: Option<Text<1, 512>>, scope: Option<Scope>, only_attached: Option<bool> }
}

enumeration! {
    enum Scope { All = "All", Aws = "AWS", Local = "Local" }
}

fn check_path<'a>(member: &str, path: &'a str) -> Result<&'a str> {
    check_name(member, &path.replace('/', "_"), 1..=512)?;
    let enclosed = path.starts_with('/') && path.ends_with('/');
    validate::require(member, enclosed, "begin and end with /").map(|()| path)
}

fn require_free_name(request: &Request<'_>, entity: &Entity) -> Result<()> {
    if request
        .directory
        .get(&entity.id())
        .is_some_and(|other| other.unique_id != entity.unique_id)
    {
        let message = format!("{} with name {} already exists.", entity.kind.noun(), entity.name);
        return Err(Error::new("EntityAlreadyExists", message).with_status(409));
    }
    Ok(())
}

pub(super) fn create(request: &Request<'_>) -> Result<Outcome> {
    let (kind, noun, params) = (request.kind, request.kind.noun(), &request.params);
    let is_principal = matches!(kind, Kind::User | Kind::Role);
    let member = format!("{noun}Name");
    let longest = if is_principal { 64 } else { 128 };
    let name = check_name(&member, params.required(&member)?, 1..=longest)?;
    let Create { path } = request.input()?;
    let path = check_path("path", path.as_deref().unwrap_or("/"))?;
    let mut entity = Entity::new(kind, &request.call.caller.account, path, name);
    request.authorize(request.call.operation, &entity.arn(), None)?;
    entity.tags = requested_tags(params)?;
    if !entity.tags.is_empty() {
        request.authorize(&format!("Tag{noun}"), &entity.arn(), None)?;
    }
    require_free_name(request, &entity)?;
    let existing = request.all(kind).filter(|other| other.account == entity.account).count();
    check_quota(&format!("{}PerAccount", plural(kind)), existing + 1, ENTITIES_PER_KIND)?;
    if let Some(arn) = params.get("PermissionsBoundary").filter(|_| is_principal) {
        entity.boundary = Some(request.find(Kind::Policy, arn)?.arn());
    }
    match kind {
        Kind::Role => {
            entity.trust_policy =
                Some(trust_policy(&request.input::<NewRole>()?.assume_role_policy_document)?);
            entity.max_session_seconds = Some(3600);
        }
        Kind::Policy => entity.versions.default = versions::add(&mut entity, request)?,
        Kind::User | Kind::Group => {}
    }
    apply_settings(&mut entity, request.input()?);
    let result = json!({ noun: view::entity(request, &entity) });
    Ok(Outcome::Store(entity, result))
}

fn plural(kind: Kind) -> String {
    if kind == Kind::Policy { "Policies".into() } else { format!("{}s", kind.noun()) }
}

fn trust_policy(document: &str) -> Result<String> {
    check_document(document, PolicyKind::Trust, TRUST_POLICY_SIZE)
}

fn apply_settings(entity: &mut Entity, settings: Settings) {
    entity.description = settings.description.map(|it| it.0).or_else(|| entity.description.take());
    entity.max_session_seconds =
        settings.max_session_duration.map(|it| it.0).or(entity.max_session_seconds);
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
    let List { path_prefix, scope, only_attached } = request.input()?;
    let prefix = path_prefix.as_deref().unwrap_or("/");
    let arn = Entity::new(request.kind, &request.call.caller.account, prefix, "").arn();
    request.authorize(request.call.operation, &arn, None)?;
    let only_attached = only_attached == Some(true);
    let selected = request.all(request.kind).filter(|entity| {
        let other_scope =
            if entity.account == builtin::ACCOUNT { Scope::Local } else { Scope::Aws };
        entity.path.starts_with(prefix)
            && scope != Some(other_scope)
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
    apply_settings(&mut role, request.input()?);
    Ok(Outcome::store(role))
}

pub(super) fn update_trust_policy(request: &Request<'_>) -> Result<Outcome> {
    let mut role = request.target()?;
    role.trust_policy = Some(trust_policy(&request.input::<Trust>()?.policy_document)?);
    Ok(Outcome::store(role))
}

pub(super) fn update_role_description(request: &Request<'_>) -> Result<Outcome> {
    let Description { description } = request.input()?;
    let role = Entity { description: Some(description.0), ..request.target()? };
    let result = json!({ "Role": view::entity(request, &role) });
    Ok(Outcome::Store(role, result))
}

/// Needs the permission under both the old and the new ARN.
pub(super) fn rename(request: &Request<'_>) -> Result<Outcome> {
    let Rename { new_path, new_user_name, new_group_name } = request.input()?;
    let mut entity = request.target()?;
    let old_id = entity.id();
    let name = if entity.kind == Kind::User {
        new_user_name.as_deref()
    } else {
        new_group_name.as_deref()
    };
    if let Some(name) = name {
        entity.name = check_name(&format!("new{}Name", entity.kind.noun()), name, 1..=128)?.into();
    }
    if let Some(path) = &new_path {
        entity.path = check_path("newPath", path)?.into();
    }
    request.authorize(request.call.operation, &entity.arn(), Some(&entity))?;
    require_free_name(request, &entity)?;
    Ok(Outcome::Move(old_id, entity))
}
