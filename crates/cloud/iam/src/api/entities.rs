//! Creating, reading, tagging and deleting users, groups, roles and managed policies.

use casemate_aws_wire::{
    Code, Error, Number, Result, Text, Timestamp, UnixMillis, enumeration, input,
};
use casemate_database::Record as _;
use serde_json::{Value, json};

use super::input::{
    NoMembers, PolicyUsage, Tag, check_document, check_name, check_quota, remove_tags,
    replace_tags, requested_tags, tag_keys,
};
use super::names::check_policy_path;
use super::request::{Conditions, Outcome, Request, conflict, page_of};
use super::{versions, view};
use crate::builtin;
use crate::federation::OpenTrust;
use crate::limits::TRUST_POLICY_SIZE;
use crate::policy::{Policy, PolicyKind};
use crate::records::{Entity, Kind};

type EntityPath = Option<Text<1, 512>>;
type SessionDuration = Option<Number<3600, 43200>>;

input! {
    struct NewUser { user_name: String, path: EntityPath, tags: Option<Vec<Tag>>, permissions_boundary: Option<String> }
    struct NewGroup { group_name: String, path: EntityPath }
    struct NewRole {
        role_name: String,
        path: EntityPath,
        tags: Option<Vec<Tag>>,
        permissions_boundary: Option<String>,
        assume_role_policy_document: String,
        description: Option<Text<0, 1000>>,
        max_session_duration: SessionDuration,
    }
    struct NewPolicy {
        policy_name: String,
        path: EntityPath,
        tags: Option<Vec<Tag>>,
        policy_document: String,
        description: Option<Text<0, 1000>>,
    }
    struct Settings { description: Option<Text<0, 1000>>, max_session_duration: SessionDuration }
    struct Description { description: Text<0, 1000> }
    struct Rename { new_path: EntityPath, new_user_name: Option<Text<1, 64>>, new_group_name: Option<Text<1, 128>> }
    struct Trust { policy_document: String }
    struct List { path_prefix: EntityPath, scope: Option<Scope>, only_attached: Option<bool>, policy_usage_filter: Option<PolicyUsage> }
    struct Tagging { tags: Vec<Tag> }
    struct Untagging { tag_keys: Vec<String> }
}

enumeration! {
    enum Scope { All = "All", Aws = "AWS", Local = "Local" }
}

fn require_free_name(request: &Request<'_>, entity: &Entity) -> Result<()> {
    if request
        .directory
        .get(&entity.id())
        .is_some_and(|other| other.unique_id != entity.unique_id)
    {
        let name = &entity.name;
        let message = match entity.kind {
            Kind::Policy => {
                format!("A policy called {name} already exists. Duplicate names are not allowed.")
            }
            kind => format!("{} with name {name} already exists.", kind.noun()),
        };
        return Err(Error::new(Code::EntityAlreadyExists, message).with_status(409));
    }
    Ok(())
}

/// Authorizes the creation of an entity and checks its name and the account's quota. Returns the
/// entity with the fields that all kinds share.
fn new_entity(
    request: &Request<'_>,
    (kind, name, path): (Kind, &str, EntityPath),
    tags: Option<Vec<Tag>>,
    boundary: Option<&str>,
) -> Result<Entity> {
    let longest = if matches!(kind, Kind::User | Kind::Role) { 64 } else { 128 };
    let name = check_name(&format!("{}Name", kind.noun().to_ascii_lowercase()), name, 1..=longest)?;
    let mut entity = Entity::new(kind, request.account(), path.as_deref().unwrap_or("/"), name);
    entity.tags = requested_tags(tags)?;

    let tagging = format!("Tag{}", kind.noun());
    request.authorize_creation(&tagging, &entity.arn(), &entity.tags, boundary)?;

    require_free_name(request, &entity)?;
    let existing = request.all(kind).filter(|other| other.account == entity.account).count();
    check_quota(&format!("{}PerAccount", plural(kind)), existing + 1, request.entities_quota())?;

    if let Some(arn) = boundary {
        entity.boundary = Some(request.find(Kind::Policy, arn)?.arn());
    }
    Ok(entity)
}

/// Returns a response that holds the entity under the name of its kind, such as `{"User": …}`.
fn described(request: &Request<'_>, entity: &Entity) -> Value {
    json!({ entity.kind.noun(): view::entity(request, entity) })
}

async fn described_role(request: &Request<'_>, role: &Entity) -> Result<Value> {
    let roles = view::Roles::of(request, &[role]).await?;
    Ok(json!({ "Role": roles.entity(request, role) }))
}

pub(super) async fn store_and_describe_role(
    request: &Request<'_>,
    role: Entity,
) -> Result<Outcome> {
    let result = described_role(request, &role).await?;
    Ok(Outcome::Store(role, result))
}

fn store_and_describe(request: &Request<'_>, entity: Entity) -> Outcome {
    let result = described(request, &entity);
    Outcome::Store(entity, result)
}

pub(super) fn create_user(request: &Request<'_>, input: NewUser) -> Result<Outcome> {
    let named = (Kind::User, &*input.user_name, input.path);
    let user = new_entity(request, named, input.tags, input.permissions_boundary.as_deref())?;
    Ok(store_and_describe(request, user))
}

pub(super) fn create_group(request: &Request<'_>, input: NewGroup) -> Result<Outcome> {
    let group = new_entity(request, (Kind::Group, &input.group_name, input.path), None, None)?;
    Ok(store_and_describe(request, group))
}

pub(super) async fn create_role(request: &Request<'_>, input: NewRole) -> Result<Outcome> {
    let named = (Kind::Role, &*input.role_name, input.path);
    let mut role = new_entity(request, named, input.tags, input.permissions_boundary.as_deref())?;
    set_trust_policy(request, &mut role, &input.assume_role_policy_document).await?;
    role.description = input.description.map(|it| it.0);
    role.max_session_seconds = Some(input.max_session_duration.map_or(3600, |it| it.0));
    store_and_describe_role(request, role).await
}

pub(super) fn create_policy(request: &Request<'_>, input: NewPolicy) -> Result<Outcome> {
    check_policy_path("path", input.path.as_deref().unwrap_or("/"))?;
    let named = (Kind::Policy, &*input.policy_name, input.path);
    let mut policy = new_entity(request, named, input.tags, None)?;
    policy.versions.default = versions::add(&mut policy, &input.policy_document)?;
    policy.description = input.description.map(|it| it.0);
    Ok(store_and_describe(request, policy))
}

fn plural(kind: Kind) -> String {
    if kind == Kind::Policy { "Policies".into() } else { format!("{}s", kind.noun()) }
}

async fn set_trust_policy(request: &Request<'_>, role: &mut Entity, document: &str) -> Result<()> {
    let document = check_document(document, PolicyKind::Trust, TRUST_POLICY_SIZE)?;
    let policy = Policy::parse(&document, PolicyKind::Trust).map_err(Error::internal)?;
    if let Some(open) = OpenTrust::find(&policy, request.iam.issuers().customer_rules()).first() {
        return Err(Error::new(
            Code::MalformedPolicyDocument,
            format!("The policy is malformed: {open}."),
        ));
    }
    if let Some(warning) = policy.audience_warnings().into_iter().next() {
        return Err(Error::new(Code::MalformedPolicyDocument, warning));
    }

    let named = Vec::from_iter(policy.principals());
    let Some(ids) = request.principals.bind(&named).await? else { return Ok(()) };
    role.trusted_ids = ids;
    if let Some(arn) = role.trusted_ids.unbound_in(&policy).first() {
        // Terraform recognizes AWS's words, and retries while it creates that principal.
        let message = format!(
            "Invalid principal in policy: \"AWS\":\"{arn}\". Create that user or role first."
        );
        return Err(Error::new(Code::MalformedPolicyDocument, message));
    }

    request
        .call
        .note_replaced_policy(role.trust_policy.as_deref().unwrap_or_default(), &document);
    role.trust_policy = Some(document);
    Ok(())
}

pub(super) fn get_user(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let caller = request.call.caller;
    let created = Timestamp(UnixMillis::EPOCH).iso8601();
    let root = || json!({ "User": { "UserId": caller.account, "Arn": caller.arn, "CreateDate": created } });
    Ok(Outcome::Done(request.user_or_caller()?.map_or_else(root, |it| described(request, &it))))
}

pub(super) async fn get_role(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let role = request.target(Kind::Role)?;
    let uses = request.iam.last_uses(std::slice::from_ref(&role.unique_id)).await?;
    let mut result = described_role(request, &role).await?;
    result["Role"]["RoleLastUsed"] = view::role_use(uses.get(&role.unique_id));
    Ok(Outcome::Done(result))
}

pub(super) fn get_policy(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let policy = request.target(Kind::Policy)?;
    let mut result = described(request, &policy);
    result["Policy"]["Tags"] = policy.tags.iter().map(view::tag).collect();
    Ok(Outcome::Done(result))
}

pub(super) async fn delete(request: &Request<'_>, kind: Kind, _: NoMembers) -> Result<Outcome> {
    let mut entity = request.target(kind)?;
    if request.call.origin.console {
        entity = without_policies(request, entity)?;
    }

    require_unused(request, &entity)?;
    if kind == Kind::Role {
        let profiles = request.profiles().await?;
        if profiles.records().any(|profile| profile.has(&entity)) {
            return Err(conflict(
                "Cannot delete entity, must remove roles from instance profile first.",
            ));
        }
    }
    Ok(Outcome::Delete(entity, json!({})))
}

/// Returns `entity` without its policies and group memberships, after authorizing the removal of
/// each.
///
/// The console deletes a user or role together with all of these in one write. Removing them one by
/// one could leave the principal with an Allow but without the Deny that limited it.
fn without_policies(request: &Request<'_>, mut entity: Entity) -> Result<Entity> {
    let arn = entity.arn();
    let noun = entity.kind.noun();
    let on_entity = Conditions::default().on(Some(&entity));
    if !entity.inline.is_empty() {
        request.authorize_action(&format!("Delete{noun}Policy"), &arn, on_entity)?;
    }
    for policy in &entity.attached {
        let conditions = Conditions { policy_arn: Some(policy), ..on_entity };
        request.authorize_action(&format!("Detach{noun}Policy"), &arn, conditions)?;
    }
    for group in entity.groups.iter().filter_map(|id| request.directory.by_unique_id(id)) {
        request.authorize_action("RemoveUserFromGroup", &group.arn(), Conditions::default())?;
    }

    (entity.inline, entity.attached, entity.groups) = Default::default();
    Ok(entity)
}

fn require_unused(request: &Request<'_>, entity: &Entity) -> Result<()> {
    let arn = entity.arn();
    let any = |test: &dyn Fn(&Entity) -> bool| request.directory.entities().any(test);
    if !entity.attached.is_empty() {
        return Err(conflict("Cannot delete entity, must detach all policies first."));
    }
    if !entity.inline.is_empty() {
        return Err(conflict("Cannot delete entity, must delete policies first."));
    }
    if !entity.groups.is_empty() || any(&|user| user.groups.contains(&entity.unique_id)) {
        return Err(conflict("Cannot delete entity, must remove users from group first."));
    }
    if any(&|other| other.attached.contains(&arn) || other.boundary.as_ref() == Some(&arn)) {
        return Err(conflict("Cannot delete a policy attached to entities."));
    }
    if entity.versions.by_id.len() > 1 {
        return Err(conflict("Delete the policy's other versions first."));
    }
    Ok(())
}

pub(super) async fn list(request: &Request<'_>, kind: Kind, input: List) -> Result<Outcome> {
    let List { path_prefix, scope, only_attached, policy_usage_filter: usage } = input;
    let prefix = path_prefix.as_deref().unwrap_or("/");
    request.authorize(&kind.arn(request.account(), prefix, ""), Conditions::default())?;

    let is_used = |policy: &Entity| match usage {
        Some(PolicyUsage::Boundary) => request.directory.boundaries(policy) > 0,
        None if only_attached != Some(true) => true,
        _ => request.directory.attachments(policy) > 0,
    };
    let selected = request.all(kind).filter(|entity| {
        let other_scope =
            if entity.account == builtin::ACCOUNT { Scope::Local } else { Scope::Aws };
        entity.path.starts_with(prefix) && scope != Some(other_scope) && is_used(entity)
    });
    let (entities, marker) = request.select(selected, view::size)?;

    let roles = view::Roles::of(request, &entities).await?;
    let items = entities.into_iter().map(|entity| roles.entity(request, entity)).collect();
    Ok(Outcome::Done(page_of(&plural(kind), items, marker)))
}

pub(super) fn tag(request: &Request<'_>, kind: Kind, input: Tagging) -> Result<Outcome> {
    let added = requested_tags(Some(input.tags))?;
    let conditions = Conditions { added_tags: Some(&added), ..Conditions::default() };
    let mut entity = request.target_with(kind, conditions)?;
    replace_tags(&mut entity.tags, &added)?;
    Ok(Outcome::store(entity))
}

pub(super) fn untag(request: &Request<'_>, kind: Kind, input: Untagging) -> Result<Outcome> {
    let removed = tag_keys("tagKeys", input.tag_keys)?;
    let conditions = Conditions { removed_tag_keys: Some(&removed), ..Conditions::default() };
    let mut entity = request.target_with(kind, conditions)?;
    remove_tags(&mut entity.tags, &removed);
    Ok(Outcome::store(entity))
}

pub(super) fn list_tags(request: &Request<'_>, kind: Kind, _: NoMembers) -> Result<Outcome> {
    request.tag_page(&request.target(kind)?.tags)
}

pub(super) fn update_role(request: &Request<'_>, input: Settings) -> Result<Outcome> {
    let mut role = request.target(Kind::Role)?;
    role.description = input.description.map(|it| it.0).or(role.description);
    role.max_session_seconds =
        input.max_session_duration.map(|it| it.0).or(role.max_session_seconds);
    Ok(Outcome::store(role))
}

pub(super) async fn update_trust_policy(request: &Request<'_>, input: Trust) -> Result<Outcome> {
    let mut role = request.target(Kind::Role)?;
    set_trust_policy(request, &mut role, &input.policy_document).await?;
    Ok(Outcome::store(role))
}

pub(super) async fn update_role_description(
    request: &Request<'_>,
    input: Description,
) -> Result<Outcome> {
    let role = Entity { description: Some(input.description.0), ..request.target(Kind::Role)? };
    store_and_describe_role(request, role).await
}

/// Changes the name or path of a user or group. The caller needs the permission for both the old
/// and the new ARN.
pub(super) fn rename(request: &Request<'_>, kind: Kind, input: Rename) -> Result<Outcome> {
    let Rename { new_path, new_user_name, new_group_name } = input;
    let mut entity = request.target(kind)?;
    let old_id = entity.id();

    let name = if entity.kind == Kind::User {
        new_user_name.as_deref()
    } else {
        new_group_name.as_deref()
    };
    if let Some(name) = name {
        entity.name = name.into();
    }
    if let Some(path) = new_path {
        entity.path = path.0;
    }

    request.authorize(&entity.arn(), Conditions::default().on(Some(&entity)))?;
    require_free_name(request, &entity)?;
    Ok(Outcome::Move(old_id, entity))
}
