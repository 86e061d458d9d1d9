//! Whether each part of the installation can do without any one machine.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_control_plane::Voter;

use crate::evidence::{self, Evidence};
use crate::machines::{Etcd, Machine, Server};
use crate::observation::{Layout, Observation};
use crate::row::Answer;

pub(crate) type Limitation = Option<(Answer, String)>;
/// A part is judged only while its evidence is recent.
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

/// The first of the strongest.
pub(crate) fn first_limitation(seen: &Observation, parts: &[Part]) -> Limitation {
    let judged = parts.iter().filter(|(evidence, _)| evidence.is_recent(seen));
    judged.filter_map(|(_, part)| part(seen)).min_by_key(|(answer, _)| *answer)
}

/// A host that names no machine is one of its own.
fn machine(seen: &Observation, address: Ipv4Addr) -> String {
    let host = seen.hosts.iter().flatten().find(|it| it.address == address);
    host.and_then(|it| it.machine.clone()).unwrap_or_else(|| address.to_string())
}

/// Why the loss of one machine would leave no majority of these voters.
fn weakness(seen: &Observation, voters: &[Voter]) -> Option<String> {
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
        Some(members) => Some((Answer::No, format!("{name} {}", weakness(seen, &members.voters)?))),
        None => Some((Answer::Unknown, format!("{name} has not been surveyed"))),
    })
}

fn database(seen: &Observation) -> Limitation {
    let Some(standbys) = &seen.standbys else {
        return Some((Answer::No, "the database is a file on this machine".into()));
    };
    // Patroni names other synchronous standbys when one fails, and fewer if it must.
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
