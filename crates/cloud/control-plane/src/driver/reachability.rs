//! The interface to the filters that decide who reaches the HSMs of a pool, and the reports on
//! whether those filters are in force.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::Interface;

/// Controls the hosts' source filters and the relays, which serve the HSMs' addresses in customers'
/// subnets.
pub trait Reachability {
    /// Whether an availability zone has a relay.
    fn has_relay(&self, zone: &str) -> bool;
    /// Contacts each of `hosts` that this front end has not reached yet, so that the host
    /// recognizes this machine as a front end.
    fn introduce(&self, hosts: &[Ipv4Addr]);
    /// The clients that a daemon admits at present.
    fn admitted(&self, daemon: &str, host: Ipv4Addr) -> io::Result<Vec<Ipv4Net>>;
    /// Starts sending the rules for `hsms` to the hosts and relays, without waiting. Returns the
    /// outcome of the earlier deliveries.
    fn publish(&self, hsms: Vec<PlacedHsm>) -> io::Result<NetworkReport>;
    /// Asks each relay whether it has the current installation CA.
    fn relays_are_current(&self) -> Vec<(Ipv4Addr, io::Result<bool>)>;
}

/// An HSM's daemon on its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedHsm {
    /// The daemon's name.
    pub daemon: String,
    /// The cluster's API id; `None` for a service cluster.
    pub cluster: Option<String>,
    /// The availability zone of the HSM's interface.
    pub zone: String,
    /// The host's address.
    pub host: Ipv4Addr,
    /// The HSM's network interface. If several daemons share one, the relay routes it to the last
    /// of them in the list.
    pub interface: Option<Interface>,
}

/// What the hosts and relays of a pool have last answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkReport {
    /// Whether the front end that maintains the pool enforces security groups.
    pub enforced: bool,
    /// The daemons that have confirmed that they admit only the sources of their rules.
    pub filtering: BTreeSet<String>,
    /// By daemon name, why that daemon may lack the current rules.
    pub unconfirmed: BTreeMap<String, String>,
    /// The relay of each zone that has or needs one, by the zone's letter.
    pub relays: BTreeMap<char, RelayReport>,
}

/// One zone's relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayReport {
    /// The relay's address, or `None` if `pool.relays` lists none for the zone.
    pub address: Option<Ipv4Addr>,
    /// How many network interfaces the relay should serve.
    pub interfaces: usize,
    /// What the operator should fix.
    pub fault: Option<String>,
    /// What the operator should fix on each of the relay's links that has a fault.
    pub links: casemate_relay::Faults,
}
