//! The `[pool]` table of `cloud.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::Deserialize;

const HOSTS_MAX: usize = 256;
const SERVICE_CLIENTS_MAX: usize = 256;

/// The inventory of the `pool` driver.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolConfig {
    /// The hosts, each of which runs `casemate-hsmd` in standby.
    pub hosts: Vec<HostEntry>,
    /// The fingerprint of the hosts' pool key, in hexadecimal.
    key_sha256: Option<String>,
    /// The relays, at most one for each zone.
    #[serde(default)]
    pub relays: Vec<RelayEntry>,
    /// Whether HSMs admit only what their security groups allow. The default is `true`.
    pub security_groups: Option<bool>,
    /// The networks that may reach the service clusters' client ports, besides the front ends.
    #[serde(default)]
    pub service_clients: Vec<Ipv4Net>,
}

/// A machine that runs `casemate-cloud relay`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelayEntry {
    /// The address of the relay's control port, and the source of its connections to the hosts.
    pub address: Ipv4Addr,
    /// The letter of the relay's availability zone.
    pub zone: char,
}

/// One host.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostEntry {
    /// The address of the host's ports 2223 to 2225.
    pub address: Ipv4Addr,
    /// The letter of the host's availability zone, in every region.
    pub zone: char,
    /// Whether the host is an appliance, which serves attested clusters and no others.
    #[serde(default)]
    pub attested: bool,
    /// The machine that the host runs on. Hosts on the same machine fail together.
    pub machine: Option<String>,
}

fn is_machine_name(name: &str) -> bool {
    (1..=253).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

impl PoolConfig {
    /// Validates the table, and returns the first error.
    pub fn check(&self, network: Ipv4Net) -> Result<(), String> {
        if !(1..=HOSTS_MAX).contains(&self.hosts.len()) {
            return Err(format!("`pool.hosts` must list 1 to {HOSTS_MAX} hosts"));
        }

        if self.key_sha256.is_some() && self.key_fingerprint().is_none() {
            return Err("`pool.key_sha256` must be 64 hexadecimal digits".into());
        }

        let (mut seen, mut zones) = (BTreeSet::new(), BTreeMap::new());
        for HostEntry { address, zone, machine, .. } in &self.hosts {
            let fault = if !seen.insert(address) {
                "is listed twice"
            } else if !network.contains(address) {
                "is outside `hsms.network`"
            } else if !('a'..='f').contains(zone) {
                "needs a `zone` from \"a\" to \"f\""
            } else if machine.as_deref().is_some_and(|name| !is_machine_name(name)) {
                "needs a `machine` of 1 to 253 ASCII characters without spaces"
            } else if machine.as_ref().is_some_and(|it| *zones.entry(it).or_insert(zone) != zone) {
                "needs the same `zone` as the other hosts of its `machine`"
            } else {
                continue;
            };
            return Err(format!("`pool.hosts`: {address} {fault}"));
        }

        let (mut addresses, mut zones) = (BTreeSet::new(), BTreeSet::new());
        for RelayEntry { address, zone } in &self.relays {
            if !(addresses.insert(address) && zones.insert(zone) && ('a'..='f').contains(zone)) {
                return Err(format!(
                    "`pool.relays`: {address} must be listed once, with a `zone` from \"a\" to \"f\" of its own"
                ));
            }
        }

        if self.service_clients.len() > SERVICE_CLIENTS_MAX {
            return Err(format!(
                "`pool.service_clients` has more than {SERVICE_CLIENTS_MAX} blocks"
            ));
        }
        Ok(())
    }

    /// The fingerprint of the hosts' pool key, if the table names one.
    #[must_use]
    pub fn key_fingerprint(&self) -> Option<[u8; 32]> {
        hex::decode(self.key_sha256.as_ref()?).ok()?.try_into().ok()
    }

    /// The address of the relay in `zone`, which is a zone's name or only its letter.
    pub(super) fn relay_in(&self, zone: &str) -> Option<Ipv4Addr> {
        self.relays.iter().find(|it| zone.ends_with(it.zone)).map(|it| it.address)
    }

    pub(super) fn entry(&self, address: Ipv4Addr) -> Option<&HostEntry> {
        self.hosts.iter().find(|host| host.address == address)
    }
}
