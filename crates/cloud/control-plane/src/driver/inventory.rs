//! What a driver adds when its daemons run on a fixed set of hosts.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use casemate_sdk::provider::{Connection, Custody};
use serde::{Deserialize, Serialize};

use super::{Machines, Reachability};
use crate::seal_report::SealReport;

/// Hosts that each run at most one daemon, at an address that the operator chose.
pub trait Inventory: Reachability {
    /// Prepares a connection that reaches only the daemon `name`.
    fn connect(&self, name: &str, address: Ipv4Addr) -> io::Result<Connection>;
    /// Waits a short time for the host of the zeroized daemon `name` to be in standby again.
    fn await_standby(&self, name: &str, address: Ipv4Addr);
    /// The hosts that are in standby and could serve an attested cluster with these terms, or
    /// without terms any other cluster. Some may be reserved.
    fn vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy>;
    /// Like [`Self::vacancies`], from answers that are newer than this call, for which it may wait.
    fn current_vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy>;
    /// The hosts of one kind that are in standby, and get no daemon until they have the current
    /// installation CA.
    fn outdated_vacancies(&self, attested: bool) -> Vec<Vacancy>;
    /// The letter of a host's availability zone.
    fn zone(&self, address: Ipv4Addr) -> Option<char>;
    /// Which hosts share a machine.
    fn machines(&self) -> Machines;
    /// The state of every host.
    fn hosts(&self) -> io::Result<Vec<HostReport>>;
    /// Whether a host last answered under an earlier installation CA than the current one.
    fn is_outdated(&self, address: Ipv4Addr) -> bool;
    /// Takes over the credentials file if a rotation has advanced in it.
    fn reload_credentials(&self, file: &Path) -> io::Result<()>;
    /// Stops and zeroizes the daemons whose hosts did not answer when that was due. `is_safe` tells
    /// whether a cluster can still do without such a copy.
    fn catch_up(&self, is_safe: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

/// A host in standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vacancy {
    /// Its address.
    pub address: Ipv4Addr,
    /// The letter of its availability zone.
    pub zone: char,
}

/// What a host is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// In standby.
    Free,
    /// In standby, and set aside for an HSM.
    Reserved,
    /// It runs a daemon.
    Running,
    /// It has a daemon that does not run.
    Stopped,
    /// It has a daemon that is to be zeroized.
    Retired,
    /// It has no daemon, and the operator keeps it from getting one.
    Drained,
    /// It does not answer, or contradicts its entry in the inventory.
    Unusable,
}

impl HostState {
    /// Every state.
    pub const ALL: [Self; 7] = [
        Self::Free,
        Self::Reserved,
        Self::Running,
        Self::Stopped,
        Self::Retired,
        Self::Drained,
        Self::Unusable,
    ];

    /// Its name in the status and the metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::Reserved => "reserved",
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Retired => "retired",
            Self::Drained => "drained",
            Self::Unusable => "unusable",
        }
    }
}

/// One host, for the operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostReport {
    /// Its address.
    pub address: Ipv4Addr,
    /// The letter of its availability zone.
    pub zone: char,
    /// The machine that it runs on, if the inventory names one.
    #[serde(default)]
    pub machine: Option<String>,
    /// Whether it serves attested clusters.
    pub attested: bool,
    /// What it is doing.
    pub state: HostState,
    /// The name of its daemon.
    pub daemon: Option<String>,
    /// Its release.
    pub version: Option<String>,
    /// What the operator should fix.
    pub fault: Option<String>,
    /// Whether it trusts a former installation CA, so that it needs a new `pool host-config`.
    #[serde(default)]
    pub needs_config: bool,
    /// Which accept list a host in standby has last declined, and why. It may suit other clusters.
    #[serde(default)]
    pub declined: Option<String>,
    /// Whether the operator wants it empty.
    #[serde(default)]
    pub drained: bool,
    /// Whether its daemon was stopped on purpose and belongs to no cluster any more.
    #[serde(default)]
    pub set_aside: bool,
    /// Absent unless its machine is sealed. Only one host of a machine has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<SealReport>,
    /// Why the host has not passed that report on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal_failure: Option<String>,
}

impl HostReport {
    /// A host that has been drained may be switched off.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.fault.is_some() && self.state != HostState::Drained
    }
}
