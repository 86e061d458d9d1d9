//! The IAM operations on group membership. A membership is stored in the user's record.

use casemate_aws_wire::Result;

use super::input::{NoMembers, check_quota};
use super::request::{Outcome, Request};
use super::view;
use crate::limits::GROUPS_PER_USER;
use crate::records::{Entity, Kind};

/// Authorizes the operation on the group that the request names, and returns that group and the
/// named user.
fn membership(request: &Request<'_>) -> Result<(Entity, Entity)> {
    let user = request.name(Kind::User)?;
    Ok((request.target(Kind::Group)?, request.find(Kind::User, user)?.clone()))
}

pub(super) fn get(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let group = request.target(Kind::Group)?;
    let members = request.all(Kind::User).filter(|user| user.groups.contains(&group.unique_id));
    let mut result = request.entity_page("Users", members)?;
    result["Group"] = view::entity(request, &group);
    Ok(Outcome::Done(result))
}

pub(super) fn add_user(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let (group, mut user) = membership(request)?;
    user.groups.insert(group.unique_id);
    check_quota("GroupsPerUser", user.groups.len(), GROUPS_PER_USER)?;
    Ok(Outcome::store(user))
}

pub(super) fn remove_user(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let (group, mut user) = membership(request)?;
    user.groups.remove(&group.unique_id);
    Ok(Outcome::store(user))
}

pub(super) fn list_for_user(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let user = request.target(Kind::User)?;
    let groups = request.all(Kind::Group).filter(|group| user.groups.contains(&group.unique_id));
    request.entity_page("Groups", groups).map(Outcome::Done)
}
