//! Tracks which accounts are suspended or closed, and which sessions a suspension has ended.
//!
//! Each account counts its suspensions. A session stores the count of every account in its role
//! chain at the time that the session began, and is valid only while those counts are unchanged. So
//! a suspension ends sessions for good, without relying on a clock or deleting any record.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Error, Result, UnixMillis};
use casemate_database::View;

use crate::Session;
use crate::authentication::unrecognized;
use crate::records::{Account, AccountState};

/// The suspension count and the current state of every account that has ever been suspended or
/// closed.
#[derive(Clone, Default)]
pub(crate) struct Suspensions(Arc<BTreeMap<AccountId, (u32, AccountState)>>);

impl View for Suspensions {
    type Record = Account;

    fn insert(&mut self, account: Account) {
        if account.suspensions > 0 || !account.is_active() {
            Arc::make_mut(&mut self.0).insert(account.id, (account.suspensions, account.state));
        }
    }

    fn remove(&mut self, id: &str) {
        if self.0.contains_key(id) {
            Arc::make_mut(&mut self.0).remove(id);
        }
    }
}

impl Suspensions {
    pub(crate) fn of(accounts: Vec<Account>) -> Self {
        let mut suspensions = Self::default();
        accounts.into_iter().for_each(|account| suspensions.insert(account));
        suspensions
    }

    /// Whether `other` is an unchanged copy of this view. This compares pointers, not contents.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The accounts whose deletion has begun, or is due at the time `now`.
    pub(crate) fn due(&self, now: UnixMillis) -> Vec<AccountId> {
        let is_due = |state: AccountState| match state {
            AccountState::Closed { delete_at } => delete_at <= now,
            other => other == AccountState::Deleting,
        };
        self.0.iter().filter(|(_, (_, state))| is_due(*state)).map(|(id, _)| id.clone()).collect()
    }

    /// Returns a fallback view for use while the records of the `changed` accounts cannot be read.
    /// It treats those accounts as suspended.
    ///
    /// Returns `None` if the caller's `account`, or an account in the role chain of `session`, is
    /// among them.
    pub(crate) fn assuming_suspended<'a>(
        &self,
        changed: impl Iterator<Item = &'a str>,
        account: &AccountId,
        session: Option<&Session>,
    ) -> Option<Self> {
        let mut view = self.clone();
        for id in changed.map(AccountId::new) {
            if id == account || session.is_some_and(|it| it.suspensions.contains_key(&id)) {
                return None;
            }
            Arc::make_mut(&mut view.0).entry(id).or_default().1 = AccountState::Suspended;
        }
        Some(view)
    }

    pub(crate) fn count(&self, account: &AccountId) -> u32 {
        self.0.get(account).map_or(0, |(count, _)| *count)
    }

    pub(crate) fn is_inactive(&self, account: &AccountId) -> bool {
        self.0.get(account).is_some_and(|(_, state)| *state != AccountState::Active)
    }

    /// Fails if the account is not active, or if a suspension has ended the session.
    pub(crate) fn admit(&self, account: &AccountId, session: Option<&Session>) -> Result<()> {
        if let Some((_, state)) = self.0.get(account).filter(|_| self.is_inactive(account)) {
            let state = if *state == AccountState::Suspended { "suspended" } else { "closed" };
            let message = format!("The account {account} is {state}. Contact the operator.");
            return Err(Error { message, ..unrecognized() });
        }

        let Some(Session { suspensions, .. }) = session else { return Ok(()) };
        // Sessions issued by release 0.4.0 store no counts. A missing count is taken as zero.
        let holds = |id: &AccountId| suspensions.get(id).copied().unwrap_or(0) == self.count(id);
        let valid = holds(account) && suspensions.keys().all(holds);
        valid.then_some(()).ok_or_else(unrecognized)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_invalidates_the_cached_callers_and_a_new_account_does_not() {
        let before = Suspensions::default();
        let mut after = before.clone();
        after.remove("a");
        after.insert(Account::new(&AccountId::new("a"), ""));
        assert!(after.is_same(&before));
        after.insert(Account {
            state: AccountState::Suspended,
            ..Account::new(&AccountId::new("b"), "")
        });
        assert!(!after.is_same(&before));
    }

    #[test]
    fn an_account_that_cannot_be_read_stops_only_what_depends_on_it() {
        let fallback = |account, session| {
            Suspensions::default().assuming_suspended(
                ["a"].into_iter(),
                &AccountId::new(account),
                session,
            )
        };
        let chained =
            Session { suspensions: [(AccountId::new("a"), 0)].into(), ..Session::default() };
        assert!(fallback("a", None).is_none() && fallback("b", Some(&chained)).is_none());
        let view = fallback("b", None).unwrap();
        assert!(
            view.admit(&AccountId::new("b"), None).is_ok()
                && view.is_inactive(&AccountId::new("a"))
        );
    }

    #[test]
    fn a_session_ends_for_good_when_any_account_of_its_chain_is_suspended() {
        let suspensions = |state| {
            Suspensions::of(vec![Account {
                state,
                suspensions: 1,
                ..Account::new(&AccountId::new("a"), "")
            }])
        };
        let session = |counts: &[(&str, u32)]| Session {
            suspensions: counts.iter().map(|(id, count)| (AccountId::new(id), *count)).collect(),
            ..Session::default()
        };
        let suspended = suspensions(AccountState::Suspended);
        assert!(
            suspended
                .admit(&AccountId::new("a"), None)
                .unwrap_err()
                .message
                .contains("is suspended")
        );
        assert!(suspended.admit(&AccountId::new("b"), Some(&session(&[("b", 0)]))).is_ok());
        assert!(
            suspended.admit(&AccountId::new("b"), Some(&session(&[("a", 0), ("b", 0)]))).is_err()
        );

        let resumed = suspensions(AccountState::Active);
        assert!(resumed.admit(&AccountId::new("a"), None).is_ok());
        assert!(resumed.admit(&AccountId::new("a"), Some(&session(&[]))).is_err());
        assert!(
            resumed.admit(&AccountId::new("b"), Some(&session(&[("a", 0), ("b", 0)]))).is_err()
        );
        assert!(resumed.admit(&AccountId::new("b"), Some(&session(&[("a", 1), ("b", 0)]))).is_ok());
    }
}
