//! Asks the reconciler to delete the clusters and backups of a closed account.

use casemate_aws_wire::{AccountId, Result, UnixMillis};
use casemate_database::Database;

use crate::model::{Backup, BackupState, Cluster, ClusterState, HsmState};

/// Takes the next step in deleting a cluster, as its owner would: first the HSMs are deleted, and
/// then the cluster.
fn advance_deletion(cluster: &mut Cluster, now: UnixMillis) {
    if cluster.deleted.is_some() || cluster.state == ClusterState::InitializeInProgress {
        return;
    }
    cluster.hsms.iter_mut().for_each(|hsm| hsm.state = HsmState::DeleteInProgress);
    if cluster.hsms.is_empty() {
        (cluster.state, cluster.deleted) = (ClusterState::DeleteInProgress, Some(now));
        cluster.state_message.clear();
    }
}

/// Takes the next step in deleting an account's clusters and backups, and returns whether the work
/// is complete. The caller must have checked that the account's waiting period is over.
///
/// # Errors
///
/// If the database fails.
pub async fn delete_account(
    database: &Database,
    account: &AccountId,
    now: UnixMillis,
) -> Result<bool> {
    let mut clusters = database.mentioning::<Cluster>(account, "").await?;
    clusters.retain(|it| it.account == account && it.state != ClusterState::Deleted);
    for cluster in &clusters {
        database.update_for(account, &cluster.id, |it| advance_deletion(it, now)).await?;
    }

    // Deleting an HSM takes a backup, so the backups come last.
    if !clusters.is_empty() {
        return Ok(false);
    }

    let backups = database.mentioning::<Backup>(account, "").await?;
    for backup in backups.iter().filter(|backup| backup.account == account) {
        let delete = |it: &mut Backup| it.state = BackupState::Deleted;
        database.update_for(account, &backup.id, delete).await?;
    }
    Ok(true)
}
