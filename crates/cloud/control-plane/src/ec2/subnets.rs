//! The operations that create, modify and delete subnets.

use casemate_aws_wire::{Code, Error, Result, input};
use casemate_database::Transaction;
use serde_json::{Value, json};

use super::input::{List, TagSpecification, required};
use super::request::{Request, new_block, require_unused};
use super::view;
use crate::limits::SUBNETS_PER_VPC;
use crate::model::{Cluster, ClusterState};
use crate::network::{self, NetworkInterface, Subnet, Vpc};

input! {
    struct Create {
        vpc_id: Option<String>,
        cidr_block: Option<String>,
        ipv6_cidr_block: Option<String>,
        availability_zone: Option<String>,
        availability_zone_id: Option<String>,
        tag_specification: List<TagSpecification>,
    }
    struct Switch { value: Option<bool> }
    struct ModifyAttribute { subnet_id: Option<String>, map_public_ip_on_launch: Option<Switch> }
    struct Named { subnet_id: Option<String> }
}

fn requested_zone(request: &Request<'_>, input: &Create) -> Result<String> {
    let (name, id) = (input.availability_zone.as_deref(), input.availability_zone_id.as_deref());
    let zones = network::zones(request.call.region);
    let zone = zones.iter().find(|zone| {
        name.is_none_or(|name| name == *zone) && id.is_none_or(|id| id == view::zone_id(zone))
    });
    let unknown = || Error::validation(format!("The zone must be one of {}.", zones.join(", ")));
    zone.cloned().ok_or_else(unknown)
}

pub(super) async fn create(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Create,
) -> Result<Value> {
    let request = &request.with_tags(input.tag_specification.tags())?;
    let tags = request.authorize_new::<Subnet>()?;
    let vpc: Vpc = request.target(store, input.vpc_id.as_ref()).await?;

    let wants_ipv6 = input.ipv6_cidr_block.is_some();
    let cidr = new_block(input.cidr_block.as_ref(), wants_ipv6, Code::InvalidSubnetRange)?;
    if !vpc.cidr.0.contains(&cidr.0) {
        let message = format!("The block {} is not within the VPC's {}.", cidr.0, vpc.cidr.0);
        return Err(Error::new(Code::InvalidSubnetRange, message));
    }

    let all = request.subnets().await?;
    let others = Vec::from_iter(all.records().filter(|other| other.vpc_id == vpc.id));
    if let Some(other) = others.iter().find(|other| other.cidr.overlaps(cidr.0)) {
        let message = format!("The block {} overlaps {}.", cidr.0, other.id);
        return Err(Error::new(Code::InvalidSubnetConflict, message));
    }
    if others.len() >= SUBNETS_PER_VPC {
        let message = format!("A VPC has at most {SUBNETS_PER_VPC} subnets.");
        return Err(Error::new(Code::SubnetLimitExceeded, message));
    }

    let subnet = Subnet { tags, ..Subnet::new(&vpc, &requested_zone(request, input)?, cidr) };
    store.put_new(&subnet)?;
    Ok(json!({ "subnet": view::subnet(&subnet, &[]) }))
}

pub(super) async fn delete(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Named,
) -> Result<()> {
    let Subnet { id, zone, .. } = request.target(store, input.subnet_id.as_ref()).await?;

    let interfaces = store.list::<NetworkInterface>(&request.scope).await?;
    require_unused(&id, interfaces.iter().find(|it| it.subnet_id == id).map(|it| &it.id))?;
    for cluster in store.list::<Cluster>(&request.scope).await? {
        let uses =
            cluster.state != ClusterState::Deleted && cluster.subnets.get(&zone) == Some(&id);
        require_unused(&id, uses.then_some(&cluster.id))?;
    }

    network::release_gateway(store, &id).await?;
    Ok(store.delete::<Subnet>(&id).await?)
}

pub(super) async fn modify_attribute(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &ModifyAttribute,
) -> Result<()> {
    let id = required("SubnetId", input.subnet_id.as_ref())?;
    let value = input.map_public_ip_on_launch.as_ref().and_then(|switch| switch.value);
    let keys = value.map(|value| {
        vec![
            ("ec2:attribute".into(), "MapPublicIpOnLaunch".into()),
            ("ec2:attribute/mappubliciponlaunch".into(), value.to_string()),
        ]
    });
    let subnet: Subnet = request.owned_with(id, store.get(id).await?, keys.unwrap_or_default())?;

    let unsupported = || Error::new(Code::Unsupported, "Only MapPublicIpOnLaunch can be changed.");
    Ok(store.put(&Subnet { maps_public_ip: value.ok_or_else(unsupported)?, ..subnet }).await?)
}
