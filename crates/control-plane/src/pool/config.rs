//! The `[pool]` table of `cloud.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::Deserialize;

const HOSTS_MAX: usize = 256;

/// The inventory of the `pool` driver.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolConfig {
    /// Each runs `casemate-hsmd` in standby.
    pub hosts: Vec<HostEntry>,
}

/// One host.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostEntry {
    /// The address of its ports 2223 to 2225.
    pub address: Ipv4Addr,
    /// The letter of its availability zone, in every region.
    pub zone: char,
    /// Whether it is an appliance, which serves attested clusters and no others.
    #[serde(default)]
    pub attested: bool,
    /// The machine that it runs on. Hosts with the same name fail together.
    pub machine: Option<String>,
}

fn is_machine_name(name: &str) -> bool {
    (1..=253).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

impl PoolConfig {
    /// Returns the first fault.
    pub fn check(&self, network: Ipv4Net) -> Result<(), String> {
        if !(1..=HOSTS_MAX).contains(&self.hosts.len()) {
            return Err(format!("`pool.hosts` must list 1 to {HOSTS_MAX} hosts"));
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
        Ok(())
    }

    pub(super) fn entry(&self, address: Ipv4Addr) -> Option<&HostEntry> {
        self.hosts.iter().find(|host| host.address == address)
    }
}
