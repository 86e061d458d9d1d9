//! Checks whether each part of the installation would survive the loss of any one zone. The zone of
//! an address is known only from the pool's list of hosts.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::evidence;
use crate::machines::{Etcd, Machine, Server};
use crate::observation::Observation;
use crate::redundancy::{self, Limitation, Part};
use crate::row::Answer::{No, Unknown};
use crate::secrets::{self, Seal};

const PARTS: &[Part] = &[
    (evidence::MEMBERS, service_clusters),
    (evidence::MACHINES, etcd),
    (evidence::MACHINES, database),
    (evidence::FRONT_ENDS, front_ends),
    (evidence::FRONT_ENDS, seals),
];

/// Checks what the loss of a zone requires beyond the conditions for the loss of one machine.
/// Without a pool there is nothing to add, because those conditions already give the answer.
pub(crate) fn limitation(seen: &Observation) -> Limitation {
    seen.hosts.as_ref()?;
    redundancy::first_limitation(seen, PARTS)
}

fn zone_of(seen: &Observation, address: impl Into<IpAddr>) -> Option<char> {
    let address = address.into();
    seen.hosts.iter().flatten().find(|it| it.address == address).map(|it| it.zone)
}

fn zone_of_machine(seen: &Observation, machine: &Machine) -> Option<char> {
    zone_of(seen, machine.address?)
}

/// The rule that all parts share: after the loss of any zone, at least `needed` of the working
/// `members` must remain.
///
/// Each member is given by its zone. A member whose zone is `None` could be in any zone, which can
/// make the answer unknown. `loss` words the consequence, and `unseen` names the members.
fn vital_zone(members: &[Option<char>], needed: usize, loss: &str, unseen: &str) -> Limitation {
    let zones = BTreeSet::from_iter(members.iter().flatten().copied());
    let inside = |zone: char| members.iter().filter(|it| **it == Some(zone)).count();
    if let Some(zone) = zones.iter().find(|it| members.len() - inside(**it) < needed) {
        return Some((No, format!("{loss} without zone {zone}")));
    }

    let placed = members.iter().flatten().count();
    let largest = zones.into_iter().map(inside).max().unwrap_or_default();
    (placed - largest < needed).then(|| (Unknown, format!("the zones of {unseen} are not visible")))
}

fn service_clusters(seen: &Observation) -> Limitation {
    let limitations = seen.service_clusters.iter().filter_map(|(name, cluster)| {
        let voters = &cluster.members.as_ref()?.voters;
        let healthy = voters.iter().filter(|it| it.is_healthy);
        let zones = Vec::from_iter(healthy.map(|it| zone_of(seen, it.address)));
        let loss = format!("{name} would have no majority");
        vital_zone(&zones, voters.len() / 2 + 1, &loss, "the HSMs")
    });
    limitations.min_by_key(|(answer, _)| *answer)
}

fn etcd(seen: &Observation) -> Limitation {
    let all = seen.database_machines.as_ref()?;
    let healthy = all.machines.iter().filter(|it| it.etcd == Etcd::Healthy);
    let zones = Vec::from_iter(healthy.map(|it| zone_of_machine(seen, it)));
    vital_zone(&zones, all.majority(), "etcd would have no majority", "etcd's members")
}

fn database(seen: &Observation) -> Limitation {
    const SERVERS: &str = "the database's servers";
    let Some(all) = &seen.database_machines else {
        return Some((Unknown, format!("the zones of {SERVERS} are not visible")));
    };

    let running = all
        .machines
        .iter()
        .filter(|it| matches!(it.server, Server::Primary | Server::Replicating));
    let zones = |include: fn(&Machine) -> bool| {
        Vec::from_iter(running.clone().filter(|it| include(it)).map(|it| zone_of_machine(seen, it)))
    };

    let has_every_write =
        zones(|it| it.server == Server::Primary || it.is_candidate && !it.is_held);
    vital_zone(&has_every_write, 1, "Patroni would have no server to promote", SERVERS)
        .or_else(|| vital_zone(&zones(|_| true), 2, "commits would have no standby", SERVERS))
}

fn front_ends(seen: &Observation) -> Limitation {
    let zones = Vec::from_iter(seen.front_ends.values().map(|it| it.zone));
    vital_zone(&zones, 1, "no front end would run", "the front ends")
}

/// Checks that a machine in the zone `own` can still get its machine key from a Tang server if it
/// boots while another zone is down.
fn seal(seen: &Observation, name: &str, own: Option<char>, seal: &Seal) -> Limitation {
    if seal.provider.as_deref() != Some("tang") {
        return None;
    }
    let working = seal.bindings.iter().filter(|it| !seal.failures.contains_key(*it));
    let zones = Vec::from_iter(working.map(|it| zone_of(seen, secrets::tang_address(it)?)));
    if own.is_some() && zones.contains(&own) {
        return None;
    }

    let servers = format!("the Tang servers of {name}");
    vital_zone(&zones, 1, &format!("{name} would stay locked after a reboot"), &servers)
}

fn seals(seen: &Observation) -> Limitation {
    let of_front_ends = secrets::known(seen).filter_map(|(name, secrets)| {
        let own = seen.front_ends.get(name).and_then(|it| it.zone);
        seal(seen, name, own, secrets.seal.as_ref()?)
    });
    let of_hosts = seen.hosts.iter().flatten().filter_map(|host| {
        let report = host.seal.as_ref()?;
        seal(seen, &report.machine, Some(host.zone), &Seal::of(report.clone(), seen.time))
    });
    of_front_ends.chain(of_hosts).min_by_key(|(answer, _)| *answer)
}

#[cfg(test)]
mod tests {
    use super::{No, Unknown, vital_zone};

    const ZONES: [char; 3] = ['a', 'b', 'c'];

    /// Returns whether enough members would remain, for each way of placing the members whose zone
    /// is unknown.
    fn outcomes(members: &[Option<char>], needed: usize) -> Vec<bool> {
        let Some(open) = members.iter().position(Option::is_none) else {
            let remaining = |lost| members.iter().filter(|it| **it != Some(lost)).count();
            return vec![ZONES.into_iter().all(|it| remaining(it) >= needed)];
        };
        let place = |zone| [&members[..open], &[Some(zone)], &members[open + 1..]].concat();
        ZONES.into_iter().flat_map(|it| outcomes(&place(it), needed)).collect()
    }

    #[test]
    fn yes_and_no_hold_wherever_the_unseen_members_are() {
        let places = [None, Some('a'), Some('b'), Some('c')];
        for (count, needed) in (0..=5).flat_map(|count| (1..=3).map(move |it| (count, it))) {
            for number in 0..4_usize.pow(count) {
                let members = Vec::from_iter((0..count).map(|it| places[(number >> (2 * it)) & 3]));
                let outcomes = outcomes(&members, needed);
                let is_right = match vital_zone(&members, needed, "", "") {
                    None => !outcomes.contains(&false),
                    Some((No, _)) => !outcomes.contains(&true),
                    Some((answer, _)) => {
                        let is_open = members.is_empty() || members.contains(&None);
                        answer == Unknown && is_open && outcomes.contains(&false)
                    }
                };
                assert!(is_right, "{needed} of {members:?}");
            }
        }
    }
}
