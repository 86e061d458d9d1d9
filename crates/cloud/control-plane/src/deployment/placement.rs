//! Assigns addresses to daemons. On a pool, a daemon gets the address of a free host. Under the
//! other drivers, it gets any free address of the provider's network.

use std::net::Ipv4Addr;

use casemate_database::Transaction;
use casemate_sdk::provider::Custody;

use super::Stored;
use super::planner::Pool;
use super::record::{Deployment, Instance, Slot};
use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid};
use crate::driver::{Inventory, Vacancy};
use crate::network::{
    PROVIDER_POOL, allocate_address, allocations, lock_allocations, release_address,
    reserve_address,
};

/// Describes the zones of a cluster's hosts, and which hosts are drained. No host is contacted.
pub(super) fn describe_pool(inventory: &dyn Inventory, stored: &Stored) -> Pool {
    let hosts = stored.record.instances.iter().map(|it| it.provider_ip);
    Pool {
        zones: hosts.filter_map(|host| Some((host, inventory.zone(host)?))).collect(),
        machines: inventory.machines(),
        drained: stored.drained.clone(),
        ..Pool::default()
    }
}

/// Adds to `pool` the hosts in standby that suit a cluster with these custody terms.
pub(super) fn add_vacancies(
    context: &Context,
    pool: &mut Pool,
    terms: Option<&Custody>,
) -> Result<()> {
    if let Some(inventory) = context.driver.inventory() {
        pool.standby = inventory.vacancies(terms);
        pool.outdated = inventory.outdated_vacancies(terms.is_some());
        pool.allocated = context.run(allocations(&context.database, PROVIDER_POOL))?;
    }
    Ok(())
}

/// Updates the allocations in the provider's network for a change of the record from `before` to
/// `next`. Releases the addresses of removed daemons and reserves those of new ones. A daemon with
/// an unspecified address is given a free address, or on a pool a host from `vacancies`.
pub(crate) async fn claim_addresses(
    context: &Context,
    transaction: &mut Transaction,
    (before, next): (&Deployment, &mut Deployment),
    vacancies: &[Vacancy],
) -> Result<()> {
    let on_hosts = context.driver.inventory().is_some();

    // An address belongs to the slot, so that a successor inherits it. On a pool it belongs to the
    // daemon, because a successor needs a host of its own.
    let owner = |it: &Instance| if on_hosts { it.name.clone() } else { it.slot.id.clone() };
    for old in &before.instances {
        if next.instances.iter().all(|it| owner(it) != owner(old)) {
            release_address(transaction, PROVIDER_POOL, &owner(old)).await?;
        }
    }

    let is_new = |it: &&mut Instance| {
        before
            .instances
            .iter()
            .all(|old| old.name != it.name || old.provider_ip != it.provider_ip)
    };
    for instance in next.instances.iter_mut().filter(is_new) {
        if instance.provider_ip.is_unspecified() {
            instance.provider_ip = if on_hosts {
                take_host(transaction, &instance.slot, vacancies).await?
            } else {
                let (network, owner) = (context.config.network, &instance.slot.id);
                release_address(transaction, PROVIDER_POOL, owner).await?;
                let address = allocate_address(transaction, PROVIDER_POOL, network, owner).await?;
                address.ok_or_else(|| invalid(format!("{network} has no free address")))?
            };
        }
        reserve_address(transaction, PROVIDER_POOL, &owner(instance), instance.provider_ip).await?;
    }
    Ok(())
}

/// Takes the first host that is still free, and ends the reservation that `CreateHsm` made.
async fn take_host(
    transaction: &mut Transaction,
    slot: &Slot,
    vacancies: &[Vacancy],
) -> Result<Ipv4Addr> {
    let mut allocated = lock_allocations(transaction, PROVIDER_POOL).await?;
    allocated.remove(&slot.id);
    release_address(transaction, PROVIDER_POOL, &slot.id).await?;

    let free = vacancies.iter().find(|host| allocated.values().all(|it| *it != host.address));
    free.map(|host| host.address).ok_or_else(|| HostingError::NoCapacity(slot.zone.clone()))
}
