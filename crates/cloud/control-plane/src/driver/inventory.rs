//! The part of a driver that exists only if its daemons run on a fixed set of hosts, as under the
//! `pool` driver. A host without a daemon is *in standby*.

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
    /// The hosts in standby that could serve an attested cluster with these terms. If `terms` is
    /// `None`, the hosts that could serve any other cluster. Some of the hosts may be reserved.
    fn vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy>;
    /// Like [`Self::vacancies`], but uses no answer that a host gave before this call. It may have
    /// to wait for that.
    fn current_vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy>;
    /// The hosts in standby that get no daemon until they have the current installation CA.
    /// `attested` selects either the attested hosts or the others.
    fn outdated_vacancies(&self, attested: bool) -> Vec<Vacancy>;
    /// The letter of a host's availability zone.
    fn zone(&self, address: Ipv4Addr) -> Option<char>;
    /// Which hosts share a machine.
    fn machines(&self) -> Machines;
    /// The state of every host.
    fn hosts(&self) -> io::Result<Vec<HostReport>>;
    /// Whether a host last answered under an earlier installation CA than the current one.
    fn is_outdated(&self, address: Ipv4Addr) -> bool;
    /// Reloads the credentials file, if it records a later stage of a rotation.
    fn reload_credentials(&self, file: &Path) -> io::Result<()>;
    /// Stops or zeroizes the daemons that could not be told earlier, because their hosts did not
    /// answer. A daemon is zeroized only if `is_safe`, given its cluster's id, says that the
    /// cluster can do without that copy.
    fn catch_up(&self, is_safe: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

/// A host in standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vacancy {
    /// The host's address.
    pub address: Ipv4Addr,
    /// The letter of the host's availability zone.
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
    /// The host runs a daemon.
    Running,
    /// The host has a daemon that does not run.
    Stopped,
    /// The host has a daemon that is to be zeroized.
    Retired,
    /// The host has no daemon, and the operator keeps it from getting one.
    Drained,
    /// The host does not answer, or contradicts its entry in the inventory.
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

    /// The state's name in the status and the metrics.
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

/// How a host differs from `pool.key_sha256`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolKeyFault {
    /// The host has no pool key.
    Missing,
    /// The host has another pool key.
    Other,
}

impl PoolKeyFault {
    /// What the host has, such as "no pool key".
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Missing => "no pool key",
            Self::Other => "another pool key",
        }
    }
}

/// The state of one host, as the operator sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostReport {
    /// The host's address.
    pub address: Ipv4Addr,
    /// The letter of the host's availability zone.
    pub zone: char,
    /// The machine that the host runs on, if the inventory names one.
    #[serde(default)]
    pub machine: Option<String>,
    /// Whether the host serves attested clusters.
    pub attested: bool,
    /// What the host is doing.
    pub state: HostState,
    /// The name of the host's daemon.
    pub daemon: Option<String>,
    /// The release that the host runs.
    pub version: Option<String>,
    /// What the operator should fix.
    pub fault: Option<String>,
    /// Whether the host trusts a former installation CA, and so needs a new `pool host-config`.
    #[serde(default)]
    pub needs_config: bool,
    /// The fingerprint of the pool key that the host's process has.
    #[serde(default)]
    pub pool_key: Option<String>,
    /// How that key differs from the configured one. A free host then gets no daemon.
    #[serde(default)]
    pub pool_key_fault: Option<PoolKeyFault>,
    /// The fingerprints that the host's root has named as recipients of backups.
    #[serde(default)]
    pub recipients: Vec<String>,
    /// Whether a retired recovery key is among them, to which a thief could move the backups.
    #[serde(default)]
    pub names_retired_key: bool,
    /// The accept list that a host in standby has last declined, and why. The host may still suit
    /// other clusters.
    #[serde(default)]
    pub declined: Option<String>,
    /// Whether the operator wants the host emptied.
    #[serde(default)]
    pub drained: bool,
    /// Whether the host's daemon was stopped on purpose and belongs to no cluster any more.
    #[serde(default)]
    pub set_aside: bool,
    /// The state of the machine's seal, if the machine is sealed. Only one host of each machine
    /// reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<SealReport>,
    /// Why the host could not deliver its machine's seal report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal_failure: Option<String>,
}

impl HostReport {
    /// Whether the host has a fault that the operator should fix. A drained host needs no repair,
    /// because it may be switched off.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.fault.is_some() && self.state != HostState::Drained
    }
}
