//! Rebuilds every cluster of an installation whose database has been restored.
//!
//! [`Restorer::prepare`] chooses the copy of each cluster, and [`Restorer::finish`] then starts the
//! clusters.

use casemate_sdk::admin::backup::RecoveryKey;

use super::{RestoreOutcome, Restorer};
use crate::backups::copies::{CopyStore, Recovered, Search};
use crate::clusters::is_service_cluster;
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::record::Deployment;

const PARALLEL_RESTORES: usize = 8;

/// Returns the name of the database note that marks a cluster as prepared. Notes are never backed
/// up, so the mark cannot come from an earlier restore into another database.
fn note_of(cluster: &str) -> String {
    format!("restore/{cluster}")
}

impl Restorer {
    /// Forgets a cluster's daemons, which no longer exist, and chooses the copy that the cluster's
    /// next first HSM restores.
    ///
    /// Deletions are suspended. Returns `None` if a customer's cluster has no copy. A repeated call
    /// with the same `attempt` changes nothing, so it does not undo the work of [`Self::finish`].
    pub fn prepare(
        &self,
        cluster: &str,
        store: &dyn CopyStore,
        keys: &[RecoveryKey],
        attempt: &str,
    ) -> Result<Option<Recovered>> {
        if self.prepared_attempt(cluster)?.as_deref() == Some(attempt) {
            return Ok(self.histories.of(cluster)?.recovered);
        }
        self.check_not_running(cluster)?;

        let search = Search { store: Some(store), ..Search::default() };
        let chosen = self.copies.choose(cluster, &search)?;
        let imported = chosen.map(|it| self.copies.import(cluster, it, keys)).transpose()?;
        let recovered = self.start_over(cluster, imported.as_ref())?;

        // The note is written last, so that an interrupted call is repeated in full.
        self.context.run(self.context.database.set_note(&note_of(cluster), Some(attempt)))?;
        Ok(recovered)
    }

    /// Chooses the copy of each customer's cluster that has no HSMs.
    ///
    /// These clusters are not started yet. The choice is made now because `store` can read every
    /// generation during the restore.
    pub fn prepare_idle_clusters(&self, store: &dyn CopyStore) -> Result<()> {
        for record in self.clusters.deployments()? {
            let is_prepared = self.prepared_attempt(&record.id)?.is_some();
            if record.instances.is_empty() && record.backup.is_some() && !is_prepared {
                self.copies.secure(&record, Some(store), false)?;
            }
        }
        Ok(())
    }

    /// Starts the prepared clusters, the service clusters first, and waits for them.
    ///
    /// Fails if a service cluster cannot be restored. A failure of a customer's cluster is returned
    /// as its outcome. `keys` are the recovery keys to try on the service clusters' backups.
    pub fn finish(
        &self,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<Vec<(String, RestoreOutcome)>> {
        let mut prepared = Vec::new();
        for Deployment { id, .. } in self.clusters.deployments()? {
            if self.prepared_attempt(&id)?.is_some() {
                prepared.push(id);
            }
        }
        let (services, tenants): (Vec<_>, Vec<_>) =
            prepared.into_iter().partition(|id| is_service_cluster(id));

        self.while_holding_lease(|| {
            let mut outcomes = Vec::new();
            for id in services {
                progress(&format!("Restoring {id}"));
                self.converge_service(&id, keys, progress).map_err(|error| match error {
                    HostingError::OutdatedHosts { .. } => error,
                    error => invalid(format!("{id}: {error}")),
                })?;
                outcomes.push((id, RestoreOutcome::Restored));
            }

            for batch in tenants.chunks(PARALLEL_RESTORES) {
                batch.iter().for_each(|id| progress(&format!("Restoring {id}")));
                outcomes.extend(batch.iter().cloned().zip(self.converge_tenants(batch)));
            }
            Ok(outcomes)
        })
    }

    fn prepared_attempt(&self, cluster: &str) -> Result<Option<String>> {
        self.context.run(self.context.database.note(&note_of(cluster)))
    }

    fn check_not_running(&self, cluster: &str) -> Result<()> {
        // In a drill, the recorded addresses are those of the production HSMs, which must not be
        // contacted. So the cluster is asked only if this driver has one of its daemons.
        let here = self.context.driver.list()?;
        let recorded = self.clusters.deployment(cluster)?.instances;
        let is_here = recorded.iter().any(|it| here.contains(&it.name));

        if is_here && self.clusters.has_majority(cluster) {
            return Err(invalid(format!("{cluster} is running, and a restore would overwrite it")));
        }
        Ok(())
    }

    /// Restores the customers' clusters `ids` in parallel, with one thread each.
    fn converge_tenants(&self, ids: &[String]) -> Vec<RestoreOutcome> {
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for id in ids {
                threads.push(scope.spawn(move || self.converge_tenant(id)));
            }

            let panicked = |_| RestoreOutcome::Failed("the restore panicked".into());
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        })
    }
}
