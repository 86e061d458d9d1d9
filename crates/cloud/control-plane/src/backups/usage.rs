//! Counts each account's clusters, HSMs and backups.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::AccountId;

use super::Backups;
use crate::context::error::Result;
use crate::model::{BackupState, ClusterState};

/// An account's resources in all regions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holdings {
    /// Clusters that are not deleted.
    pub clusters: u64,
    /// The HSMs of those clusters, not counting witnesses.
    pub hsms: u64,
    /// Backups that are not deleted, including copies from other regions.
    pub backups: u64,
    /// The size of those backups. Content that several backups share is counted once.
    pub backup_bytes: u64,
}

impl Backups {
    /// Returns the holdings of each account that has a cluster or a backup.
    pub fn holdings(&self) -> Result<BTreeMap<AccountId, Holdings>> {
        let context = &self.context;
        let mut accounts = BTreeMap::<AccountId, Holdings>::new();

        let clusters = context.run(self.clusters.cluster_table.read())?;
        for cluster in clusters.records().filter(|it| it.state != ClusterState::Deleted) {
            let holdings = accounts.entry(cluster.account.clone()).or_default();
            holdings.clusters += 1;
            holdings.hsms += cluster.hsms.len() as u64;
        }

        let backups = context.run(self.table.read())?;
        let sizes = context.run(context.database.blob_sizes())?;
        let mut counted = BTreeSet::new();
        for backup in backups.records().filter(|it| it.state != BackupState::Deleted) {
            let holdings = accounts.entry(backup.account.clone()).or_default();
            holdings.backups += 1;
            if counted.insert(&backup.content) {
                holdings.backup_bytes += sizes.get(&backup.content).unwrap_or(&0);
            }
        }
        Ok(accounts)
    }
}
