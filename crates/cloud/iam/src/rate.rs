//! Token buckets that limit the rate of requests: [`RateLimiter`] for any key, such as a client
//! address, and [`AccountLimiter`] for the principals of an account.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Error, Result};

use crate::{Caller, Quota};

const BURST: Duration = Duration::from_secs(2);

/// Returns the time that it takes to refill one token. A rate of zero means no limit, and gives
/// zero.
fn interval(per_second: u32) -> Duration {
    Duration::from_secs(1).checked_div(per_second).unwrap_or_default()
}

/// A token bucket per key. A bucket holds two seconds of requests.
pub struct RateLimiter {
    interval: Duration,
    /// When each bucket will be full again.
    full_at: Mutex<HashMap<String, Instant>>,
}

impl RateLimiter {
    /// Creates a limiter that admits `per_second` requests for each key. Zero means no limit.
    #[must_use]
    pub fn new(per_second: u32) -> Self {
        Self { interval: interval(per_second), full_at: Mutex::default() }
    }

    /// Takes a token, or fails with the throttling error.
    pub fn admit(&self, key: &str) -> Result<()> {
        self.admit_at(key, Instant::now())
    }

    fn admit_at(&self, key: &str, now: Instant) -> Result<()> {
        let mut buckets = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(full_at) = buckets.get_mut(key) {
            let next = now.max(*full_at) + self.interval;
            if next > now + BURST {
                return Err(Error::throttled());
            }
            *full_at = next;
        } else {
            if buckets.len() == buckets.capacity() {
                buckets.retain(|_, full_at| *full_at > now);
            }
            buckets.insert(key.into(), now + self.interval);
        }
        Ok(())
    }
}

/// A token bucket per account, shared fairly so that one principal cannot starve the others.
///
/// A principal must leave as many tokens in the bucket as it has recently taken. As a result, a
/// principal that is alone gets the whole rate and two seconds of burst, several busy principals
/// get equal parts, and a principal that rarely calls still finds a token.
pub struct AccountLimiter {
    interval: Duration,
    quota: Option<Quota>,
    accounts: Mutex<HashMap<AccountId, SharedBucket>>,
}

/// One account's bucket. Amounts of tokens are measured as the time that it takes to refill them.
struct SharedBucket {
    full_at: Instant,
    /// For each principal, the tokens that it had recently taken as of its last call, and the time
    /// of that call.
    taken: HashMap<String, (Duration, Instant)>,
}

/// Returns how much of a principal's `taken` tokens still counts as recent at `now`. The amount
/// decays linearly to zero over `BURST`.
fn recent((taken, at): (Duration, Instant), now: Instant) -> Duration {
    taken.mul_f64(BURST.saturating_sub(now.saturating_duration_since(at)).div_duration_f64(BURST))
}

impl SharedBucket {
    fn take(&mut self, principal: &str, token: Duration, now: Instant) -> Result<()> {
        // A full bucket shows that no principals are competing, so do not track who takes this
        // token.
        if self.full_at <= now {
            self.full_at = now + token;
            return Ok(());
        }

        let entry = self.taken.get_mut(principal);
        let taken = entry.as_ref().map_or(Duration::ZERO, |it| recent(**it, now)) + token;
        if self.full_at + taken >= now + 2 * BURST {
            return Err(Error::throttled());
        }

        self.full_at += token;
        if let Some(entry) = entry {
            *entry = (taken, now);
            return Ok(());
        }

        if self.taken.len() == self.taken.capacity() {
            self.taken.retain(|_, (_, at)| *at + BURST > now);
        }
        self.taken.insert(principal.into(), (taken, now));
        Ok(())
    }
}

impl AccountLimiter {
    /// Creates a limiter that admits `per_second` requests for each account. Zero means no limit.
    #[must_use]
    pub fn new(per_second: u32) -> Self {
        Self { interval: interval(per_second), quota: None, accounts: Mutex::default() }
    }

    /// Like [`Self::new`], but an account for which the operator has set `quota` gets that rate.
    #[must_use]
    pub fn with_quota(quota: Quota, per_second: u32) -> Self {
        Self { quota: Some(quota), ..Self::new(per_second) }
    }

    /// Takes a token of the caller's account, or fails with the throttling error.
    pub fn admit(&self, caller: &Caller) -> Result<()> {
        let own = self.quota.and_then(|quota| caller.basis.quotas.get(&caller.account, quota));
        let token = own.map_or(self.interval, interval);
        if token.is_zero() {
            return Ok(());
        }
        self.take(&caller.account, caller.rate_key(), token, Instant::now())
    }

    /// Takes a token that [`Self::take`] has just refused, which puts the account into debt. The
    /// debt is capped at a minute.
    pub(crate) fn owe(&self, account: &AccountId, token: Duration, now: Instant) {
        const DEBT_MAX: Duration = Duration::from_secs(60);
        let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(SharedBucket { full_at, .. }) = accounts.get_mut(account) {
            *full_at = (*full_at + token).min(now + DEBT_MAX).max(*full_at);
        }
    }

    pub(crate) fn take(
        &self,
        account: &AccountId,
        principal: &str,
        token: Duration,
        now: Instant,
    ) -> Result<()> {
        let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bucket) = accounts.get_mut(account) {
            return bucket.take(principal, token, now);
        }

        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, bucket| bucket.full_at > now);
        }
        let bucket = SharedBucket { full_at: now + token, taken: HashMap::new() };
        accounts.insert(account.clone(), bucket);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::AccountId;

    use super::{AccountLimiter, Duration, Instant, RateLimiter, Result};

    impl AccountLimiter {
        fn admit_at(&self, account: &AccountId, principal: &str, now: Instant) -> Result<()> {
            self.take(account, principal, self.interval, now)
        }
    }

    #[test]
    fn a_principal_that_is_alone_gets_the_accounts_burst_and_rate() {
        let limiter = AccountLimiter::new(8);
        let start = Instant::now();
        let admitted = |account, now| {
            let account = AccountId::new(account);
            (0..100).filter(|_| limiter.admit_at(&account, "", now).is_ok()).count()
        };
        assert_eq!([admitted("a", start), admitted("b", start)], [16, 16]);
        let later = (1..=1000).map(|step| admitted("a", start + step * Duration::from_millis(10)));
        assert!((79..=81).contains(&later.sum::<usize>()));
    }

    #[test]
    fn floods_neither_starve_a_quiet_principal_nor_exceed_the_accounts_rate() {
        for (rate, floods) in [(2, 1), (50, 1), (50, 10), (1000, 40)] {
            let limiter = AccountLimiter::new(rate);
            let start = Instant::now();
            let mut admitted = vec![0; floods];
            for step in 0..2000 {
                let now = start + step * Duration::from_millis(10);
                for (principal, count) in admitted.iter_mut().enumerate() {
                    *count += u32::from(
                        limiter.admit_at(&AccountId::new("a"), &principal.to_string(), now).is_ok(),
                    );
                }
                if step % 200 == 199 {
                    assert!(
                        limiter.admit_at(&AccountId::new("a"), "quiet", now).is_ok(),
                        "{rate} {floods} {step}"
                    );
                }
            }
            assert!(admitted.iter().sum::<u32>() <= rate * 24, "{rate} {admitted:?}");
            let least = admitted.iter().min().unwrap();
            let most = admitted.iter().max().unwrap();
            assert!(2 * least > *most, "{rate} {admitted:?}");
        }
    }

    #[test]
    fn each_key_gets_its_burst_and_then_its_rate() {
        let limiter = RateLimiter::new(10);
        let start = Instant::now();
        let admitted = |key, now| (0..100).filter(|_| limiter.admit_at(key, now).is_ok()).count();
        assert_eq!([admitted("a", start), admitted("b", start)], [20, 20]);
        assert_eq!(admitted("a", start + Duration::from_secs(1)), 10);
    }
}
