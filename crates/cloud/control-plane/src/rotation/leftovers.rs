//! Finds the daemons, clusters and hosts that a rotation has not reached.

use std::net::Ipv4Addr;

use casemate_sdk::provider::Stage;

use super::Rotation;
use crate::clusters::is_service_cluster;
use crate::context::error::Result;
use crate::deployment::monitor::Monitor;
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::driver::Inventory;

/// Something to which the old credentials may still give access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    /// A cluster, daemon, host, relay, key store or user. It has no spaces unless an intruder chose it.
    pub name: String,
    /// What remains, and what to do.
    pub what: String,
    /// If not, maintenance should resolve it.
    pub needs_operator: bool,
    /// Whether it is a host or relay that a new configuration resolves.
    pub needs_config: bool,
}

impl Leftover {
    /// One that waiting does not resolve.
    pub fn for_operator(name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { needs_operator: true, ..Self::pending(name, what) }
    }

    /// One that may go away by itself.
    pub fn pending(name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { name: name.into(), what: what.into(), needs_operator: false, needs_config: false }
    }

    /// A host of the pool that trusts a former installation CA.
    #[must_use]
    pub fn outdated_host(address: Ipv4Addr) -> Self {
        let what = format!(
            "the host trusts the old CA; give it a new `casemate-cloud pool host-config {address}` \
             and restart it, one host at a time"
        );
        Self::outdated(address.to_string(), what)
    }

    fn outdated(name: String, what: String) -> Self {
        Self { needs_config: true, ..Self::for_operator(name, what) }
    }
}

impl Rotation {
    /// Asks every recorded daemon and every host of a pool.
    pub fn leftovers(&self) -> Result<Vec<Leftover>> {
        let escrow_key = self.clusters.escrow_holder()?.1.escrow_key;
        let mut found = Vec::new();
        for record in self.clusters.deployments()? {
            let what = self.leftover_of(&record, &escrow_key)?;
            found.extend(what.map(|what| Leftover::pending(record.id, what)));
        }

        for daemon in self.census.unknown_daemons()? {
            let what = "the database does not know this daemon, so it keeps the old CA and \
                passphrase; see `casemate-cloud cluster adopt`";
            found.push(Leftover::for_operator(daemon.name, what));
        }

        if let Some(pool) = self.context.driver.inventory() {
            found.extend(outdated_hosts(pool)?);
            found.extend(outdated_relays(pool));
        }
        Ok(found)
    }

    /// A daemon that was started under the new CA got the new passphrase too, and has sealed its
    /// disk again once it is past its start.
    fn leftover_of(&self, record: &Deployment, escrow_key: &[u8]) -> Result<Option<String>> {
        let credentials = &**self.context.credentials;
        let seen = Monitor::default().poll(&self.context, record)?;

        for instance in &record.instances {
            let name = &instance.name;
            let health = seen.reading(instance).health.as_ref();
            if instance.authority < credentials.ca_version() {
                return Ok(Some(format!(
                    "{name} has the old CA and passphrase until it restarts, which needs all \
                     members healthy"
                )));
            } else if instance.phase != Phase::Destroying
                && health.is_none_or(|it| it.stage() == Stage::Starting)
            {
                return Ok(Some(format!("{name} does not confirm its new passphrase")));
            }
        }

        let Some(view) = &seen.view else { return Ok(None) };
        let is_escrowed =
            view.is_active() && view.health.managed && !is_service_cluster(&record.id);
        Ok(if view.health.authority != credentials.newest_authority()?.public_key() {
            Some("it does not obey the new installation CA".into())
        } else {
            (is_escrowed && view.health.recipient_key != escrow_key)
                .then(|| "its backups are not encrypted for the new escrow key".into())
        })
    }

    /// Corrects a database that is older than the last restart of daemons under a new CA.
    pub fn record_current_authority(&self) -> Result<()> {
        let context = &self.context;
        // A pool finds each host's CA by itself.
        if context.driver.inventory().is_some() {
            return Ok(());
        }

        let authority = context.credentials.ca_version();
        for record in self.clusters.deployments()? {
            let has_moved = |it: &&Instance| {
                let connection = || context.connect(&it.name, it.provider_ip, authority);
                it.authority < authority && connection().is_ok_and(|mut it| it.health().is_ok())
            };
            let moved =
                Vec::from_iter(record.instances.iter().filter(has_moved).map(|it| &it.name));

            if !moved.is_empty() {
                context.run(context.database.update(&record.id, |stored: &mut Deployment| {
                    stored.revision += 1;
                    let instances = stored.instances.iter_mut();
                    instances
                        .filter(|it| moved.contains(&&it.name))
                        .for_each(|it| it.authority = authority);
                }))?;
            }
        }
        Ok(())
    }
}

fn outdated_hosts(pool: &dyn Inventory) -> Result<Vec<Leftover>> {
    let mut found = Vec::new();
    for host in pool.hosts()? {
        if pool.is_outdated(host.address) {
            found.push(Leftover::outdated_host(host.address));
        } else if host.version.is_none() {
            let what = "the host does not answer, and may trust the old CA";
            found.push(Leftover::pending(host.address.to_string(), what));
        }
    }
    Ok(found)
}

fn outdated_relays(pool: &dyn Inventory) -> Vec<Leftover> {
    let mut found = Vec::new();
    for (address, is_current) in pool.relays_are_current() {
        let name = format!("relay-{address}");
        match is_current {
            Ok(true) => {}
            Ok(false) => {
                let what = format!(
                    "the relay trusts the old CA; give it a new `casemate-cloud pool relay-config \
                     {address}` and restart it"
                );
                found.push(Leftover::outdated(name, what));
            }
            Err(error) => {
                let what = format!("the relay may trust the old CA: {error}");
                found.push(Leftover::pending(name, what));
            }
        }
    }
    found
}
