//! Drivers start, stop and find daemons. They know nothing about the state of clusters.
//!
//! `process` runs each daemon as a local process, `netns` also gives it a user and a network
//! namespace, and `kubernetes` runs it as a pod. The fourth driver, in [`crate::pool`], runs each
//! daemon on a host that the operator lists, and also implements [`Inventory`].
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod inventory;
mod kubernetes;
mod machines;
mod netns;
mod process;
mod reachability;

use std::io;
use std::net::Ipv4Addr;

use casemate_aws_wire::AccountId;
pub use casemate_local::Bootstrap;
use casemate_sdk::provider::Custody;
pub use inventory::{HostReport, HostState, Inventory, PoolKeyFault, Vacancy};
pub use kubernetes::KubernetesConfig;
pub(crate) use kubernetes::network_policy_refusal_reason;
pub use machines::Machines;
pub use netns::{Endpoint, Fabric, NetnsDriver};
pub use process::ProcessDriver;
pub use reachability::{NetworkReport, PlacedHsm, Reachability, RelayReport};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The port for applications.
pub const CLIENT_PORT: u16 = 2223;
/// The port between the members of a cluster.
pub const PEER_PORT: u16 = 2224;
/// The port for the control plane.
pub const PROVIDER_PORT: u16 = 2225;

/// Runs daemons, which must outlive the front end. The methods block and are idempotent.
pub trait Driver: Send + Sync {
    /// How tenants are separated, for the status.
    fn isolation(&self) -> &'static str;
    /// Whether security groups decide who reaches an HSM. If not, their rules are only stored.
    fn enforces_groups(&self) -> bool {
        false
    }
    /// Identifies the software that `start` runs. A change triggers a rolling upgrade.
    fn release(&self) -> io::Result<&str>;
    /// Starts a daemon on its existing data, if it has any.
    fn start(&self, launch: &Launch) -> io::Result<()>;
    /// Whether a daemon on this machine has its data, and has exited without a call of `stop`, as
    /// in a crash or a reboot.
    fn is_interrupted(&self, _name: &str) -> bool {
        false
    }
    /// Like `start`, but only if the daemon is still interrupted. It needs no free space.
    fn resume(&self, _launch: &Launch) -> io::Result<()> {
        Ok(())
    }
    /// Called when a daemon has become a member. If the platform restarts the daemon from now on,
    /// the daemon must refuse an empty volume, rather than create, join or restore a cluster again.
    fn end_bootstrap(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
    /// Finds a daemon and its data. It must fail rather than guess that the data is gone.
    fn find(&self, name: &str) -> io::Result<Presence>;
    /// Stops a daemon and keeps its data.
    fn stop(&self, name: &str) -> io::Result<()>;
    /// Like `stop`, for a daemon that is to be started again as after a crash.
    fn interrupt(&self, name: &str) -> io::Result<()> {
        self.stop(name)
    }
    /// Stops a daemon and deletes its data.
    fn destroy(&self, name: &str) -> io::Result<()>;
    /// Names all daemons, running or not.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Reads back where `start` placed a daemon, running or not. `None` if the driver has no such
    /// information.
    fn address(&self, _name: &str) -> io::Result<Option<Addresses>> {
        Ok(None)
    }
    /// Updates what a cluster's daemons share, such as a disruption budget. Called on every pass
    /// while the cluster has members.
    fn protect(
        &self,
        _cluster: &str,
        _account: Option<&AccountId>,
        _members: usize,
    ) -> io::Result<()> {
        Ok(())
    }
    /// Keeps a daemon's log within its size limit, unless the platform does that itself.
    fn rotate_log(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
    /// The hosts, if daemons run only on those that the operator lists.
    fn inventory(&self) -> Option<&dyn Inventory> {
        None
    }
}

/// Where a daemon was started, and for whom. The reconciler uses this to adopt a daemon that a
/// stale database does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The address of ports 2224 and 2225.
    pub provider_ip: Ipv4Addr,
    /// The address at which applications reach the daemon; `None` for a witness.
    pub client_ip: Option<Ipv4Addr>,
    /// The availability zone.
    pub zone: String,
    /// [`Launch::cluster`], if the driver has kept it.
    pub cluster: Option<String>,
    /// [`Launch::account`], if the driver has kept it.
    pub account: Option<AccountId>,
}

/// What the driver finds of a daemon's process and data.
#[derive(Clone, Debug, Default)]
pub struct Presence {
    /// Whether the daemon's process exists, or will start without another call of `start`.
    pub running: bool,
    /// Whether the daemon's storage holds a cluster's secrets.
    pub has_keys: bool,
    /// Why the daemon exited or cannot start. Only the operator sees this.
    pub last_error: Option<String>,
    /// What keeps the daemon from serving through no fault of its own.
    pub hindrance: Option<Hindrance>,
}

/// A fault of the place where a daemon runs. The daemon's data is intact, as far as is known.
#[derive(Clone, Debug)]
pub enum Hindrance {
    /// The daemon runs on the front end's machine, which lacks space, files, threads or memory.
    /// The text has the evidence.
    Shortage(String),
    /// The Kubernetes node of this name has stopped reporting.
    LostNode(String),
}

/// Everything needed to start one daemon.
pub struct Launch {
    /// The daemon's name: a DNS label that is never reused.
    pub name: String,
    /// The cluster's id, also a DNS label.
    pub cluster: String,
    /// The owning account; `None` for a service cluster.
    pub account: Option<AccountId>,
    /// The availability zone.
    pub zone: String,
    /// The address of ports 2224 and 2225, and of 2223 if there is no interface.
    pub provider_ip: Ipv4Addr,
    /// The interface in the customer's subnet.
    pub interface: Option<Interface>,
    /// Whether the daemon is a witness.
    pub witness: bool,
    /// What the daemon does if its data directory is empty.
    pub bootstrap: Bootstrap,
    /// The other members' peer addresses. They are given only after the daemon's host got a new
    /// address, because the other members may have moved too.
    pub peer_hints: Vec<String>,
    /// The daemon's TLS identity on port 2225.
    pub tls: TlsFiles,
    /// The passphrase that seals the daemon's secrets at rest. It must not be stored with those
    /// secrets.
    pub passphrase: Zeroizing<String>,
    /// The terms of an attested cluster, which has no passphrase and runs only on a pool of hosts.
    pub attested: Option<Custody>,
}

impl Launch {
    /// The address at which applications reach the HSM.
    #[must_use]
    pub fn client_ip(&self) -> Ipv4Addr {
        self.interface.as_ref().map_or(self.provider_ip, |interface| interface.ip)
    }
}

/// An elastic network interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// `eni-...`
    pub id: String,
    /// The interface's address.
    pub ip: Ipv4Addr,
}

/// A TLS identity under the installation CA, in PEM.
pub struct TlsFiles {
    /// The installation CA.
    pub ca: String,
    /// The certificate.
    pub certificate: String,
    /// The certificate's private key.
    pub key: Zeroizing<String>,
}

/// Stops every daemon. A running reconciler would start them again.
pub fn stop_all(driver: &dyn Driver) -> io::Result<()> {
    for_each(driver, |name| driver.stop(name))
}

/// Destroys every daemon with its keys.
pub fn destroy_all(driver: &dyn Driver) -> io::Result<()> {
    for_each(driver, |name| driver.destroy(name))
}

/// Runs `action` on every daemon, even after a failure, and returns the last failure.
fn for_each(driver: &dyn Driver, action: impl Fn(&str) -> io::Result<()>) -> io::Result<()> {
    let mut result = Ok(());
    for name in driver.list()? {
        result = action(&name).and(result);
    }
    result
}
