//! Finds the stored contents that merged backup records need.
//!
//! Several backups can share one content. A lost history can therefore refer to content from before
//! the histories diverged, which the database may have destroyed since.

use std::collections::BTreeSet;

use casemate_database::{Conflict, Merge, Record as _, Result, Transaction};

use crate::backups::Backups;
use crate::clusters::is_service_cluster;
use crate::deployment::record::Deployment;
use crate::model::{Backup, BackupState};

/// If a conflict is about a backup that only the lost history has, returns that backup. Its content
/// must be kept until the operator decides the conflict.
pub(crate) fn absent_backup(conflict: &Conflict) -> Option<Backup> {
    let [kept, lost] = (conflict.table == Backup::TABLE).then(|| conflict.values())??;
    serde_json::from_value(lost).ok().filter(|_| kept.is_null())
}

impl Backups {
    /// Returns the names of the contents that the merged records may need and that the database
    /// lacks.
    pub async fn contents_to_merge(&self, merge: &Merge) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for [base, lost, _] in merge.versions::<Backup>()? {
            let changed = lost.filter(|it| Some(it) != base.as_ref());
            let usable = [BackupState::Ready, BackupState::PendingDeletion];
            names.extend(changed.filter(|it| usable.contains(&it.state)).map(|it| it.content));
        }

        for versions in merge.versions::<Deployment>()? {
            let [base, lost, _] = versions.map(|it| {
                Some(it.filter(|record| !is_service_cluster(&record.id))?.backup?.content)
            });
            names.extend(lost.filter(|it| Some(it) != base.as_ref()));
        }

        let stored = self.context.database.blob_sizes().await?;
        names.retain(|name| !stored.contains_key(name));
        Ok(names)
    }

    /// Frees the content of a backup that the operator has decided not to bring back. The backup is
    /// recorded as deleted, so that the retention job destroys the content.
    pub async fn release_content(conflict: &Conflict, transaction: &mut Transaction) -> Result<()> {
        if let Some(backup) = absent_backup(conflict)
            && transaction.get::<Backup>(&backup.id).await?.is_none()
        {
            transaction.put(&Backup { state: BackupState::Deleted, ..backup }).await?;
        }
        Ok(())
    }
}
