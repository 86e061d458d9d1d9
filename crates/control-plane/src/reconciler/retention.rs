//! Expires backups, and forgets deleted clusters.

use std::collections::{BTreeMap, BTreeSet};

use casemate_database::Database;
use casemate_iam::{Account, Activity};
use serde_json::json;

use crate::deployment::record::Deployment;
use crate::installation::Installation;
use crate::model::{Backup, BackupState, Cluster, ClusterState};
use crate::site::error::Result;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
/// How long an expired backup can be restored, and a deleted cluster stays listed.
const GRACE_MS: i64 = 7 * DAY_MS;

/// Returns `false` while deletions are held back.
pub(super) fn sweep(installation: &Installation) -> Result<bool> {
    let Some(now) = installation.deletion_time()? else { return Ok(false) };
    let (site, database) = (&installation.site, &installation.site.database);
    site.run(async {
        let clusters = database.all::<Cluster>().await?;
        let by_id: BTreeMap<_, _> = clusters.iter().map(|cluster| (&cluster.id, cluster)).collect();
        let newest = newest_contents(database).await?;
        let accounts = database.all::<Account>().await?.into_iter();
        let held =
            BTreeSet::from_iter(accounts.filter(|it| it.holds_deletions(now)).map(|it| it.id));
        for backup in database.all::<Backup>().await? {
            if held.contains(&backup.account) {
                continue;
            }
            let cluster =
                by_id.get(&backup.cluster_id).copied().filter(|_| backup.source.is_none());
            let is_newest = cluster.is_some_and(|it| newest.get(&it.id) == Some(&backup.content));
            let age = |backup: &mut Backup| advance(backup, cluster, is_newest, now);
            let mut aged = backup.clone();
            age(&mut aged);
            if aged != backup {
                let stored = database.update(&backup.id, age).await?;
                let expired = stored.filter(|it| {
                    it.state != backup.state && it.state == BackupState::PendingDeletion
                });
                expired.inspect(|backup| record_event("ExpireBackup", backup));
            }
        }
        for cluster in clusters.iter().filter(|cluster| cluster.state == ClusterState::Deleted) {
            if cluster.deleted.is_some_and(|deleted| now - deleted > GRACE_MS) {
                database.delete::<Cluster>(&cluster.id).await?;
            }
        }
        purge(database).await.map(|()| true)
    })
}

fn record_event(name: &str, backup: &Backup) {
    let event = Activity::service("cloudhsm", name).account(&backup.account).region(&backup.region);
    event.details(json!({ "backupId": backup.id, "clusterId": backup.cluster_id })).record();
}

/// By cluster, the content that its next first HSM would restore.
async fn newest_contents(
    database: &Database,
) -> casemate_database::Result<BTreeMap<String, String>> {
    let deployments = database.all::<Deployment>().await?.into_iter();
    Ok(deployments.filter_map(|it| Some((it.id, it.backup?.content))).collect())
}

fn advance(backup: &mut Backup, cluster: Option<&Cluster>, is_newest: bool, now: i64) {
    backup.retention_days = cluster.map_or(backup.retention_days, |cluster| cluster.retention_days);
    let age = now - backup.source.as_ref().map_or(backup.created, |source| source.copied);
    let expired = age > i64::from(backup.retention_days) * DAY_MS;
    match backup.state {
        BackupState::Ready if expired && !backup.never_expires && !is_newest => {
            (backup.state, backup.delete_at) = (BackupState::PendingDeletion, Some(now + GRACE_MS));
        }
        BackupState::PendingDeletion if backup.delete_at.is_some_and(|at| at <= now) => {
            backup.state = BackupState::Deleted;
        }
        BackupState::CreateInProgress if age > DAY_MS => backup.state = BackupState::Deleted,
        _ => {}
    }
}

/// Destroys the content of deleted backups, unless a region copy or a cluster still needs it.
async fn purge(database: &Database) -> casemate_database::Result<()> {
    // Read in the order in which a reference moves: backup, new cluster, deployment.
    let backups = database.all::<Backup>().await?;
    let new = database
        .all::<Cluster>()
        .await?
        .into_iter()
        .filter(|it| it.state == ClusterState::CreateInProgress);
    let sources: BTreeSet<_> = new.filter_map(|cluster| cluster.source_backup).collect();
    let restorable: BTreeSet<_> = newest_contents(database).await?.into_values().collect();
    let (deleted, kept): (Vec<_>, Vec<_>) = backups.iter().partition(|it| {
        it.state == BackupState::Deleted
            && !sources.contains(&it.id)
            && !restorable.contains(&it.content)
    });
    for backup in deleted {
        if kept.iter().all(|other| other.content != backup.content) {
            database.delete_blob(&backup.content).await?;
        }
        database.delete::<Backup>(&backup.id).await?;
        record_event("DeleteBackup", backup);
    }
    Ok(())
}
