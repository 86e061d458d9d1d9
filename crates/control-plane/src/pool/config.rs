//! The `[pool]` table of `cloud.toml`.

use std::collections::BTreeSet;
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
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostEntry {
    /// The address of its ports 2223 to 2225.
    pub address: Ipv4Addr,
    /// The letter of its availability zone, in every region.
    pub zone: char,
    /// Whether it is an appliance, which serves attested clusters and no others.
    #[serde(default)]
    pub attested: bool,
}

impl PoolConfig {
    /// Returns the first fault.
    pub fn check(&self, network: Ipv4Net) -> Result<(), String> {
        if !(1..=HOSTS_MAX).contains(&self.hosts.len()) {
            return Err(format!("`pool.hosts` must list 1 to {HOSTS_MAX} hosts"));
        }
        let mut seen = BTreeSet::new();
        for HostEntry { address, zone, .. } in &self.hosts {
            let fault = if !seen.insert(address) {
                "is listed twice"
            } else if !network.contains(address) {
                "is outside `hsms.network`"
            } else if !('a'..='f').contains(zone) {
                "needs a `zone` from \"a\" to \"f\""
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
