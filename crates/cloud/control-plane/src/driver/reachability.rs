//! What decides who reaches the HSMs of a pool, and whether that is in force.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::Interface;

/// The hosts' filters and the relays.
pub trait Reachability {
    /// Whether an availability zone has a relay.
    fn has_relay(&self, zone: &str) -> bool;
    /// Makes this machine known as a front end to those of `hosts` that it has not reached yet.
    fn introduce(&self, hosts: &[Ipv4Addr]);
    /// The clients that a daemon admits at present.
    fn admitted(&self, daemon: &str, host: Ipv4Addr) -> io::Result<Vec<Ipv4Net>>;
    /// Passes the rules for `hsms` on without waiting, and reports on the earlier deliveries.
    fn publish(&self, hsms: Vec<PlacedHsm>) -> io::Result<NetworkReport>;
    /// Asks each relay whether it has the current installation CA.
    fn relays_are_current(&self) -> Vec<(Ipv4Addr, io::Result<bool>)>;
}

/// An HSM's daemon on its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedHsm {
    /// The daemon's name.
    pub daemon: String,
    /// Its cluster's API id; `None` for a service cluster.
    pub cluster: Option<String>,
    /// The availability zone of its interface.
    pub zone: String,
    /// Its host.
    pub host: Ipv4Addr,
    /// If several daemons have the same one, it leads to the last of them.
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
    /// Why a daemon may lack the current rules, by its name.
    pub unconfirmed: BTreeMap<String, String>,
    /// The relay of each zone that has or needs one, by the zone's letter.
    pub relays: BTreeMap<char, RelayReport>,
}

/// One zone's relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayReport {
    /// `None` if `pool.relays` lacks the zone.
    pub address: Option<Ipv4Addr>,
    /// How many network interfaces it should serve.
    pub interfaces: usize,
    /// What the operator should fix.
    pub fault: Option<String>,
    /// The same for each link that has a fault.
    pub links: casemate_relay::Faults,
}
