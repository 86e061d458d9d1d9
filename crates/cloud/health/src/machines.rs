//! The machines that run the database under Patroni and etcd.
//!
//! A front end has no certificate for either, so the playbook's `casemate-database` service asks
//! them, and writes these types as JSON.
//!
//! Silence proves nothing about a machine, because a broken link looks the same. So the service
//! also compares its view with those of its peers, and reports the result as [`Contact`] and [`Link`].

use std::net::IpAddr;

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::driver::HostReport;
use serde::{Deserialize, Serialize};

/// What one machine sees of all.
#[derive(Clone, Serialize, Deserialize)]
pub struct DatabaseMachines {
    /// When they were asked.
    pub time: UnixSeconds,
    /// Whether an operator has turned Patroni's failover off.
    pub(crate) is_paused: bool,
    /// Whether this machine should offer the clients' address, and a service for that is not running.
    #[serde(default)]
    pub(crate) lacks_address_service: bool,
    pub(crate) machines: Vec<Machine>,
    /// The name of the machine that has asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) observer: Option<String>,
    #[serde(default)]
    pub(crate) broken_links: Vec<Link>,
}

/// Two running machines, one of which gets no answer from a service of the other that answers elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) ends: [String; 2],
    /// A third machine that reaches both ends.
    pub(crate) reached_by: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// As in the inventory and in `pool.hosts`.
    pub(crate) name: String,
    /// Where its peers reach it, also its Tang server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    /// Why its disk takes no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_fault: Option<String>,
    pub(crate) etcd: Etcd,
    pub(crate) server: Server,
    /// The timeline and the position in the WAL.
    pub(crate) position: Option<(u64, u64)>,
    /// Whether it is the last primary or its synchronous standby. Patroni promotes no other.
    pub(crate) is_candidate: bool,
    /// Whether it may not lead, because it has not shown since its start that its data is current.
    pub(crate) is_held: bool,
    /// Whether it has the leader's lease, or etcd could not tell who has.
    #[serde(default)]
    pub(crate) may_have_lease: bool,
    #[serde(default)]
    pub(crate) contact: Contact,
}

/// What the network shows of a machine.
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
    /// Patroni answers, but its PostgreSQL is stopped, starts, or lacks the primary's recent writes.
    Detached,
    Silent,
}

impl Machine {
    pub(crate) fn is_silent(&self) -> bool {
        (self.etcd, self.server) == (Etcd::Silent, Server::Silent)
    }

    /// Whether it is the primary, as far as the observer can tell.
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

    /// Without that, the other machines may have a majority that the observer does not see.
    pub(crate) fn reaches_majority(&self) -> bool {
        let reached = self.machines.iter().filter(|it| it.contact != Contact::Unreachable);
        reached.count() >= self.majority()
    }

    /// Only the primary knows which standbys replicate.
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

/// Whether the peers of a host's daemon refuse it, as they do after a rollback of its disk.
/// A daemon that its cluster has removed does not count, because a broken link can lead to that.
pub(crate) fn is_fenced(host: &HostReport) -> bool {
    host.fault
        .as_ref()
        .is_some_and(|it| it.contains("is fenced") && !it.contains("was removed"))
}
