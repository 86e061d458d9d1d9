//! A model of the pool: its hosts, and the zeroizations that wait for a silent host to come back.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::world::World;
use crate::deployment::planner::Pool;
use crate::driver::Vacancy;

#[derive(Default)]
pub(super) struct Hosts {
    pub(super) zones: BTreeMap<Ipv4Addr, char>,
    /// Whether other clusters have taken every host that this cluster does not use.
    pub(super) is_full: bool,
    /// The hosts that trust a former installation CA.
    pub(super) outdated: BTreeSet<Ipv4Addr>,
    serial: u32,
}

impl Hosts {
    pub(super) fn add(&mut self, zone: char) -> Ipv4Addr {
        self.serial += 1;
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 1, 0).to_bits() + self.serial);
        self.zones.insert(address, zone);
        address
    }
}

impl World {
    pub(super) fn pool(&self, with_vacancies: bool) -> Pool {
        let database = &self.database;
        let mut pool = Pool {
            zones: self.hosts.zones.clone(),
            drained: database.drained.clone(),
            ..Pool::default()
        };

        if with_vacancies {
            let recorded =
                database.record.instances.iter().map(|it| (it.name.clone(), it.provider_ip));
            let drained = database.drained.iter().map(|it| (format!("drain/{it}"), *it));
            pool.allocated = recorded.chain(drained).collect();

            let taken = self.hsms.addresses();
            let is_free = |address: &Ipv4Addr| {
                let is_ours = pool.allocated.values().any(|it| it == address);
                !taken.contains(address) && (is_ours || !self.hosts.is_full)
            };
            let free = self.hosts.zones.iter().filter(|(address, _)| is_free(address));
            let free = free.map(|(&address, &zone)| Vacancy { address, zone });
            (pool.outdated, pool.standby) =
                free.partition(|it| self.hosts.outdated.contains(&it.address));
        }
        pool
    }

    /// A host restarts with the current installation CA, and keeps its disk.
    pub(super) fn configure(&mut self, host: Ipv4Addr) {
        assert!(self.hosts.outdated.remove(&host), "{host} has the current CA");
        for daemon in self.hsms.daemons.values_mut().filter(|it| it.instance.provider_ip == host) {
            daemon.running = false;
        }
    }

    /// Every host restarts with a new address, and keeps its disk.
    pub(super) fn renumber(&mut self) {
        for (old, zone) in std::mem::take(&mut self.hosts.zones) {
            let new = self.hosts.add(zone);
            for daemon in self.hsms.daemons.values_mut().filter(|it| it.instance.provider_ip == old)
            {
                (daemon.instance.provider_ip, daemon.running) = (new, false);
            }
        }
    }

    /// Zeroizes the retired daemons on hosts that have come back, if the cluster can do without
    /// them.
    pub(super) fn catch_up(&mut self) {
        let instances = &self.database.record.instances;
        let is_safe = instances.is_empty()
            || instances.iter().any(|it| self.hsms.writable(&it.name).is_some());
        self.database.retired.retain(|name| {
            let waits = !is_safe || self.hsms.is_hidden(name);
            if !waits {
                self.hsms.daemons.remove(name);
            }
            waits
        });
    }
}
