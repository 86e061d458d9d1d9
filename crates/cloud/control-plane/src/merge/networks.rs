//! Merges an account's VPCs, subnets, security groups and network interfaces in one region. A
//! change that would assign an address twice or leave a dangling reference becomes a conflict.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_database::{Draft, Merged, Record, Result, Shape};
use ipnet::Ipv4Net;

use crate::model::{Cluster, ClusterState};
use crate::network::{
    Allocation, GATEWAY, NetworkInterface, SecurityGroup, Subnet, Vpc, binding_refusal_reason,
};

const VPC: Shape = Shape { sets: &["tags", "attributes"], ..Shape::PLAIN };
const GROUP: Shape = Shape { sets: &["tags", "rules"], ..Shape::PLAIN };
const INTERFACE: Shape = Shape { sets: &["tags", "groups"], ..Shape::PLAIN };

pub(super) fn allocation(pool: &str, owner: &str, address: Ipv4Addr) -> Allocation {
    Allocation { pool: pool.into(), owner: owner.into(), address }
}

/// Returns the ids of the VPCs, subnets and security groups to which the records in `scope` refer.
fn referenced(draft: &mut Draft<'_>, scope: Option<&str>) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::from_iter(draft.list::<Subnet>(scope)?.into_iter().map(|it| it.vpc_id));
    for interface in draft.list::<NetworkInterface>(scope)? {
        ids.extend(interface.groups.into_iter().chain([interface.subnet_id]));
    }

    for it in
        draft.list::<Cluster>(scope)?.into_iter().filter(|it| it.state != ClusterState::Deleted)
    {
        ids.extend(it.subnets.into_values().chain([it.security_group]));
    }

    ids.extend(draft.list::<SecurityGroup>(scope)?.into_iter().map(|it| it.vpc_id));
    Ok(ids)
}

/// Plans the deletions among `merged`, and returns the other changes. The deletion of a record that
/// is still in use becomes a conflict.
fn delete_unused<R: Record + Clone>(
    draft: &mut Draft<'_>,
    merged: Vec<Merged<R>>,
) -> Result<Vec<Merged<R>>> {
    let (deleted, rest): (Vec<_>, _) = merged.into_iter().partition(|it| it.deleted().is_some());
    for mut deletion in deleted {
        if let Some(record) = deletion.deleted()
            && referenced(draft, Some(&record.scope()))?.contains(&record.id())
        {
            deletion.hold("the lost history deleted it, but it is in use");
        }
        draft.accept(&deletion)?;
    }
    Ok(rest)
}

fn plan_vpc(draft: &mut Draft<'_>, mut merged: Merged<Vpc>) -> Result<()> {
    if let Some(vpc) = merged.added().filter(|it| it.is_default)
        && draft.list::<Vpc>(Some(&vpc.scope()))?.iter().any(|it| it.is_default)
    {
        merged.adjust(|it| it.is_default = false);
        merged.flag("the region has another default VPC, so it returns as an ordinary one");
    }
    draft.accept(&merged)
}

fn plan_subnet(draft: &mut Draft<'_>, mut merged: Merged<Subnet>, provider: Ipv4Net) -> Result<()> {
    if let Some(subnet) = merged.added() {
        let overlaps = |it: &Subnet| it.vpc_id == subnet.vpc_id && it.cidr.overlaps(subnet.cidr.0);
        let is_taken = draft.list(Some(&subnet.scope()))?.iter().any(overlaps);
        match draft.get::<Vpc>(&subnet.vpc_id)? {
            Some(vpc) if !is_taken => merged.adjust(|it| it.is_default &= vpc.is_default),
            _ => merged.hold("its addresses are taken, or its VPC no longer exists"),
        }
    }

    // A changed binding to a relay's link is checked like a new binding.
    let link = merged.current.as_ref().and_then(|it| it.link.clone());
    if let Some(subnet) = merged.result.as_mut().filter(|it| it.link != link) {
        let before = Subnet { link, ..subnet.clone() };
        let (all, interfaces) = (draft.list(None)?, draft.list(Some(&subnet.scope()))?);
        if let Some(reason) =
            binding_refusal_reason(&before, subnet.link.as_ref(), &all, &interfaces, provider)
        {
            *subnet = before;
            merged.flag(reason);
        } else if let Some(gateway) = subnet.link.as_ref().and_then(|it| it.gateway) {
            draft.put(&allocation(&subnet.id, GATEWAY, gateway))?;
        } else {
            draft
                .delete::<Allocation>(&allocation(&subnet.id, GATEWAY, Ipv4Addr::UNSPECIFIED).id());
        }
    }

    draft.accept(&merged)
}

fn plan_group(draft: &mut Draft<'_>, mut merged: Merged<SecurityGroup>) -> Result<()> {
    if let Some(group) = merged.added() {
        let clashes = |it: &SecurityGroup| it.vpc_id == group.vpc_id && it.name == group.name;
        if draft.list(Some(&group.scope()))?.iter().any(clashes)
            || draft.get::<Vpc>(&group.vpc_id)?.is_none()
        {
            merged.hold("its name is taken, or its VPC no longer exists");
        }
    }

    // If both histories added the same rule, keep only one copy, so that a single revocation
    // removes the rule.
    merged.adjust(|group| {
        for rule in std::mem::take(&mut group.rules) {
            if group.rules.iter().all(|it| {
                (it.egress, it.traffic, &it.peer) != (rule.egress, rule.traffic, &rule.peer)
            }) {
                group.rules.push(rule);
            }
        }
    });

    draft.accept(&merged)
}

fn plan_interface(draft: &mut Draft<'_>, mut merged: Merged<NetworkInterface>) -> Result<()> {
    if let Some(NetworkInterface { id, subnet_id, address, .. }) = merged.added() {
        let is_taken =
            draft.list::<Allocation>(Some(subnet_id))?.iter().any(|it| it.address == *address);
        match draft.get::<Subnet>(subnet_id)? {
            Some(_) if !is_taken => draft.put(&allocation(subnet_id, id, *address))?,
            _ => merged.hold("its address is taken, or its subnet no longer exists"),
        }
    }

    if let Some(interface) = &mut merged.result {
        let (groups, count) =
            (draft.list::<SecurityGroup>(Some(&interface.scope()))?, interface.groups.len());
        interface.groups.retain(|id| groups.iter().any(|it| it.id == *id));
        draft.put(interface)?;
        if interface.groups.len() < count {
            merged.flag("one of its security groups no longer exists");
        }
    }

    draft.accept(&merged)
}

/// Plans the merge of one account's networks in one region. Deletions are planned first, because
/// they free names and addresses.
pub(super) fn plan(draft: &mut Draft<'_>, provider: Ipv4Net) -> Result<()> {
    let mut interfaces = draft.merge::<NetworkInterface>(&INTERFACE)?;
    // An interface that belongs to an HSM is added and removed with that HSM, so it is skipped
    // here.
    interfaces.retain(|it| match (&it.lost, &it.current) {
        (Some(only), None) | (None, Some(only)) => only.is_customers,
        _ => true,
    });

    for merged in &interfaces {
        match (&merged.current, &merged.result) {
            (Some(it), None) => {
                draft.delete::<Allocation>(&allocation(&it.subnet_id, &it.id, it.address).id());
            }
            (Some(_), Some(changed)) => draft.put(changed)?,
            (None, _) => {}
        }
    }

    let interfaces = delete_unused(draft, interfaces)?;
    let groups = draft.merge(&GROUP).and_then(|it| delete_unused(draft, it))?;
    let mut subnets =
        draft.merge::<Subnet>(&Shape::TAGGED).and_then(|it| delete_unused(draft, it))?;
    let vpcs = draft.merge(&VPC).and_then(|it| delete_unused(draft, it))?;

    // Plan the remaining changes so that each record follows the records that it refers to.
    vpcs.into_iter().try_for_each(|it| plan_vpc(draft, it))?;
    subnets.sort_by_key(|it| it.result.as_ref().is_some_and(|it| it.link.is_some()));
    subnets.into_iter().try_for_each(|it| plan_subnet(draft, it, provider))?;
    groups.into_iter().try_for_each(|it| plan_group(draft, it))?;
    interfaces.into_iter().try_for_each(|it| plan_interface(draft, it))
}
