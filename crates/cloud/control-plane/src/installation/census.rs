//! Finds the daemons that the database does not know. They are kept, with their addresses, because
//! the database may have been restored from an old backup.

use std::collections::{BTreeMap, BTreeSet};

use super::Installation;
use crate::deployment::monitor::reading;
use crate::deployment::observation::{Unknown, View, peer_ip};
use crate::deployment::remedy::Remedy;
use crate::driver::Addresses;
use crate::model::{Cluster, ClusterState};
use crate::network::reserve_for_unknown_daemons;
use crate::site::error::Result;

/// A daemon that no cluster's record names.
#[derive(Clone, Debug)]
pub struct UnknownDaemon {
    /// Its name.
    pub name: String,
    /// Where it was started, and for whom.
    pub addresses: Addresses,
    /// Whether maintenance or `cluster recover` stopped it on purpose.
    pub set_aside: bool,
}

impl Installation {
    /// The daemons that wait for `casemate-cloud cluster adopt`.
    pub fn unknown_daemons(&self) -> Result<Vec<UnknownDaemon>> {
        Ok(self.unrecorded_daemons()?.into_iter().filter(|it| !it.set_aside).collect())
    }

    /// The steps that adopt the daemons of clusters that have no other, and give up
    /// those that their cluster does without. A cluster that lacks its majority names its own remedy.
    pub fn remedy_for_unknown(&self, daemons: &[UnknownDaemon]) -> Result<Vec<Remedy>> {
        let (site, mut steps) = (&self.site, Vec::new());
        for UnknownDaemon { name, addresses, .. } in daemons {
            let (Some(id), host) = (&addresses.cluster, addresses.provider_ip) else { continue };
            let owner = site.run(site.database.get::<Cluster>(id))?;
            let has_hsm = daemons.iter().any(|it| {
                it.addresses.cluster == addresses.cluster && it.addresses.client_ip.is_some()
            });
            let is_spare = |view: View| {
                view.health.has_majority
                    && view.status.hsms.iter().all(|member| peer_ip(member) != Some(host))
            };
            let is_deleted = owner.is_some_and(|it| it.state == ClusterState::Deleted);
            let is_empty = self.deployment(id)?.instances.is_empty();
            let step = if is_empty && has_hsm && !is_deleted {
                Remedy::run(&["cluster", "adopt", id])
            } else if !(is_empty || self.view_of(id).is_ok_and(is_spare)) {
                continue;
            } else if site.driver.inventory().is_some() {
                Remedy::run(&["pool", "release", &host.to_string(), "--daemon", name])
            } else {
                Remedy::RepairDaemon { daemon: name.clone() }
            };
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
        Ok(steps)
    }

    /// Like [`Self::unknown_daemons`], with those that were set aside.
    pub fn unrecorded_daemons(&self) -> Result<Vec<UnknownDaemon>> {
        // In this order, because a daemon is recorded before it exists.
        let names = self.site.driver.list()?;
        let records = self.deployments()?;
        let known: BTreeSet<_> =
            records.iter().flat_map(|it| &it.instances).map(|it| &it.name).collect();
        let mut daemons = Vec::new();
        for name in names.into_iter().filter(|name| !known.contains(name)) {
            if let Some(addresses) = self.site.driver.address(&name)? {
                let set_aside = records.iter().any(|it| it.abandoned.contains(&name));
                daemons.push(UnknownDaemon { name, addresses, set_aside });
            }
        }
        Ok(daemons)
    }

    /// Keeps the addresses of the unknown daemons out of the provider's pool, and returns the daemons.
    pub(crate) fn reserve_unknown(&self) -> Result<Vec<UnknownDaemon>> {
        let mut daemons = self.unrecorded_daemons()?;
        daemons.retain(|it| !it.set_aside);
        let mut addresses = BTreeMap::new();
        for UnknownDaemon { name, addresses: own, .. } in &daemons {
            addresses.insert(name.clone(), own.provider_ip);
            let client_ip = own.client_ip.filter(|ip| self.site.config.network.contains(ip));
            addresses.extend(client_ip.map(|ip| (format!("{name}/client"), ip)));
        }
        self.site.run(reserve_for_unknown_daemons(&self.site.database, &addresses))?;
        Ok(daemons)
    }

    /// Reserves the addresses of the unknown daemons, and asks each for its health.
    pub(crate) fn census(&self) -> Result<Vec<Unknown>> {
        Ok(self.reserve_unknown()?.into_iter().map(|it| self.examine(it)).collect())
    }

    pub(crate) fn examine(&self, UnknownDaemon { name, addresses, .. }: UnknownDaemon) -> Unknown {
        let credentials = &self.site.credentials;
        let silent = reading(&self.site, &name, None);
        let mut generations =
            (0..credentials.trusted_authorities().end).rev().filter(|_| silent.may_run());
        let answer = generations.find_map(|generation| {
            let mut connection =
                self.site.connect(&name, addresses.provider_ip, generation).ok()?;
            Some((generation, reading(&self.site, &name, Some(Ok(connection.health().ok()?)))))
        });
        drop(generations);
        let (authority, reading) = answer.unwrap_or_else(|| (credentials.generation(), silent));
        Unknown { name, addresses, reading, authority }
    }
}
