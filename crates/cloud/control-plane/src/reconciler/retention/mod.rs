//! Expires backups, and forgets deleted clusters.

mod rules;

use casemate_database::Conflict;
use casemate_iam::Account;

use self::rules::{GRACE_MS, Removal, Uses};
use crate::installation::Installation;
use crate::installation::merge::contents::absent_backup;
use crate::model::{Backup, BackupState, BackupSummary, Cluster, ClusterState};
use crate::site::error::Result;

/// Returns `false` while deletions are held back.
pub(super) fn sweep(installation: &Installation) -> Result<bool> {
    let Some(now) = installation.deletion_time()? else { return Ok(false) };
    installation.site.run(expire(installation, now))?;
    purge(installation)
}

async fn expire(installation: &Installation, now: i64) -> casemate_database::Result<()> {
    let (database, mirrors) = (&installation.site.database, &installation.mirrors);
    let (clusters, deployments) =
        (mirrors.clusters.read().await?, mirrors.deployments.read().await?);
    let backups = mirrors.backups.read().await?;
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
        let state = database.update_for(&backup.account, &backup.id, age).await?.map(|it| it.state);
        if state != Some(backup.state) && state == Some(BackupState::PendingDeletion) {
            backup.event("ExpireBackup").record();
        }
    }
    for cluster in clusters.records().filter(|cluster| cluster.state == ClusterState::Deleted) {
        if cluster.deleted.is_some_and(|deleted| now - deleted > GRACE_MS) {
            database.delete::<Cluster>(&cluster.id).await?;
        }
    }
    Ok(())
}

/// Removes deleted backups, and destroys the content that nothing needs any more.
fn purge(installation: &Installation) -> Result<bool> {
    let Installation { site, mirrors, .. } = installation;
    if site.run(mirrors.backups.read())?.records().all(|it| it.state != BackupState::Deleted) {
        return Ok(true);
    }
    // References move between these tables, so they are read while nobody writes. Content that has
    // none then can get one only from a merge, which suspends deletions first.
    let (backups, uses) = site.run(async {
        let mut lock = site.database.begin().await?;
        let (clusters, deployments) =
            (mirrors.clusters.read().await?, mirrors.deployments.read().await?);
        let (backups, conflicts) = (mirrors.backups.read().await?, lock.all::<Conflict>().await?);
        lock.commit().await?;
        let new = clusters.records().filter(|it| it.state == ClusterState::CreateInProgress);
        let restored = deployments.records().flat_map(|it| &it.backup).map(|it| it.content.clone());
        let undecided = conflicts.iter().filter_map(absent_backup).map(|it| it.content);
        let sources = new.filter_map(|it| it.source_backup.clone()).collect();
        Ok((backups, Uses { sources, contents: restored.chain(undecided).collect() }))
    })?;
    for Removal { backup, destroys_content } in rules::removals(backups.records(), &uses) {
        if installation.deletion_time()?.is_none() {
            return Ok(false);
        }
        site.run(async {
            let mut transaction = site.database.begin_for(&backup.account).await?;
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
