//! The stored state of one cluster's daemons. An intent is stored before it is carried out.

use std::net::Ipv4Addr;

use casemate_aws_wire::UnixMillis;
use casemate_database::Record;
use casemate_sdk::provider::Connection;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::context::error::Result;
use crate::driver::Interface;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Deployment {
    /// The cluster's API id, or a service cluster's name.
    pub(crate) id: String,
    /// Grows with each write, so that a reconciler that lost its lease cannot store an intent.
    pub(crate) revision: u64,
    pub(crate) instances: Vec<Instance>,
    /// The newest backup. The first HSM of a cluster without daemons restores it.
    pub(crate) backup: Option<LastBackup>,
    /// The history that the members share, in hexadecimal. Each restore starts another, and clones
    /// differ in nothing else.
    #[serde(default)]
    pub(crate) incarnation: Option<String>,
    /// Stopped daemons whose data is kept, but which must not be adopted automatically.
    #[serde(default)]
    pub(crate) abandoned: Vec<String>,
    /// Since when all daemons have known a higher feature level, by the clocks' agreed time.
    #[serde(default)]
    pub(crate) upgraded: Option<UnixMillis>,
}

const ABANDONED_MAX: usize = 256;

impl Deployment {
    /// With `instance` added, or in place of the one that has its name.
    pub(crate) fn with(mut self, instance: Instance) -> Self {
        match self.instances.iter_mut().find(|it| it.name == instance.name) {
            Some(stored) => *stored = instance,
            None => self.instances.push(instance),
        }
        self
    }

    pub(crate) fn with_phase(self, instance: &Instance, phase: Phase) -> Self {
        self.with(Instance { phase, ..instance.clone() })
    }

    pub(crate) fn without(mut self, name: &str) -> Self {
        self.instances.retain(|it| it.name != name);
        self
    }

    pub(crate) fn abandoning(mut self, name: &str) -> Self {
        self.abandoned.retain(|it| it != name);
        self.abandoned.push(name.to_owned());
        self.abandoned.drain(..self.abandoned.len().saturating_sub(ABANDONED_MAX));
        self.without(name)
    }
}

impl Record for Deployment {
    const TABLE: &'static str = "deployments";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct LastBackup {
    /// Names the stored bytes.
    pub(crate) content: String,
    pub(crate) taken: UnixMillis,
    /// The history that it belongs to, and its last log entry. Times order no backups.
    #[serde(default)]
    pub(crate) incarnation: Option<String>,
    #[serde(default)]
    pub(crate) index: u64,
    /// The HSMs and recipients at that time. A change of either calls for a new backup.
    pub(crate) covers: Vec<String>,
}

/// A place for a member. It outlasts the replacement of its daemon.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Slot {
    /// Unique in the installation; for a customer's HSM, its API id.
    pub(crate) id: String,
    pub(crate) zone: String,
    pub(crate) interface: Option<Interface>,
    pub(crate) witness: bool,
}

impl Slot {
    /// What its customer calls it. The API does not list witnesses.
    pub(crate) fn label(&self) -> &str {
        if self.witness { "the witness" } else { &self.id }
    }
}

/// One daemon with its data directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub(crate) name: String,
    pub(crate) slot: Slot,
    pub(crate) provider_ip: Ipv4Addr,
    pub(crate) phase: Phase,
    /// The id by which the cluster knows it, once the daemon has reported one. A member without
    /// it was adopted and has yet to show that it belongs.
    pub(crate) member_id: Option<String>,
    /// The driver's release, the CA version and the time of its last start.
    pub(crate) release: String,
    pub(crate) authority: usize,
    pub(crate) started: UnixMillis,
    /// The HSMs that were members at its last start. A joining daemon asks only these.
    #[serde(default)]
    pub(crate) peers: Vec<Ipv4Addr>,
    /// Set until it is healthy on a new release. A replacement would fail in the same way.
    pub(crate) upgrading: bool,
    /// Set from when its pool host gets a new address until all members are in contact again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) moved: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    Creating,
    Restoring,
    Joining,
    Member,
    /// Its removal from the cluster is pending.
    Leaving,
    /// Removed, but its vote may still count.
    Removed,
    /// Its data is no longer needed.
    Destroying,
}

impl Instance {
    /// `suffix` makes the name unique.
    pub(crate) fn new(slot: Slot, suffix: &str, provider_ip: Ipv4Addr, phase: Phase) -> Self {
        Self {
            name: format!("{}-{suffix}", slot.id),
            slot,
            provider_ip,
            phase,
            member_id: None,
            release: String::new(),
            authority: 0,
            started: UnixMillis::EPOCH,
            peers: Vec::new(),
            upgrading: false,
            moved: false,
        }
    }

    pub(crate) fn client_ip(&self) -> Ipv4Addr {
        self.slot.interface.as_ref().map_or(self.provider_ip, |interface| interface.ip)
    }

    pub(crate) fn uses(&self, address: Ipv4Addr) -> bool {
        self.provider_ip == address || self.client_ip() == address
    }

    pub(crate) fn connect(&self, context: &Context) -> Result<Connection> {
        context.connect(&self.name, self.provider_ip, self.authority)
    }
}
