//! Makes the chosen copy the backup that a cluster's next first HSM restores.

use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_crypto::digest::sha256;
use casemate_iam::Activity;
use casemate_sdk::admin::backup::RecoveryKey;
use serde_json::json;

use super::Copies;
use super::catalog::{Chosen, Location};
use super::choice::{Candidate, CopySource};
use super::history::{Histories, Recovered, RestoreHistory, Stage, format_time};
use crate::backups::lineage::Lineage;
use crate::backups::service::BackupFiles;
use crate::backups::{first_link_of, tenant};
use crate::clusters::is_service_cluster;
use crate::context::error::{Result, invalid};
use crate::deployment::record::LastBackup;
use crate::model::{Backup, Cluster, ClusterState};

/// A chosen copy that has been stored in `backups/` or in the database.
pub(crate) struct Imported {
    pub(crate) backup: LastBackup,
    /// The copy's name in messages to the operator.
    pub(crate) name: String,
    pub(super) source: CopySource,
    pub(super) losses: Vec<String>,
    pub(super) lineage: Lineage,
    pub(super) stage: Stage,
}

impl Imported {
    /// Returns the history of a cluster that is about to be restored from this copy.
    ///
    /// Lost writes are marked as given up in the lineage only at this point, so that no loss is
    /// forgotten before it has been reported.
    pub(super) fn begin_restore(&self, history: RestoreHistory) -> RestoreHistory {
        RestoreHistory { stage: self.stage.clone(), lineage: self.lineage.clone(), ..history }
    }

    /// Like [`Self::begin_restore`], for a copy that may lack the cluster's last writes.
    /// `is_attended` is whether an operator's command began the recovery.
    pub(crate) fn begin_recovery(
        &self,
        history: RestoreHistory,
        is_attended: bool,
    ) -> RestoreHistory {
        let was_pending = history.recovered.as_ref().is_some_and(|it| it.needs_review);
        let recovered = Recovered {
            cluster: history.id.clone(),
            time: self.backup.taken,
            source: self.source,
            losses: self.losses.clone(),
            needs_review: was_pending || !is_attended || !self.losses.is_empty(),
            chosen: UnixMillis::now(),
        };
        RestoreHistory { recovered: Some(recovered), ..self.begin_restore(history) }
    }
}

impl Copies {
    /// Stores the chosen copy where the cluster's backups are kept, unless it is in the database
    /// already. For a service cluster, this fails unless one of `keys` decrypts the copy.
    pub(crate) fn import(
        &self,
        id: &str,
        chosen: Chosen,
        keys: &[RecoveryKey],
    ) -> Result<Imported> {
        let context = &self.context;
        let Chosen { candidate, location, file, losses, lineage } = chosen;
        let Candidate { source, name, position, time, .. } = candidate;

        let content = if let Location::Database(content) = location {
            content
        } else if is_service_cluster(id) {
            let files = BackupFiles::of(context, id);
            let content = files.store(file, &position)?;
            self.check_unlocks(id, &files.path(&content), keys)
                .map_err(|error| invalid(format!("{name}: {error}")))?;
            content
        } else {
            let cluster = context.run(context.database.get::<Cluster>(id))?;
            let cluster = cluster.filter(|it| it.state != ClusterState::Deleted);
            let cluster =
                cluster.ok_or_else(|| invalid(format!("the database does not know {id}")))?;
            tenant::store(context, &Backup::of(&cluster), file)?
        };

        let backup = LastBackup {
            content,
            incarnation: Some(position.incarnation.clone()),
            index: position.index,
            taken: time,
            ..LastBackup::default()
        };
        Ok(Imported { backup, name, source, losses, lineage, stage: Stage::Chosen(position) })
    }

    fn check_unlocks(&self, id: &str, path: &Path, keys: &[RecoveryKey]) -> Result<()> {
        let recipients = first_link_of(path)?.recipients();
        let fits = |key: &&RecoveryKey| recipients.contains(&sha256(&[&key.recipient("").key]));
        let key = keys.iter().find(fits).or_else(|| keys.first());
        let key = key.ok_or_else(|| invalid("it needs the recovery key"))?;
        Ok(self.open_service_backup(id, path)?.unlock(key).map(drop)?)
    }
}

impl Histories {
    /// Logs a recovery and records its event, which the cluster's owner sees too.
    pub(crate) fn announce(&self, history: &RestoreHistory) -> Result<()> {
        let Some(Recovered { cluster, time, source, losses, .. }) = &history.recovered else {
            return Ok(());
        };
        let time = format_time(*time);
        let source = source.name();
        tracing::warn!(cluster, time, source, ?losses, "restoring a cluster from a copy");

        let details = json!({
            "clusterId": cluster, "copyTime": time, "source": source, "writesLost": !losses.is_empty(),
        });
        let mut event = Activity::service("cloudhsm", "RestoreCluster").details(details);
        if let Some(owned) = self.context.run(self.context.database.get::<Cluster>(cluster))? {
            event = event.account(&owned.account).region(&owned.region);
        }
        event.record();
        Ok(())
    }
}
