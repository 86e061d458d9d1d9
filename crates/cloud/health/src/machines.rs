//! The state of the machines on which the Ansible playbook runs PostgreSQL under Patroni and etcd.
//!
//! A front end has no client certificate for Patroni or etcd. So the playbook's `casemate-database`
//! service queries them, and writes these types to a JSON file.
//!
//! A machine that does not answer may be healthy, because a broken network link looks the same. So
//! the service also compares its view with the views of its peers, and reports the result as
//! [`Contact`] and [`Link`].

use std::net::IpAddr;

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::driver::HostReport;
use serde::{Deserialize, Serialize};

/// The state of all database machines, as one of them (the observer) sees it.
#[derive(Clone, Serialize, Deserialize)]
pub struct DatabaseMachines {
    /// When the machines were queried.
    pub time: UnixSeconds,
    /// Whether an operator has turned Patroni's failover off.
    pub(crate) is_paused: bool,
    /// Whether this machine should be able to take over the clients' address, but a service that it
    /// needs for that is not running.
    #[serde(default)]
    pub(crate) lacks_address_service: bool,
    pub(crate) machines: Vec<Machine>,
    /// The name of the machine that made the queries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) observer: Option<String>,
    #[serde(default)]
    pub(crate) broken_links: Vec<Link>,
}

/// A broken link between two running machines: one end gets no answer from a service on the other
/// end, although that service answers elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) ends: [String; 2],
    /// A third machine that reaches both ends.
    pub(crate) reached_by: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// The machine's name in the Ansible inventory and in `pool.hosts`.
    pub(crate) name: String,
    /// The address at which the other machines reach this machine and its Tang server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    /// Why the machine's disk accepts no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_fault: Option<String>,
    pub(crate) etcd: Etcd,
    pub(crate) server: Server,
    /// PostgreSQL's timeline and position in the WAL.
    pub(crate) position: Option<(u64, u64)>,
    /// Whether the machine is the last primary or that primary's synchronous standby. Patroni
    /// promotes no other server.
    pub(crate) is_candidate: bool,
    /// Whether the machine is barred from becoming primary, because it has not shown since its
    /// start that its data is current.
    pub(crate) is_held: bool,
    /// Whether the machine holds Patroni's leader lease, or etcd could not tell which machine does.
    #[serde(default)]
    pub(crate) may_have_lease: bool,
    #[serde(default)]
    pub(crate) contact: Contact,
}

/// Whether the observer reaches a machine over the network.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Contact {
    /// Nothing comes back to the observer, not even a refusal. The machine may be healthy.
    Unreachable,
    /// The machine runs, but its etcd or its Patroni keeps refusing every machine's connections.
    ServiceDown,
    #[default]
    #[serde(other)]
    Reached,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Etcd {
    Healthy,
    Unhealthy,
    Silent,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Server {
    Primary,
    Replicating,
    /// Patroni answers, but its PostgreSQL is stopped, is starting, or lacks the primary's recent
    /// writes.
    Detached,
    Silent,
}

impl Machine {
    pub(crate) fn is_silent(&self) -> bool {
        (self.etcd, self.server) == (Etcd::Silent, Server::Silent)
    }

    /// Whether the machine is the primary, or does not answer and may still be the primary.
    pub(crate) fn may_be_primary(&self) -> bool {
        self.server == Server::Primary || self.server == Server::Silent && self.may_have_lease
    }
}

impl DatabaseMachines {
    pub(crate) fn healthy_etcd_members(&self) -> usize {
        self.machines.iter().filter(|it| it.etcd == Etcd::Healthy).count()
    }

    pub(crate) const fn majority(&self) -> usize {
        self.machines.len() / 2 + 1
    }

    /// Whether the observer reaches a majority of the machines. If not, the other machines may form
    /// a majority that the observer cannot see.
    pub(crate) fn reaches_majority(&self) -> bool {
        let reached = self.machines.iter().filter(|it| it.contact != Contact::Unreachable);
        reached.count() >= self.majority()
    }

    /// Whether the primary answers the observer. Only the primary knows which standbys replicate.
    pub(crate) fn hears_primary(&self) -> bool {
        self.machines.iter().any(|it| it.server == Server::Primary)
    }

    pub(crate) fn has_broken_link(&self, machine: &Machine) -> bool {
        self.broken_links.iter().any(|it| it.ends.contains(&machine.name))
    }

    pub(crate) fn names(&self, include: impl Fn(&Machine) -> bool) -> Option<String> {
        let names = self.machines.iter().filter(|it| include(it)).map(|it| it.name.clone());
        names.reduce(|all, next| format!("{all}, {next}"))
    }
}

/// Whether the daemon on `host` is refused by its peers, as happens after a rollback of its disk. A
/// daemon that was removed from its cluster does not count, because a broken link can cause that.
pub(crate) fn is_fenced(host: &HostReport) -> bool {
    host.fault
        .as_ref()
        .is_some_and(|it| it.contains("is fenced") && !it.contains("was removed"))
}
