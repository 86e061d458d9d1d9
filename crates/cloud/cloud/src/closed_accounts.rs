//! Deletes the resources of closed accounts once their waiting period is over. Every step is safe
//! to repeat, so all front ends run this task without a lease.

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Error, Result};
use casemate_control_plane::Deletions;
use casemate_database::Database;
use casemate_events::tasks;
use casemate_iam::Iam;
use casemate_kms::Kms;

const PAUSE: Duration = Duration::from_secs(2);

pub(crate) struct ClosedAccounts {
    pub(crate) database: Database,
    pub(crate) iam: Arc<Iam>,
    pub(crate) kms: Arc<Kms>,
    pub(crate) deletions: Arc<Deletions>,
}

impl ClosedAccounts {
    pub(crate) async fn keep_deleting(self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            // A read error is ignored here, because the monitor reports a failing database.
            for account in self.iam.accounts_to_delete().await.unwrap_or_default() {
                let advanced = self.advance(&account).await;
                tasks::note(&format!("delete the closed account {account}"), &advanced);
            }
        }
    }

    /// Takes the account's deletion as far as is possible now. It does nothing while deletions are
    /// suspended or the clocks disagree.
    async fn advance(&self, account: &AccountId) -> Result<()> {
        let deletions = Arc::clone(&self.deletions);
        let time = tokio::task::spawn_blocking(move || deletions.time()).await;
        let Some(now) = time.map_err(Error::internal)?.map_err(Error::internal)? else {
            return Ok(());
        };

        if !self.iam.begin_account_deletion(account, now).await? {
            return Ok(());
        }

        self.kms.delete_account(account).await?;
        if casemate_control_plane::delete_account(&self.database, account, now).await? {
            self.iam.finish_account_deletion(account).await?;
        }
        Ok(())
    }
}
