//! Tracks which hosts of a pool share a machine, and which free hosts are kept as spares for the
//! service clusters of KMS. This module does no I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::Vacancy;

/// The machines that the inventory names. Any other host is a machine of its own.
#[derive(Clone, Debug, Default)]
pub struct Machines {
    names: BTreeMap<Ipv4Addr, String>,
    /// The attested hosts on those machines, which a service cluster cannot use.
    attested: Vec<Ipv4Addr>,
}

/// The service cluster of a daemon such as `service-1-hsm2-abcdef`.
fn service_cluster(daemon: &str) -> Option<&str> {
    Some(daemon.strip_prefix("service-")?.split_once('-')?.0)
}

impl Machines {
    pub(crate) fn add(&mut self, host: Ipv4Addr, machine: &str, attested: bool) {
        self.names.insert(host, machine.into());
        self.attested.extend(attested.then_some(host));
    }

    pub(crate) fn are_together(&self, one: Ipv4Addr, other: Ipv4Addr) -> bool {
        one == other || self.names.get(&one).is_some_and(|it| self.names.get(&other) == Some(it))
    }

    /// Whether other hosts run on the same machine as `host`. Any cluster can be given those hosts.
    pub(crate) fn is_shared(&self, host: Ipv4Addr) -> bool {
        self.names.keys().any(|other| *other != host && self.are_together(host, *other))
    }

    /// Whether `host` must stay free for a service cluster. That is so if it is the last free host
    /// to which some service HSM could move without sharing a machine with another member of its
    /// cluster. `allocated` maps each owner to the host that it has taken.
    pub(crate) fn is_spare(
        &self,
        host: Ipv4Addr,
        standby: &[Vacancy],
        allocated: &BTreeMap<String, Ipv4Addr>,
    ) -> bool {
        if !self.names.contains_key(&host) || self.attested.contains(&host) {
            return false;
        }

        let members = allocated.iter().filter_map(|(name, at)| Some((service_cluster(name)?, *at)));
        let members = Vec::from_iter(members);
        let is_other_free = |it: &Ipv4Addr| *it != host && allocated.values().all(|at| at != it);

        members.iter().any(|&(cluster, member)| {
            let suits = |target| {
                let is_there = |&(of, peer): &_| of == cluster && self.are_together(peer, target);
                self.are_together(member, target) || !members.iter().any(is_there)
            };
            suits(host) && !standby.iter().map(|it| it.address).filter(is_other_free).any(suits)
        })
    }

    /// Chooses a host for a customer's HSM: one that is free, `wanted` and not a spare, on the
    /// machine with the fewest of the cluster's `members`.
    pub(crate) fn choose_for_customer(
        &self,
        standby: &[Vacancy],
        allocated: &BTreeMap<String, Ipv4Addr>,
        members: &[Ipv4Addr],
        wanted: impl Fn(&Vacancy) -> bool,
    ) -> Option<Ipv4Addr> {
        let hosts = standby.iter().filter(|it| wanted(it)).map(|it| it.address);
        hosts
            .filter(|host| allocated.values().all(|taken| taken != host))
            .filter(|host| !self.is_spare(*host, standby, allocated))
            .min_by_key(|host| members.iter().filter(|it| self.are_together(**it, *host)).count())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    use super::{Machines, Vacancy};

    /// Adds HSMs to one customer's cluster until no host is left, and returns the machines that
    /// they got. In `hosts`, each letter is a host on the machine of that name, a capital letter
    /// has a service HSM, and `-` is a host without a named machine.
    fn fill(hosts: &str, attested: bool) -> String {
        let (mut machines, mut standby) = (Machines::default(), Vec::new());
        let (mut allocated, mut members) = (BTreeMap::new(), Vec::new());
        for (address, letter) in (0..).map(Ipv4Addr::from_bits).zip(hosts.chars()) {
            if letter != '-' {
                machines.add(address, &letter.to_lowercase().to_string(), attested);
            }
            if letter.is_uppercase() {
                allocated.insert(format!("service-1-hsm{address}-x"), address);
            } else {
                standby.push(Vacancy { address, zone: 'a' });
            }
        }

        while let Some(host) =
            machines.choose_for_customer(&standby, &allocated, &members, |_| true)
        {
            allocated.insert(format!("hsm-{host}"), host);
            members.push(host);
        }
        members.iter().map(|it| hosts.chars().nth(it.to_bits() as usize).unwrap()).collect()
    }

    #[test]
    fn members_avoid_each_other_and_each_service_hsm_keeps_a_spare() {
        for (hosts, taken) in [
            ("AaBbCc", ""),
            ("AaaBbbCcc", "abc"),
            ("AaaaBbbbCcc", "abcab"),
            ("AaBbCcd", "abc"),
            ("ABCdd", "d"),
            ("ABC--", "--"),
        ] {
            assert_eq!(fill(hosts, false), taken, "{hosts}");
        }
        assert_eq!(fill("ABCdd", true), "dd");
    }

    #[test]
    fn a_machine_with_one_host_is_not_shared() {
        let (mut machines, hosts) = (Machines::default(), [0, 1, 2, 3].map(Ipv4Addr::from_bits));
        hosts
            .iter()
            .zip(["a", "a", "b"])
            .for_each(|(host, name)| machines.add(*host, name, false));
        assert_eq!(hosts.map(|host| machines.is_shared(host)), [true, true, false, false]);
    }
}
