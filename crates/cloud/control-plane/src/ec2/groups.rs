//! The operations that create and delete security groups.

use casemate_aws_wire::{Code, Error, Result, input, validate};
use casemate_database::Transaction;
use serde_json::{Value, json};

use super::input::{List, TagSpecification, required};
use super::request::{Request, require_unused};
use super::resources::Resource as _;
use super::view;
use crate::limits::GROUPS_PER_REGION;
use crate::model::Cluster;
use crate::network::{NetworkInterface, SecurityGroup, Vpc};

input! {
    struct Create {
        group_name: Option<String>,
        group_description: Option<String>,
        vpc_id: Option<String>,
        tag_specification: List<TagSpecification>,
    }
    struct Named { pub(super) group_id: Option<String>, pub(super) group_name: Option<String> }
}

async fn default_vpc(request: &Request<'_>, store: &mut Transaction) -> Result<Vpc> {
    let vpcs = store.list::<Vpc>(&request.scope).await?;
    let missing = || Error::new(Code::VPCIdNotSpecified, "The region has no default VPC.");
    vpcs.into_iter().find(|vpc| vpc.is_default).ok_or_else(missing)
}

/// Loads and authorizes the group that the request names, by `GroupId` or by `GroupName` in the
/// default VPC.
pub(super) async fn target(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Named,
) -> Result<SecurityGroup> {
    let (None, Some(name)) = (&input.group_id, input.group_name.as_deref()) else {
        return request.target(store, input.group_id.as_ref()).await;
    };

    let vpc = default_vpc(request, store).await;
    let in_vpc = |group: &SecurityGroup| vpc.as_ref().is_ok_and(|vpc| vpc.id == group.vpc_id);
    let groups = request.groups().await?;
    let group = groups.records().find(|group| in_vpc(group) && group.name == name).cloned();

    let id = group.as_ref().map_or(name, |group| &group.id).to_owned();
    match request.owned(&id, group) {
        Err(error) if error.code == SecurityGroup::NOT_FOUND => vpc.and(Err(error)),
        authorized => authorized,
    }
}

pub(super) async fn create(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Create,
) -> Result<Value> {
    let request = &request.with_tags(input.tag_specification.tags())?;
    let tags = request.authorize_new::<SecurityGroup>()?;

    let name = required("GroupName", input.group_name.as_ref())?;
    let description = required("GroupDescription", input.group_description.as_ref())?;
    validate::length("groupName", name.len(), 1..=255)?;
    validate::require("groupName", !name.starts_with("sg-"), "not begin with sg-")?;
    validate::length("groupDescription", description.len(), 1..=255)?;

    let vpc_id = match &input.vpc_id {
        Some(id) => id.clone(),
        None => default_vpc(request, store).await?.id,
    };
    let vpc = request.owned(&vpc_id, store.get(&vpc_id).await?)?;

    let others = request.groups().await?;
    if others
        .records()
        .any(|other| other.vpc_id == vpc_id && other.name.eq_ignore_ascii_case(name))
    {
        let message = format!("The security group '{name}' already exists in {vpc_id}.");
        return Err(Error::new(Code::InvalidGroupDuplicate, message));
    }
    if others.records().len() >= GROUPS_PER_REGION {
        let message = format!("The quota of {GROUPS_PER_REGION} security groups is reached.");
        return Err(Error::new(Code::SecurityGroupLimitExceeded, message));
    }

    let group = SecurityGroup { tags, ..SecurityGroup::new(&vpc, name, description) };
    store.put_new(&group)?;
    Ok(json!({ "groupId": group.id, "tagSet": view::tags(&group.tags) }))
}

pub(super) async fn delete(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Named,
) -> Result<()> {
    let SecurityGroup { id, name, .. } = target(request, store, input).await?;
    if name == SecurityGroup::DEFAULT {
        return Err(Error::new(Code::CannotDelete, "A VPC's default group cannot be deleted."));
    }

    let clusters = store.list::<Cluster>(&request.scope).await?;
    require_unused(&id, clusters.iter().find(|it| it.security_group == id).map(|it| &it.id))?;
    let interfaces = store.list::<NetworkInterface>(&request.scope).await?;
    require_unused(&id, interfaces.iter().find(|it| it.groups.contains(&id)).map(|it| &it.id))?;
    for other in request.groups().await?.records() {
        let refers =
            other.id != id && other.rules.iter().any(|rule| rule.peer.group() == Some(&id));
        require_unused(&id, refers.then_some(&other.id))?;
    }

    Ok(store.delete::<SecurityGroup>(&id).await?)
}
