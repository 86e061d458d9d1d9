//! Asks the reconciler to delete the clusters and backups of a closed account.

use casemate_aws_wire::{AccountId, Result, UnixMillis};
use casemate_database::Database;

use crate::model::{Backup, BackupState, Cluster, ClusterState, HsmState};

/// Takes the step that the cluster's owner would take next: the HSMs first, then the cluster.
fn dismantle(cluster: &mut Cluster, now: UnixMillis) {
    if cluster.deleted.is_some() || cluster.state == ClusterState::InitializeInProgress {
        return;
    }
    cluster.hsms.iter_mut().for_each(|hsm| hsm.state = HsmState::DeleteInProgress);
    if cluster.hsms.is_empty() {
        (cluster.state, cluster.deleted) = (ClusterState::DeleteInProgress, Some(now));
        cluster.state_message.clear();
    }
}

/// Takes one step, and returns whether none is left. The caller has made sure that the account's
/// waiting period is over.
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
        database.update_for(account, &cluster.id, |it| dismantle(it, now)).await?;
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
