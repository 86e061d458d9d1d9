//! Lists, drains and frees the hosts of a pool, for the operator and the reconciler.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod reachability;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use crate::clusters::{Clusters, is_service_cluster};
use crate::context::Context;
use crate::context::error::{Result, invalid};
use crate::deployment::record::Phase;
use crate::driver::{HostReport, HostState};
use crate::maintenance::Maintenance;
use crate::model::Cluster;
use crate::pool::drains;

/// The hosts of a pool, and the network that leads to them.
pub struct PoolHosts {
    pub(crate) context: Arc<Context>,
    pub(crate) clusters: Arc<Clusters>,
    pub(crate) maintenance: Arc<Maintenance>,
}

impl PoolHosts {
    /// Asks every host of the pool for its state. Returns `None` if the driver is not `pool`.
    pub fn reports(&self) -> Result<Option<Vec<HostReport>>> {
        let Some(pool) = self.context.driver.inventory() else { return Ok(None) };
        let mut hosts = pool.hosts()?;

        let records = self.clusters.deployments()?;
        let abandoned = BTreeSet::from_iter(records.iter().flat_map(|it| &it.abandoned));
        for host in &mut hosts {
            host.set_aside = host.daemon.as_ref().is_some_and(|it| abandoned.contains(it));
        }
        Ok(Some(hosts))
    }

    /// Marks a host as drained. The reconciler then moves the host's daemon elsewhere, and places
    /// no new daemon there.
    pub fn drain(&self, address: Ipv4Addr) -> Result<()> {
        if self.context.driver.inventory().and_then(|pool| pool.zone(address)).is_none() {
            return Err(invalid(format!("{address} is not in `pool.hosts`")));
        }

        // The front ends learn a new HSM's address from the cluster's other HSMs. If the only HSM
        // moved, they would lose contact with the cluster.
        for record in self.clusters.deployments()?.iter().filter(|it| is_service_cluster(&it.id)) {
            let hsms: Vec<_> = record.instances.iter().filter(|it| !it.slot.witness).collect();
            if matches!(hsms[..], [only] if only.provider_ip == address) {
                return Err(invalid(format!(
                    "{address} has the only HSM of {}: raise `hsms.service_hsms` first",
                    record.id
                )));
            }
        }

        self.context.run(drains::set(&self.context.database, address, true))
    }

    /// Undoes [`Self::drain`]. This also works for a host that is no longer in `pool.hosts`.
    pub fn undrain(&self, address: Ipv4Addr) -> Result<()> {
        let context = &self.context;
        if context.run(drains::among(&context.database, vec![address]))?.is_empty() {
            return Err(invalid(format!("{address} is not drained")));
        }
        context.run(drains::set(&context.database, address, false))
    }

    /// Describes the daemon that is still on a drained host, and what its move is waiting for.
    /// Returns `None` once the host is empty.
    pub fn drain_progress(&self, address: Ipv4Addr) -> Result<Option<String>> {
        for record in self.clusters.deployments()? {
            let Some(daemon) = record.instances.iter().find(|it| it.provider_ip == address) else {
                continue;
            };

            let obstacle = self
                .maintenance
                .obstacles()?
                .blocked
                .into_iter()
                .find(|it| it.cluster == record.id);
            let cluster = self.context.run(self.context.database.get::<Cluster>(&record.id))?;
            let why = obstacle.map(|it| format!("Blocked: {}. {}", it.message, it.action));
            let why = why.or_else(|| cluster.map(|it| it.state_message)).unwrap_or_default();
            return Ok(Some(
                format!("Moving {} of {}. {why}", daemon.name, record.id).trim().into(),
            ));
        }

        let host = self.reports()?.into_iter().flatten().find(|it| it.address == address);
        Ok(host.and_then(|HostReport { state, daemon, fault, .. }| match (daemon, fault) {
            (Some(daemon), _) if state == HostState::Retired => {
                Some(format!("{daemon} is about to be zeroized."))
            }
            (Some(daemon), _) => Some(format!(
                "No cluster uses {daemon}. To destroy its keys, run `casemate-cloud pool release \
                 {address} --daemon {daemon}`."
            )),
            (None, Some(fault)) => {
                Some(format!("The host cannot confirm that it is empty: {fault}."))
            }
            (None, None) => None,
        }))
    }

    /// Zeroizes a daemon that belongs to no cluster's record, which frees its host.
    pub fn release(&self, address: Ipv4Addr, daemon: &str) -> Result<()> {
        let pool =
            self.context.driver.inventory().ok_or_else(|| invalid("the driver is not `pool`"))?;

        let records = self.clusters.deployments()?;
        if let Some(record) =
            records.iter().find(|it| it.instances.iter().any(|instance| instance.name == daemon))
        {
            return Err(invalid(format!(
                "{daemon} belongs to {}, which still needs it",
                record.id
            )));
        }

        let is_there =
            |it: &HostReport| it.address == address && it.daemon.as_deref() == Some(daemon);
        if !pool.hosts()?.iter().any(is_there) {
            return Err(invalid(format!(
                "{address} does not report {daemon}: see `casemate-cloud pool list`"
            )));
        }

        pool.connect(daemon, address)?.zeroize()?;
        pool.await_standby(daemon, address);
        Ok(())
    }

    /// Stops and zeroizes the daemons whose pool hosts were unreachable when that was due.
    ///
    /// The data of a removed member is kept while its cluster has no majority, because that data
    /// may be the last copy.
    pub(crate) fn catch_up(&self) -> Result<()> {
        let Some(pool) = self.context.driver.inventory() else { return Ok(()) };
        let is_safe = |cluster: &str| {
            let record = self.clusters.deployment(cluster);
            let has_ended = record.is_ok_and(|it| {
                it.instances.iter().all(|daemon| daemon.phase == Phase::Destroying)
            });
            has_ended || self.clusters.has_majority(cluster)
        };
        Ok(pool.catch_up(&is_safe)?)
    }
}
