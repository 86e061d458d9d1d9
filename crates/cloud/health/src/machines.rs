//! The machines that run the database under Patroni and etcd.
//!
//! A front end has no certificate for either, so the playbook's `casemate-database` service asks
//! them, and writes these types as JSON.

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
}

impl DatabaseMachines {
    pub(crate) fn healthy_etcd_members(&self) -> usize {
        self.machines.iter().filter(|it| it.etcd == Etcd::Healthy).count()
    }

    pub(crate) const fn majority(&self) -> usize {
        self.machines.len() / 2 + 1
    }

    pub(crate) fn names(&self, include: impl Fn(&Machine) -> bool) -> Option<String> {
        let names = self.machines.iter().filter(|it| include(it)).map(|it| it.name.clone());
        names.reduce(|all, next| format!("{all}, {next}"))
    }
}

/// Whether the peers of a host's daemon refuse it, as they do after a rollback of its disk.
pub(crate) fn is_fenced(host: &HostReport) -> bool {
    host.fault.as_ref().is_some_and(|it| it.contains("is fenced"))
}
