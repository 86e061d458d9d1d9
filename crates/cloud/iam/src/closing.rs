//! Suspending, closing, resuming, emptying and deleting an account.

use casemate_aws_wire::{AccountId, Error, Result, Timestamp, UnixMillis};
use casemate_database::Transaction;
use serde_json::json;

use crate::accounts::existing;
use crate::federation::Provider;
use crate::instance_profiles::InstanceProfile;
use crate::records::{Account, AccountState, Entity};
use crate::uses::LastUse;
use crate::{Activity, Credentials, Iam, quotas};

/// Sets the account's state. Leaving the active state counts as a suspension, which ends the
/// account's sessions. Returning to it records the time.
fn enter(account: &mut Account, state: AccountState, now: UnixMillis) {
    match (account.is_active(), state == AccountState::Active) {
        (true, false) => account.suspensions = account.suspensions.saturating_add(1),
        (false, true) => account.resumed = Some(now),
        _ => {}
    }
    account.state = state;
}

async fn delete_identities(transaction: &mut Transaction, account: &AccountId) -> Result<()> {
    transaction.delete_scope::<Entity>(account).await?;
    transaction.delete_scope::<Provider>(account).await?;
    transaction.delete_scope::<InstanceProfile>(account).await?;
    Ok(transaction.delete_scope::<LastUse>(account).await?)
}

impl Iam {
    /// Deletes the account's credentials and identities, and gives its root user the new
    /// `credentials`. The account keeps its quotas.
    pub async fn reset_account(&self, id: &AccountId, credentials: &Credentials) -> Result<()> {
        existing(id, self.database.get(id).await?)?;
        let key = self.access_key(id, id, credentials).await?;
        let mut transaction = self.delete_credentials(id).await?;
        delete_identities(&mut transaction, id).await?;
        self.commit_root_key(transaction, &key, "ResetAccount").await
    }

    /// Refuses the account's calls from now on, and ends its sessions. If the account is closed,
    /// this also cancels its scheduled deletion.
    pub async fn suspend_account(&self, id: &AccountId) -> Result<Account> {
        self.change_state(id, AccountState::Suspended, Activity::operator("SuspendAccount")).await
    }

    /// Like [`Self::suspend_account`], and schedules the deletion of its resources.
    pub async fn close_account(&self, id: &AccountId, delete_at: Timestamp) -> Result<Account> {
        let details = json!({ "deletionDate": delete_at.iso8601() });
        let event = Activity::operator("CloseAccount").details(details);
        self.change_state(id, AccountState::Closed { delete_at: delete_at.0 }, event).await
    }

    /// Undoes a suspension, or a closure whose deletion has not begun.
    pub async fn resume_account(&self, id: &AccountId) -> Result<Account> {
        self.change_state(id, AccountState::Active, Activity::operator("ResumeAccount")).await
    }

    async fn change_state(
        &self,
        id: &AccountId,
        state: AccountState,
        event: Activity,
    ) -> Result<Account> {
        // Lock the whole database. This account's callers can be writing under the locks of other
        // accounts, and those writes must finish first.
        let mut transaction = self.database.begin().await?;
        let mut account = existing(id, transaction.get(id).await?)?;
        enter(&mut account, state, UnixMillis::now());
        transaction.put(&account).await?;
        event.account(id).commit(transaction).await?;
        Ok(account)
    }

    /// Lists the accounts whose deletion has begun, and the closed accounts whose waiting period is
    /// over by this process's clock.
    pub async fn accounts_to_delete(&self) -> Result<Vec<AccountId>> {
        Ok(self.suspensions.get("").await?.due(UnixMillis::now()))
    }

    /// Starts deleting a closed account if its waiting period is over at the trusted time `now`.
    ///
    /// Returns whether the account's resources are to be deleted. Once this has returned true, the
    /// account cannot be resumed.
    pub async fn begin_account_deletion(&self, id: &AccountId, now: UnixMillis) -> Result<bool> {
        let mut transaction = self.database.begin_for(id).await?;
        let Some(mut account) = transaction.get::<Account>(id).await? else { return Ok(false) };
        if matches!(account.state, AccountState::Closed { delete_at } if delete_at <= now) {
            account.state = AccountState::Deleting;
            transaction.put(&account).await?;
            let event = Activity::service("casemate", "BeginAccountDeletion").account(id);
            event.commit(transaction).await?;
        }
        Ok(account.state == AccountState::Deleting)
    }

    /// Deletes the account's IAM records, after the other services have deleted theirs.
    pub async fn finish_account_deletion(&self, id: &AccountId) -> Result<()> {
        let mut transaction = self.delete_credentials(id).await?;
        let account = transaction.get::<Account>(id).await?;
        let account = account.ok_or_else(|| Error::internal("a closed account has no record"))?;
        // Another front end may have finished first.
        if account.state != AccountState::Deleting {
            return Ok(());
        }

        delete_identities(&mut transaction, id).await?;
        quotas::delete_all(&mut transaction, id).await?;
        transaction.delete::<crate::stored_bytes::StoredBytes>(id).await?;

        transaction.put(&Account { state: AccountState::Deleted, ..account }).await?;
        Ok(Activity::service("casemate", "DeleteAccount").account(id).commit(transaction).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::DAY;

    #[test]
    fn deletions_wait_from_a_suspension_until_a_week_after_it() {
        let mut account = Account::new(&AccountId::new("a"), "");
        enter(&mut account, AccountState::Active, UnixMillis::EPOCH);
        assert!(!account.holds_deletions(UnixMillis::EPOCH));
        for state in
            [AccountState::Suspended, AccountState::Closed { delete_at: UnixMillis::EPOCH }]
        {
            enter(&mut account, state, UnixMillis::EPOCH);
            assert!(account.holds_deletions(UnixMillis::EPOCH + 100 * DAY));
        }
        enter(&mut account, AccountState::Active, UnixMillis::EPOCH + 100 * DAY);
        assert_eq!(
            [106, 107].map(|day| account.holds_deletions(UnixMillis::EPOCH + day * DAY)),
            [true, false]
        );
        assert_eq!(account.suspensions, 1);
    }
}
