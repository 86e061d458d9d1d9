//! Throttles the bytes that an account's calls add to the event log, the database and the backup.
//!
//! The limits on requests already bound ordinary calls, so only what exceeds an allowance counts.
//! A call is charged before its work for its parameters, and at its commit for its records. Records
//! mostly repeat the parameters, so the larger of the two counts. A call that replaces a policy pays
//! both at its commit, when it is known whether it is a revocation.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Error, Protocol, Result};

use crate::limits::{PARAMETER_ALLOWANCE_BYTES, RECORD_ALLOWANCE_BYTES};
use crate::rate::AccountLimiter;
use crate::{Call, Caller, DefaultQuota, Iam, Quota};

const REPORTED: Duration = Duration::from_secs(3600);
/// A revocation is charged but not refused. Parameters beyond this size are padding: the longest
/// honest ones are an inline policy.
const REVOCATION_BYTES_MAX: usize = 16 * 1024;

pub(crate) struct ByteRate {
    /// In KiB per second.
    default: Option<DefaultQuota>,
    buckets: AccountLimiter,
    /// The last account that a default which is not enforced would have throttled.
    excess: Mutex<Option<(AccountId, Instant)>>,
}

impl ByteRate {
    fn take(&self, caller: &Caller, bytes: usize, may_refuse: bool, now: Instant) -> Result<()> {
        let own = caller.basis.quotas.get(&caller.account, Quota::Bytes);
        let own = own.map(|value| DefaultQuota { value, is_enforced: true });
        let Some(DefaultQuota { value, is_enforced }) = own.or(self.default) else { return Ok(()) };
        let token = Duration::from_secs(bytes as u64).checked_div(value).unwrap_or_default() / 1024;
        if self.buckets.take(&caller.account, caller.rate_key(), token, now).is_ok() {
            return Ok(());
        }
        if !is_enforced {
            let excess = Some((caller.account.clone(), now));
            *self.excess.lock().unwrap_or_else(PoisonError::into_inner) = excess;
        } else if may_refuse {
            let message = format!(
                "Rate exceeded: the account's large requests and records are limited to {value} KiB \
                 a second."
            );
            return Err(Error { message, ..Error::throttled() });
        } else {
            self.buckets.owe(&caller.account, token, now);
        }
        Ok(())
    }
}

impl Iam {
    /// Applies [`Quota::Bytes`] to the callers that are authenticated from now on.
    pub fn limit_bytes(&self, default: Option<DefaultQuota>) {
        let (buckets, excess) = (AccountLimiter::new(0), Mutex::default());
        self.byte_rate.get_or_init(|| ByteRate { default, buckets, excess }.into());
    }

    /// An account that has exceeded that quota within the last hour, without being throttled.
    #[must_use]
    pub fn unthrottled_account(&self) -> Option<AccountId> {
        let excess = self.byte_rate.get()?.excess.lock().unwrap_or_else(PoisonError::into_inner);
        excess.as_ref().filter(|(_, at)| at.elapsed() < REPORTED).map(|(it, _)| it.clone())
    }
}

impl Call<'_> {
    fn parameter_bytes(&self) -> usize {
        self.details().parameter_bytes() + self.origin.user_agent.len()
    }

    /// The event of a call that this throttles does not get the parameters.
    pub(crate) fn charge_parameters(&self) -> Result<()> {
        let bytes = self.parameter_bytes();
        // The event of a Query request has each parameter in two spellings.
        let copies =
            if matches!(self.input.protocol, Protocol::Json | Protocol::Cbor) { 1 } else { 2 };
        let is_short = bytes <= copies * REVOCATION_BYTES_MAX;
        if is_short && self.may_replace_policy() {
            return Ok(());
        }

        let is_exempt = || is_short && self.is_revocation();
        self.charge(bytes.saturating_sub(PARAMETER_ALLOWANCE_BYTES), is_exempt)
    }

    /// Charges for the records that the call is about to store, or fails with the throttling error.
    /// [`Self::commit`] does so for its transaction.
    pub fn charge_records(&self, bytes: usize) -> Result<()> {
        self.details().record_bytes = bytes;
        let deferred = if self.may_replace_policy() { self.parameter_bytes() } else { 0 };
        let deferred = deferred.saturating_sub(PARAMETER_ALLOWANCE_BYTES);
        let bytes = bytes.saturating_sub(RECORD_ALLOWANCE_BYTES).max(deferred);
        self.charge(bytes, || self.is_revocation())
    }

    fn charge(&self, bytes: usize, is_exempt: impl FnOnce() -> bool) -> Result<()> {
        let Some(rate) = self.caller.basis.byte_rate.as_ref().filter(|_| bytes > 0) else {
            return Ok(());
        };
        let mut details = self.details();
        let paid = details.charged_bytes;
        if bytes <= paid {
            return Ok(());
        }
        // A call that has emptied the bucket for its parameters could never pay for its records.
        let may_refuse = paid == 0 && !is_exempt();
        details.charged_bytes = bytes;
        let taken = rate.take(self.caller, bytes - paid, may_refuse, Instant::now());
        taken.inspect_err(|_| details.forget_parameters())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(is_enforced: bool) -> ByteRate {
        let default = Some(DefaultQuota { value: 100, is_enforced });
        ByteRate { default, buckets: AccountLimiter::new(0), excess: Mutex::default() }
    }

    /// How many of a hundred calls of 10 KiB are admitted.
    fn admitted(rate: &ByteRate, account: &AccountId, may_refuse: bool, now: Instant) -> usize {
        let caller = Caller::root(account);
        (0..100).filter(|_| rate.take(&caller, 10 << 10, may_refuse, now).is_ok()).count()
    }

    #[test]
    fn an_account_gets_two_seconds_of_bytes_and_owes_for_what_cannot_be_refused() {
        let (rate, now) = (rate(true), Instant::now());
        assert_eq!(["a", "b"].map(|it| admitted(&rate, &AccountId::new(it), true, now)), [20, 20]);
        assert_eq!(admitted(&rate, &AccountId::new("a"), false, now), 100);
        let later =
            |account, seconds| admitted(&rate, account, true, now + Duration::from_secs(seconds));
        assert_eq!(
            [
                later(&AccountId::new("a"), 5),
                later(&AccountId::new("b"), 5),
                later(&AccountId::new("a"), 13)
            ],
            [0, 20, 20]
        );
        assert!(rate.excess.lock().unwrap().is_none());
    }

    #[test]
    fn a_default_that_is_not_enforced_only_names_the_account() {
        let rate = rate(false);
        assert_eq!(admitted(&rate, &AccountId::new("a"), true, Instant::now()), 100);
        assert_eq!(rate.excess.lock().unwrap().as_ref().unwrap().0, "a");
    }
}
