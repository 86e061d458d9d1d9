//! Checks whether each part of the installation would survive the loss of any one machine: the
//! service clusters, the database, its failover and the front ends.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_control_plane::Voter;

use crate::evidence::{self, Evidence};
use crate::machines::{Etcd, Machine, Server};
use crate::observation::{Layout, Observation};
use crate::row::Answer;

/// An answer that is worse than yes, with its reason, or `None` if nothing limits the claim.
pub(crate) type Limitation = Option<(Answer, String)>;
/// The check of one part of the installation, and the evidence that it relies on. The check is
/// skipped unless that evidence is recent.
pub(crate) type Part = (Evidence, fn(&Observation) -> Limitation);

const PARTS: &[Part] = &[
    (evidence::MEMBERS, service_clusters),
    (evidence::STANDBYS, database),
    (evidence::MACHINES, failover),
    (evidence::FRONT_ENDS, front_ends),
];

pub(crate) fn limitation(seen: &Observation) -> Limitation {
    let layout = match seen.layout {
        Some(Layout::OneMachine) => Some((Answer::No, "all HSMs run on this machine".into())),
        Some(Layout::Kubernetes) => {
            Some((Answer::Unknown, "the pods' nodes are not visible".into()))
        }
        Some(Layout::Pool) | None => None,
    };
    layout.into_iter().chain(first_limitation(seen, PARTS)).min_by_key(|(answer, _)| *answer)
}

/// Runs the checks whose evidence is recent, and returns the worst answer. Of equally bad answers,
/// the first is returned.
pub(crate) fn first_limitation(seen: &Observation, parts: &[Part]) -> Limitation {
    let judged = parts.iter().filter(|(evidence, _)| evidence.is_recent(seen));
    judged.filter_map(|(_, part)| part(seen)).min_by_key(|(answer, _)| *answer)
}

/// Returns the name of the machine that runs the host at `address`. A host that names no machine
/// counts as a machine of its own.
fn machine(seen: &Observation, address: Ipv4Addr) -> String {
    let host = seen.hosts.iter().flatten().find(|it| it.address == address);
    host.and_then(|it| it.machine.clone()).unwrap_or_else(|| address.to_string())
}

/// Explains why these voters have no majority, or would lose it with one machine. Returns `None` if
/// they would survive that.
fn majority_risk(seen: &Observation, voters: &[Voter]) -> Option<String> {
    let healthy = voters.iter().filter(|it| it.is_healthy);
    let machines = Vec::from_iter(healthy.map(|it| machine(seen, it.address)));
    if machines.len() <= voters.len() / 2 {
        return Some("has no majority within reach".into());
    }

    let is_vital =
        |lost: &&String| machines.iter().filter(|it| it != lost).count() <= voters.len() / 2;
    machines.iter().find(is_vital).map(|it| format!("would have no majority without {it}"))
}

fn service_clusters(seen: &Observation) -> Limitation {
    seen.service_clusters.iter().find_map(|(name, cluster)| match &cluster.members {
        Some(members) => {
            Some((Answer::No, format!("{name} {}", majority_risk(seen, &members.voters)?)))
        }
        None => Some((Answer::Unknown, format!("{name} has not been surveyed"))),
    })
}

fn database(seen: &Observation) -> Limitation {
    let Some(standbys) = &seen.standbys else {
        return Some((Answer::No, "the database is a file on this machine".into()));
    };
    // When a synchronous standby fails, Patroni chooses another, or lowers their number if it must.
    // So commits never need more than one.
    let has_patroni = seen.database_machines.is_some();
    let needed = if has_patroni { standbys.synchronous.min(1) } else { standbys.synchronous };
    let named = standbys.streaming.len().saturating_sub(standbys.asynchronous.len());

    let (answer, reason) = match standbys.streaming.len() {
        0 if standbys.expected.is_empty() => (Answer::Unknown, "the database shows no standby"),
        0 => (Answer::No, "no standby of the database replicates"),
        count if count <= needed => {
            (Answer::No, "commits need every standby that the database has")
        }
        _ if standbys.is_progress_hidden => {
            (Answer::Unknown, "the database shows its standbys' state only to pg_read_all_stats")
        }
        _ if named <= needed && !has_patroni => {
            (Answer::Unknown, "commits need every standby that synchronous_standby_names has now")
        }
        _ => return None,
    };
    Some((answer, reason.into()))
}

fn failover(seen: &Observation) -> Limitation {
    let all = seen.database_machines.as_ref()?;
    let mut standbys = all.machines.iter().filter(|it| it.server == Server::Replicating);
    let reason = match all.machines.iter().find(|it| it.etcd == Etcd::Healthy) {
        None if all.reaches_majority() => "etcd has no majority".into(),
        None => "no majority of etcd is within reach".into(),
        Some(vital) if all.healthy_etcd_members() <= all.majority() => {
            format!("etcd would have no majority without {}", vital.name)
        }
        Some(_) if standbys.any(|it| it.is_candidate && !it.is_held) => return None,
        Some(_) if !all.hears_primary() && all.machines.iter().any(Machine::may_be_primary) => {
            return Some((Answer::Unknown, "the database's primary does not answer here".into()));
        }
        Some(_) => "Patroni has no standby that it may promote".into(),
    };
    Some((Answer::No, reason))
}

fn front_ends(seen: &Observation) -> Limitation {
    let hosts = BTreeSet::from_iter(seen.front_ends.keys().filter_map(|it| it.split('/').next()));
    (hosts.len() < 2).then(|| (Answer::No, "front ends run on fewer than two machines".into()))
}
