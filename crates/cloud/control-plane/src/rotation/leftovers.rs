//! Finds the daemons, clusters and hosts that a rotation has not reached.

use std::net::Ipv4Addr;

use casemate_crypto::digest::sha256;
use casemate_sdk::provider::Stage;

use super::Rotation;
use crate::clusters::is_service_cluster;
use crate::context::error::{NAME_RECOVERY_KEY, Result};
use crate::deployment::monitor::Monitor;
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::driver::{HostReport, Inventory};

/// Something to which the old credentials may still give access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    /// The name of a cluster, daemon, host, relay, key store or user. The name has no spaces,
    /// unless an intruder chose it.
    pub name: String,
    /// A description of what remains, and of what to do about it.
    pub what: String,
    /// Whether the operator must act. Otherwise the reconciler should resolve the leftover.
    pub needs_operator: bool,
    /// Whether the leftover is a host or relay that needs a new configuration.
    pub needs_config: bool,
}

impl Leftover {
    /// A leftover that only the operator can resolve.
    pub fn for_operator(name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { needs_operator: true, ..Self::pending(name, what) }
    }

    /// A leftover that may go away by itself.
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
    /// Lists what the rotation has not reached, by asking every recorded daemon, and every host and
    /// relay of a pool.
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

    /// Lists the hosts with a pool key that would refuse the current recovery key, or would still
    /// accept a retired one.
    pub fn hosts_without_recovery_key(&self) -> Result<Vec<Leftover>> {
        let Some(pool) = self.context.driver.inventory() else { return Ok(Vec::new()) };
        let current = hex::encode(sha256(&[&self.context.credentials.recovery_key()?]));
        let is_behind = |it: &HostReport| {
            it.pool_key.is_some() && (it.names_retired_key || !it.recipients.contains(&current))
        };

        let what =
            format!("the host does not name the new recovery key alone; {NAME_RECOVERY_KEY}");
        let behind = pool.hosts()?.into_iter().filter(is_behind);
        Ok(behind.map(|it| Leftover::for_operator(it.address.to_string(), &what)).collect())
    }

    /// Describes the first thing in a cluster that still depends on the old credentials, if any.
    ///
    /// A daemon that was started under the new CA also got the new passphrase. Once such a daemon
    /// has finished starting, its disk is sealed under that passphrase.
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

    /// Records the current CA version for each daemon that already answers under that CA.
    ///
    /// This corrects a database that is older than the daemons' last restart.
    pub fn record_current_authority(&self) -> Result<()> {
        let context = &self.context;
        // The pool driver finds out each host's CA by itself.
        if context.driver.inventory().is_some() {
            return Ok(());
        }

        let authority = context.credentials.ca_version();
        for record in self.clusters.deployments()? {
            let has_moved = |it: &&Instance| {
                let connection = || context.connect(&it.name, it.provider_ip, authority);
                it.authority < authority && connection().is_ok_and(|mut hsm| hsm.health().is_ok())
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
