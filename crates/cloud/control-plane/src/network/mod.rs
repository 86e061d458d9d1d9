//! Customers' networks as stored records, and the allocation of addresses. The EC2 API writes these
//! records, and the drivers that enforce security groups read them.
#![expect(clippy::missing_errors_doc, reason = "every failure is the database's")]

mod addresses;
mod addressing;
mod bindings;
mod clones;
mod records;
mod sources;

use std::net::Ipv4Addr;

use casemate_aws_wire::{AccountId, Region};
use casemate_database::{Result, Transaction};
use ipnet::Ipv4Net;

use self::addresses::claim_address;
pub(crate) use self::addresses::{
    Allocation, addresses_of, allocations, lock_allocations, reserve_address,
    reserve_for_unknown_daemons,
};
pub use self::addresses::{PROVIDER_POOL, allocate_address, release_address, usable_addresses};
pub(crate) use self::addressing::Addressing;
pub use self::bindings::bound_subnets;
pub(crate) use self::bindings::{
    GATEWAY, bind_subnet, refusal_reason as binding_refusal_reason, release_gateway,
};
pub(crate) use self::clones::AddressRules;
pub use self::records::{Cidr, NetworkInterface, Peer, Rule, SecurityGroup, Subnet, Traffic, Vpc};
pub(crate) use self::sources::{admitted_sources, range_of};
use crate::model::{Cluster, regional_scope};

/// The availability zones of a region.
#[must_use]
pub fn zones(region: &Region) -> Vec<String> {
    ('a'..='f').map(|letter| format!("{region}{letter}")).collect()
}

/// Stores a new VPC with its default security group.
pub fn create_vpc(transaction: &mut Transaction, vpc: &Vpc) -> Result<()> {
    let mut group = SecurityGroup::new(vpc, SecurityGroup::DEFAULT, "default VPC security group");
    group.rules.push(Rule::new(false, Traffic::ALL, Peer::Group(group.id.clone())));
    transaction.put_new(vpc)?;
    transaction.put_new(&group)
}

/// Creates the default VPC with a subnet in each of three zones. Returns `None` if the region
/// already has a default VPC.
pub async fn create_default_vpc(
    transaction: &mut Transaction,
    account: &AccountId,
    region: &Region,
) -> Result<Option<Vpc>> {
    let existing = transaction.list::<Vpc>(&regional_scope(account, region)).await?;
    if existing.iter().any(|vpc| vpc.is_default) {
        return Ok(None);
    }

    let block = |third, prefix| Cidr(Ipv4Net::new_assert(Ipv4Addr::new(172, 31, third, 0), prefix));
    let vpc = Vpc { is_default: true, ..Vpc::new(account, region, block(0, 16)) };
    create_vpc(transaction, &vpc)?;

    for (zone, third) in zones(region).into_iter().zip([0, 16, 32]) {
        let subnet = Subnet { is_default: true, ..Subnet::new(&vpc, &zone, block(third, 20)) };
        transaction.put_new(&subnet)?;
    }
    Ok(Some(vpc))
}

/// What a new network interface needs.
pub struct InterfaceRequest<'a> {
    /// The interface's subnet.
    pub subnet: &'a Subnet,
    /// The ids of the interface's security groups.
    pub groups: Vec<String>,
    /// The description that the customer sees.
    pub description: String,
    /// A specific address, or `None` for the first free one.
    pub address: Option<Ipv4Addr>,
}

/// Stores a new network interface. Returns `None` if the requested address is not available, or no
/// address is free.
pub async fn create_interface(
    transaction: &mut Transaction,
    request: InterfaceRequest<'_>,
) -> Result<Option<NetworkInterface>> {
    let Some(interface) = allocate_interface(transaction, request).await? else { return Ok(None) };
    transaction.put(&interface).await.map(|()| Some(interface))
}

/// Like [`create_interface`], but the caller stores the record.
pub(crate) async fn allocate_interface(
    transaction: &mut Transaction,
    InterfaceRequest { subnet, groups, description, address }: InterfaceRequest<'_>,
) -> Result<Option<NetworkInterface>> {
    let interface = NetworkInterface::new(subnet, Ipv4Addr::UNSPECIFIED, groups, description);
    let is_wanted = |it: &Ipv4Addr| address.is_none_or(|wanted| wanted == *it);
    let claim = claim_address(transaction, &subnet.id, subnet.cidr.0, &interface.id, |mut free| {
        Iterator::find(&mut free, is_wanted)
    });
    let address = claim.await?;
    Ok(address.map(|address| NetworkInterface { address, ..interface }))
}

/// Deletes a network interface, if it exists, and frees its address.
pub async fn delete_interface(transaction: &mut Transaction, id: &str) -> Result<()> {
    let Some(interface) = transaction.get::<NetworkInterface>(id).await? else { return Ok(()) };
    release_address(transaction, PROVIDER_POOL, id).await?;
    release_address(transaction, &interface.subnet_id, id).await?;
    transaction.delete::<NetworkInterface>(id).await
}

/// Deletes a cluster's security group and the references to it.
pub async fn delete_cluster_group(transaction: &mut Transaction, cluster: &Cluster) -> Result<()> {
    let (scope, id) = (regional_scope(&cluster.account, &cluster.region), &cluster.security_group);
    transaction.delete::<SecurityGroup>(id).await?;

    for mut group in transaction.list::<SecurityGroup>(&scope).await? {
        group.rules.retain(|rule| rule.peer.group() != Some(id));
        transaction.put(&group).await?;
    }

    for mut interface in transaction.list::<NetworkInterface>(&scope).await? {
        interface.groups.retain(|group| group != id);
        transaction.put(&interface).await?;
    }
    Ok(())
}
