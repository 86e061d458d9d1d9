//! The retention job, which expires and destroys customers' backups and removes the records of
//! deleted clusters. The decisions are in `rules`.

mod rules;

use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_database::Conflict;
use casemate_iam::Account;

use self::rules::{GRACE, Removal, Uses};
use crate::backups::Backups;
use crate::clusters::Clusters;
use crate::context::Context;
use crate::context::error::Result;
use crate::deletions::Deletions;
use crate::merge::contents::absent_backup;
use crate::model::{Backup, BackupState, BackupSummary, Cluster, ClusterState};

pub(super) struct Retention {
    pub(super) context: Arc<Context>,
    pub(super) clusters: Arc<Clusters>,
    pub(super) backups: Arc<Backups>,
    pub(super) deletions: Arc<Deletions>,
}

impl Retention {
    /// Runs the job once. Returns `false` if deletions are held back.
    pub(super) fn sweep(&self) -> Result<bool> {
        let Some(now) = self.deletions.time()? else { return Ok(false) };
        self.context.run(self.expire(now))?;
        self.purge()
    }

    /// Advances the state of each backup whose time has come, and removes the records of clusters
    /// that were deleted more than `GRACE` ago.
    async fn expire(&self, now: UnixMillis) -> casemate_database::Result<()> {
        let database = &self.context.database;
        let clusters = self.clusters.cluster_table.read().await?;
        let deployments = self.clusters.deployment_table.read().await?;
        let backups = self.backups.table.read().await?;

        // The backup that a cluster would restore never expires.
        let newest = rules::newest(backups.records(), |backup| {
            let last = deployments.get(&backup.cluster_id).and_then(|it| it.backup.as_ref());
            last.is_some_and(|it| it.content == backup.content)
        });
        for backup in backups.records() {
            let days = clusters.get(&backup.cluster_id).map(|it| it.retention_days);
            let aged = |it| rules::aged(it, days, newest.contains(backup.id.as_str()), now);
            if aged(backup.clone()) == *backup
                || database
                    .get::<Account>(&backup.account)
                    .await?
                    .is_some_and(|it| it.holds_deletions(now))
            {
                continue;
            }

            let age = |it: &mut Backup| {
                BackupSummary {
                    state: it.state,
                    delete_at: it.delete_at,
                    retention_days: it.retention_days,
                    ..
                } = aged(it.summary());
            };
            let state =
                database.update_for(&backup.account, &backup.id, age).await?.map(|it| it.state);
            if state != Some(backup.state) && state == Some(BackupState::PendingDeletion) {
                backup.event("ExpireBackup").record();
            }
        }

        for cluster in clusters.records().filter(|cluster| cluster.state == ClusterState::Deleted) {
            if cluster.deleted.is_some_and(|deleted| now.since(deleted) > GRACE) {
                database.delete::<Cluster>(&cluster.id).await?;
            }
        }
        Ok(())
    }

    /// Removes the records of deleted backups, and destroys the content that nothing needs any
    /// more. Returns `false` if deletions were held back in the meantime.
    fn purge(&self) -> Result<bool> {
        let context = &self.context;
        if context
            .run(self.backups.table.read())?
            .records()
            .all(|it| it.state != BackupState::Deleted)
        {
            return Ok(true);
        }

        // References to content move between these tables, so they are read under the lock that
        // excludes all writers. Content without a reference at that moment can get one only from a
        // merge, and a merge suspends deletions first.
        let (backups, uses) = context.run(async {
            let mut lock = context.database.begin().await?;
            let clusters = self.clusters.cluster_table.read().await?;
            let deployments = self.clusters.deployment_table.read().await?;
            let backups = self.backups.table.read().await?;
            let conflicts = lock.all::<Conflict>().await?;
            lock.commit().await?;

            let new = clusters.records().filter(|it| it.state == ClusterState::CreateInProgress);
            let restored =
                deployments.records().flat_map(|it| &it.backup).map(|it| it.content.clone());
            let undecided = conflicts.iter().filter_map(absent_backup).map(|it| it.content);
            let sources = new.filter_map(|it| it.source_backup.clone()).collect();
            Ok((backups, Uses { sources, contents: restored.chain(undecided).collect() }))
        })?;

        for Removal { backup, destroys_content } in rules::removals(backups.records(), &uses) {
            if self.deletions.time()?.is_none() {
                return Ok(false);
            }
            context.run(async {
                let mut transaction = context.database.begin_for(&backup.account).await?;
                if destroys_content {
                    transaction.delete_blob(&backup.content).await?;
                }
                transaction.delete::<Backup>(&backup.id).await?;
                transaction.commit().await
            })?;
            backup.event("DeleteBackup").record();
        }
        Ok(true)
    }
}
