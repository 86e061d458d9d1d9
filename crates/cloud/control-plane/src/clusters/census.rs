//! Finds the daemons that the driver runs but the database does not know.
//!
//! Such daemons are kept and their addresses are reserved, because the database may have been
//! restored from an old backup, and the daemons may hold the newest keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Clusters;
use crate::context::Context;
use crate::context::error::Result;
use crate::deployment::monitor::reading;
use crate::deployment::observation::{Unknown, View, peer_ip};
use crate::deployment::remedy::Remedy;
use crate::driver::Addresses;
use crate::model::{Cluster, ClusterState};
use crate::network::reserve_for_unknown_daemons;

/// A daemon that no cluster's record names.
#[derive(Clone, Debug)]
pub struct UnknownDaemon {
    /// The daemon's name.
    pub name: String,
    /// The daemon's addresses and zone, and the cluster for which it was started.
    pub addresses: Addresses,
    /// Whether the reconciler or `cluster recover` stopped the daemon on purpose.
    pub set_aside: bool,
}

/// Compares the driver's daemons with the database's.
pub struct Census {
    pub(crate) context: Arc<Context>,
    pub(crate) clusters: Arc<Clusters>,
}

impl Census {
    /// The daemons that wait for `casemate-cloud cluster adopt`.
    pub fn unknown_daemons(&self) -> Result<Vec<UnknownDaemon>> {
        Ok(self.unrecorded_daemons()?.into_iter().filter(|it| !it.set_aside).collect())
    }

    /// Like [`Self::unknown_daemons`], but includes the daemons that were set aside.
    pub fn unrecorded_daemons(&self) -> Result<Vec<UnknownDaemon>> {
        // List the daemons before reading the records. A daemon is recorded before it is created,
        // so in this order a new daemon is never mistaken for an unknown one.
        let names = self.context.driver.list()?;
        let records = self.clusters.deployments()?;
        let known: BTreeSet<_> =
            records.iter().flat_map(|it| &it.instances).map(|it| &it.name).collect();

        let mut daemons = Vec::new();
        for name in names.into_iter().filter(|name| !known.contains(name)) {
            if let Some(addresses) = self.context.driver.address(&name)? {
                let set_aside = records.iter().any(|it| it.abandoned.contains(&name));
                daemons.push(UnknownDaemon { name, addresses, set_aside });
            }
        }
        Ok(daemons)
    }

    /// Suggests what the operator should do about unknown daemons.
    ///
    /// Daemons should be adopted if their cluster has no recorded daemon, and given up if their
    /// cluster runs without them. Nothing is suggested for a cluster that lacks its majority,
    /// because that problem is reported with a remedy of its own.
    pub fn remedies(&self, daemons: &[UnknownDaemon]) -> Result<Vec<Remedy>> {
        let mut steps = Vec::new();
        for daemon in daemons {
            let step = self.remedy(daemon, daemons)?;
            steps.extend(step.filter(|it| !steps.contains(it)));
        }
        Ok(steps)
    }

    fn remedy(&self, daemon: &UnknownDaemon, all: &[UnknownDaemon]) -> Result<Option<Remedy>> {
        let UnknownDaemon { name, addresses, .. } = daemon;
        let Some(id) = &addresses.cluster else { return Ok(None) };

        let owner = self.context.run(self.context.database.get::<Cluster>(id))?;
        let is_deleted = owner.is_some_and(|it| it.state == ClusterState::Deleted);
        let is_empty = self.clusters.deployment(id)?.instances.is_empty();
        let has_hsm = all.iter().any(|it| {
            it.addresses.cluster == addresses.cluster && it.addresses.client_ip.is_some()
        });
        if is_empty && has_hsm && !is_deleted {
            return Ok(Some(Remedy::run(&["cluster", "adopt", id])));
        }

        let host = addresses.provider_ip;
        let is_spare = |view: View| {
            view.health.has_majority
                && view.status.hsms.iter().all(|member| peer_ip(member) != Some(host))
        };
        if !(is_empty || self.clusters.view_of(id).is_ok_and(is_spare)) {
            return Ok(None);
        }

        Ok(Some(match self.context.driver.inventory() {
            Some(_) => Remedy::run(&["pool", "release", &host.to_string(), "--daemon", name]),
            None => Remedy::RepairDaemon { daemon: name.clone() },
        }))
    }

    /// Reserves the addresses of the unknown daemons, so that no new HSM gets them. Returns the
    /// daemons.
    pub(crate) fn reserve_unknown(&self) -> Result<Vec<UnknownDaemon>> {
        let daemons = self.unknown_daemons()?;

        let mut addresses = BTreeMap::new();
        for UnknownDaemon { name, addresses: own, .. } in &daemons {
            addresses.insert(name.clone(), own.provider_ip);
            let client_ip = own.client_ip.filter(|ip| self.context.config.network.contains(ip));
            addresses.extend(client_ip.map(|ip| (format!("{name}/client"), ip)));
        }

        self.context.run(reserve_for_unknown_daemons(&self.context.database, &addresses))?;
        Ok(daemons)
    }

    /// Reserves the addresses of the unknown daemons, and asks each for its health.
    pub(crate) fn take(&self) -> Result<Vec<Unknown>> {
        Ok(self.reserve_unknown()?.into_iter().map(|it| self.examine(it)).collect())
    }

    /// Asks an unknown daemon for its health. The daemon's version of the installation CA is not
    /// known, so each version is tried, the newest first.
    pub(super) fn examine(&self, UnknownDaemon { name, addresses, .. }: UnknownDaemon) -> Unknown {
        let context = &self.context;
        let silent = reading(context, &name, None);

        let ask = |ca_version| {
            let mut connection = context.connect(&name, addresses.provider_ip, ca_version).ok()?;
            Some((ca_version, reading(context, &name, Some(Ok(connection.health().ok()?)))))
        };
        let ca_versions = 0..context.credentials.trusted_authorities().end;
        let answer = ca_versions.rev().filter(|_| silent.may_run()).find_map(ask);

        let (authority, reading) =
            answer.unwrap_or_else(|| (context.credentials.ca_version(), silent));
        Unknown { name, addresses, reading, authority }
    }
}
