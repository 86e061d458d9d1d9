//! Gives daemons their addresses: any of the provider's network, or that of a host in the pool.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_database::Transaction;

use super::record::{Deployment, Instance, Slot};
use crate::driver::Vacancy;
use crate::network::{
    PROVIDER_POOL, allocate_address, lock_allocations, release_address, reserve_address,
};
use crate::site::Site;
use crate::site::error::{HostingError, Result, invalid};

/// Makes the provider's address pool follow a change of a record, and fills in unspecified
/// addresses. On a pool of hosts those come from `vacancies`.
pub(crate) async fn claim_addresses(
    site: &Site,
    transaction: &mut Transaction,
    (before, next): (&Deployment, &mut Deployment),
    vacancies: &[Vacancy],
) -> Result<()> {
    let on_hosts = site.driver.inventory().is_some();
    // A successor inherits its slot's address, except that it needs a host of its own.
    let owner = |it: &Instance| if on_hosts { it.name.clone() } else { it.slot.id.clone() };
    for old in &before.instances {
        if next.instances.iter().all(|it| owner(it) != owner(old)) {
            release_address(transaction, PROVIDER_POOL, &owner(old)).await?;
        }
    }
    let zones: Vec<_> = before.instances.iter().map(|it| it.slot.zone.clone()).collect();
    let is_new = |it: &&mut Instance| before.instances.iter().all(|old| old.name != it.name);
    for instance in next.instances.iter_mut().filter(is_new) {
        if instance.provider_ip.is_unspecified() {
            instance.provider_ip = if on_hosts {
                take_host(transaction, &instance.slot, vacancies, &zones).await?
            } else {
                let (network, owner) = (site.config.network, &instance.slot.id);
                release_address(transaction, PROVIDER_POOL, owner).await?;
                let address = allocate_address(transaction, PROVIDER_POOL, network, owner).await?;
                address.ok_or_else(|| invalid(format!("{network} has no free address")))?
            };
        }
        reserve_address(transaction, PROVIDER_POOL, &owner(instance), instance.provider_ip).await?;
    }
    Ok(())
}

/// Takes the host that `CreateHsm` reserved for the slot, or else another.
async fn take_host(
    transaction: &mut Transaction,
    slot: &Slot,
    vacancies: &[Vacancy],
    zones: &[String],
) -> Result<Ipv4Addr> {
    let mut allocated = lock_allocations(transaction, PROVIDER_POOL).await?;
    let reserved = allocated.remove(&slot.id);
    release_address(transaction, PROVIDER_POOL, &slot.id).await?;
    let taken = allocated.into_values().collect();
    choose(slot, reserved, vacancies, &taken, zones)
        .ok_or_else(|| HostingError::NoCapacity(slot.zone.clone()))
}

/// A customer's HSM stays in the zone that the API shows. A witness or a service HSM, whose zone
/// names no region, otherwise goes where its cluster has the fewest members.
fn choose(
    slot: &Slot,
    reserved: Option<Ipv4Addr>,
    vacancies: &[Vacancy],
    taken: &BTreeSet<Ipv4Addr>,
    zones: &[String],
) -> Option<Ipv4Addr> {
    let may_move = slot.witness || slot.zone.len() == 1;
    let is_in_zone = |host: &Vacancy| slot.zone.ends_with(host.zone);
    let free = vacancies.iter().filter(|it| !taken.contains(&it.address));
    let best = free.filter(|it| may_move || is_in_zone(it)).min_by_key(|host| {
        let members = zones.iter().filter(|zone| zone.ends_with(host.zone)).count();
        (Some(host.address) != reserved, !is_in_zone(host), members)
    });
    best.map(|host| host.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_witnesses_and_service_hsms_leave_their_zone() {
        let address = |number| Ipv4Addr::new(10, 0, 0, number);
        let hosts: Vec<_> = (0..)
            .zip("aabc".chars())
            .map(|(it, zone)| Vacancy { address: address(it), zone })
            .collect();
        let pick = |zone: &str, witness, reserved: Option<u8>, taken: &[u8]| {
            let slot = Slot { id: String::new(), zone: zone.into(), interface: None, witness };
            let taken = taken.iter().map(|it| address(*it)).collect();
            choose(&slot, reserved.map(address), &hosts, &taken, &["b".into()])
                .map(|it| it.octets()[3])
        };
        assert_eq!(pick("eu-west-1a", false, None, &[]), Some(0));
        assert_eq!(pick("eu-west-1a", false, Some(1), &[]), Some(1));
        assert_eq!(pick("eu-west-1a", false, Some(9), &[0]), Some(1));
        assert_eq!(pick("eu-west-1a", false, None, &[0, 1]), None);
        assert_eq!(pick("eu-west-1a", true, None, &[0, 1]), Some(3));
        assert_eq!(pick("b", false, None, &[]), Some(2));
        assert_eq!(pick("a", false, None, &[0, 1, 3]), Some(2));
        assert_eq!(pick("a", false, None, &[0, 1, 2, 3]), None);
    }
}
