//! The IAM operations on instance profiles.

use casemate_aws_wire::{Code, Error, Result, input};
use casemate_database::Record as _;
use serde_json::{Value, json};

use super::input::{
    NoMembers, Tag, check_quota, remove_tags, replace_tags, requested_tags, tag_keys,
};
use super::request::{Conditions, Outcome, Request, conflict, not_found, page_of};
use super::{linked_roles, view};
use crate::instance_profiles::InstanceProfile;
use crate::records::{Entity, Kind};

input! {
    struct Create { instance_profile_name: String, path: Option<String>, tags: Option<Vec<Tag>> }
    struct Named { instance_profile_name: String }
    struct Membership { instance_profile_name: String, role_name: String }
    struct List { path_prefix: Option<String> }
    struct Tagging { instance_profile_name: String, tags: Vec<Tag> }
    struct Untagging { instance_profile_name: String, tag_keys: Vec<String> }
}

/// Authorizes the operation on the profile with this name, and returns a copy of it.
async fn target(
    request: &Request<'_>,
    name: &str,
    conditions: Conditions<'_>,
) -> Result<InstanceProfile> {
    let profiles = request.profiles().await?;
    let found = profiles.records().find(|profile| profile.name.eq_ignore_ascii_case(name));
    let absent = || format!("arn:aws:iam::{}:instance-profile/{name}", request.account());
    let conditions = Conditions { resource_tags: found.map(|it| &it.tags), ..conditions };
    request.authorize(&found.map_or_else(absent, InstanceProfile::arn), conditions)?;
    found
        .cloned()
        .ok_or_else(|| not_found(format!("Instance Profile {name} cannot be found.")))
}

fn store(profile: InstanceProfile) -> Outcome {
    Outcome::StoreProfile(profile, json!({}))
}

async fn described(request: &Request<'_>, profile: &InstanceProfile) -> Result<Value> {
    let roles = view::Roles::in_profiles(request, &[profile]).await?;
    let mut described = view::instance_profile(request, profile, &roles);
    described["Tags"] = profile.tags.iter().map(view::tag).collect();
    Ok(json!({ "InstanceProfile": described }))
}

pub(super) async fn create(request: &Request<'_>, input: Create) -> Result<Outcome> {
    let name = &input.instance_profile_name;
    let path = input.path.as_deref().unwrap_or("/");
    let mut profile = InstanceProfile::new(request.account(), path, name);
    profile.tags = requested_tags(input.tags)?;
    request.authorize_creation("TagInstanceProfile", &profile.arn(), &profile.tags, None)?;

    let profiles = request.profiles().await?;
    if profiles.records().any(|other| other.name.eq_ignore_ascii_case(name)) {
        let message = format!("Instance Profile {name} already exists.");
        return Err(Error::new(Code::EntityAlreadyExists, message).with_status(409));
    }
    check_quota(
        "InstanceProfilesPerAccount",
        profiles.records().len() + 1,
        request.entities_quota(),
    )?;

    let result = described(request, &profile).await?;
    Ok(Outcome::StoreProfile(profile, result))
}

pub(super) async fn get(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let profile = target(request, &input.instance_profile_name, Conditions::default()).await?;
    Ok(Outcome::Done(described(request, &profile).await?))
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let profile = target(request, &input.instance_profile_name, Conditions::default()).await?;
    if profile.role_in(&request.directory).is_some() {
        return Err(conflict(
            "Cannot delete entity, must remove roles from instance profile first.",
        ));
    }
    Ok(Outcome::DeleteProfile(profile.id()))
}

/// Adds a role to a profile. The caller also needs `iam:PassRole` on the role.
pub(super) async fn add_role(request: &Request<'_>, input: Membership) -> Result<Outcome> {
    let profile = target(request, &input.instance_profile_name, Conditions::default()).await?;

    let found = request.find(Kind::Role, &input.role_name);
    let known = found.as_ref().ok().copied();
    let arn = known.map(Entity::arn);
    let arn = arn.unwrap_or_else(|| Kind::Role.arn(request.account(), "/", &input.role_name));
    let passed = Conditions { service: Some("ec2.amazonaws.com"), ..Conditions::default() };
    request.authorize_action("PassRole", &arn, passed.on(known))?;

    let role = found?;
    linked_roles::protect(role, request.call.operation)?;

    let roles = usize::from(profile.role_in(&request.directory).is_some());
    check_quota("InstanceSessionsPerInstanceProfile", roles + 1, 1)?;
    Ok(store(InstanceProfile { role: Some(role.unique_id.clone()), ..profile }))
}

pub(super) async fn remove_role(request: &Request<'_>, input: Membership) -> Result<Outcome> {
    let Membership { instance_profile_name: name, role_name } = &input;
    let profile = target(request, name, Conditions::default()).await?;
    if !profile.has(request.find(Kind::Role, role_name)?) {
        let message = format!("Role {role_name} in Instance Profile {name} cannot be found.");
        return Err(not_found(message));
    }
    Ok(store(InstanceProfile { role: None, ..profile }))
}

async fn page(
    request: &Request<'_>,
    is_wanted: impl Fn(&InstanceProfile) -> bool + Send,
) -> Result<Outcome> {
    let profiles = request.profiles().await?;
    let wanted = profiles.records().filter(|profile| is_wanted(profile));
    let (selected, marker) = request.select(wanted, |it| view::profile_size(request, it))?;
    let roles = view::Roles::in_profiles(request, &selected).await?;
    let items =
        selected.into_iter().map(|it| view::instance_profile(request, it, &roles)).collect();
    Ok(Outcome::Done(page_of("InstanceProfiles", items, marker)))
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Outcome> {
    let prefix = input.path_prefix.as_deref().unwrap_or("/");
    let arn = format!("arn:aws:iam::{}:instance-profile{prefix}", request.account());
    request.authorize(&arn, Conditions::default())?;
    page(request, |profile| profile.path.starts_with(prefix)).await
}

pub(super) async fn list_for_role(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let role = request.target(Kind::Role)?;
    page(request, |profile| profile.has(&role)).await
}

pub(super) async fn tag(request: &Request<'_>, input: Tagging) -> Result<Outcome> {
    let added = requested_tags(Some(input.tags))?;
    let conditions = Conditions { added_tags: Some(&added), ..Conditions::default() };
    let mut profile = target(request, &input.instance_profile_name, conditions).await?;
    replace_tags(&mut profile.tags, &added)?;
    Ok(store(profile))
}

pub(super) async fn untag(request: &Request<'_>, input: Untagging) -> Result<Outcome> {
    let removed = tag_keys("tagKeys", input.tag_keys)?;
    let conditions = Conditions { removed_tag_keys: Some(&removed), ..Conditions::default() };
    let mut profile = target(request, &input.instance_profile_name, conditions).await?;
    remove_tags(&mut profile.tags, &removed);
    Ok(store(profile))
}

pub(super) async fn list_tags(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let profile = target(request, &input.instance_profile_name, Conditions::default()).await?;
    request.tag_page(&profile.tags)
}
