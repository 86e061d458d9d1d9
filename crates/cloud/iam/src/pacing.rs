//! Keeps one account's expensive calls from taking the processors that other accounts need.
//!
//! Rate limits count calls, but calls differ a thousandfold in cost. The CPU time of a call beyond
//! a small allowance is charged to its account. Once the account has used its share, calls of the
//! operations that were expensive wait their turn. Its other operations never wait. When the queue is
//! too long, only principals that are already in it are throttled, so none can keep another out.

use std::cell::Cell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Error, Result};
use nix::time::ClockId;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::Caller;
use crate::limits::{CPU_ALLOWANCE_MICROS, CPU_BURST_MILLIS};

/// Unoptimized code is about this much slower.
const SLOWDOWN: u64 = if cfg!(debug_assertions) { 20 } else { 1 };
const ALLOWANCE: Duration = Duration::from_micros(CPU_ALLOWANCE_MICROS * SLOWDOWN);
const BURST: Duration = Duration::from_millis(CPU_BURST_MILLIS * SLOWDOWN);
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// With this much debt, an account is throttled for all its principals.
const DEBT_MAX: Duration = Duration::from_secs(120);
/// A call this expensive leaves its worker thread, whose other tasks would stall behind it.
const BLOCKING: Duration = Duration::from_millis(1);
const NEGLIGIBLE: Duration = Duration::from_micros(20);
const OPERATIONS_TRACKED: usize = 256;
/// Reading a thread's CPU clock is a system call, so it is read at most this often.
const SAMPLE_INTERVAL: Duration = Duration::from_micros(200);

struct Account {
    /// When its share will have covered all that it was charged.
    paid_at: Instant,
    /// The recent excess of each expensive operation.
    estimates: HashMap<String, Duration>,
    /// By principal, when its last waiting call starts.
    turns: HashMap<String, Instant>,
}

pub(crate) struct Pacer {
    /// In processors.
    share: f64,
    accounts: Mutex<HashMap<AccountId, Account>>,
}

impl Pacer {
    /// `percent` is an account's share of all processors. Zero means no limit.
    pub(crate) fn new(percent: u8) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let processors = f64::from(u32::try_from(processors).unwrap_or(u32::MAX));
        Self { share: processors * f64::from(percent) / 100.0, accounts: Mutex::default() }
    }

    fn accounts(&self) -> MutexGuard<'_, HashMap<AccountId, Account>> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Charges the call's estimated excess in advance, and returns it with the time to wait.
    fn admit(
        &self,
        caller: &Caller,
        operation: &str,
        now: Instant,
    ) -> Result<(Duration, Duration)> {
        let mut accounts = self.accounts();
        let found = accounts
            .get_mut(&caller.account)
            .and_then(|it| Some((*it.estimates.get(operation)?, it)));
        let Some((estimate, account)) = found else { return Ok(Default::default()) };
        let wait = account.paid_at.saturating_duration_since(now + BURST.div_f64(self.share));
        let is_waiting = || account.turns.get(caller.rate_key()).is_some_and(|turn| *turn > now);
        if wait > DEBT_MAX || (wait > LONGEST_WAIT && is_waiting()) {
            return Err(Error::throttled());
        }
        let wait = wait.min(LONGEST_WAIT);
        if !wait.is_zero() {
            if account.turns.len() == account.turns.capacity() {
                account.turns.retain(|_, turn| *turn > now);
            }
            account.turns.insert(caller.rate_key().into(), now + wait);
        }
        account.paid_at = account.paid_at.max(now) + estimate.div_f64(self.share);
        Ok((estimate, wait))
    }

    fn settle(&self, bill: &Bill<'_>, now: Instant) {
        let excess = bill.used.saturating_sub(ALLOWANCE);
        if excess.is_zero() && bill.advance.is_zero() {
            return;
        }
        let mut accounts = self.accounts();
        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, account| account.paid_at > now);
        }
        let new = || Account { paid_at: now, estimates: HashMap::new(), turns: HashMap::new() };
        let account = accounts.entry(bill.account.clone()).or_insert_with(new);
        let charged = account.paid_at.max(now) + excess.div_f64(self.share);
        account.paid_at = charged.checked_sub(bill.advance.div_f64(self.share)).unwrap_or(now);
        let earlier = account.estimates.remove(bill.operation).unwrap_or_default();
        // It rises in steps, so that one slow call does not make all concurrent ones wait.
        let estimate = excess.min(earlier * 8 + BLOCKING).max(earlier * 7 / 8);
        if estimate > NEGLIGIBLE && account.estimates.len() < OPERATIONS_TRACKED {
            account.estimates.insert(bill.operation.into(), estimate);
        }
    }

    /// Runs `call` when it is the account's turn, and charges for it even if it is cancelled.
    pub(crate) async fn run<T>(
        &self,
        caller: &Caller,
        operation: &str,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.share == 0.0 {
            return call.await;
        }
        let (advance, wait) = self.admit(caller, operation, Instant::now())?;
        let account = &caller.account;
        let mut bill = Bill { pacer: self, account, operation, advance, used: Duration::ZERO };
        if !wait.is_zero() {
            Box::pin(tokio::time::sleep(wait)).await;
        }
        let blocking =
            advance >= BLOCKING && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let mut call = pin!(call);
        poll_fn(|context| {
            let mut poll = || measure(&mut bill.used, || call.as_mut().poll(context));
            if blocking { tokio::task::block_in_place(poll) } else { poll() }
        })
        .await
    }
}

struct Bill<'a> {
    pacer: &'a Pacer,
    account: &'a AccountId,
    operation: &'a str,
    advance: Duration,
    used: Duration,
}

impl Drop for Bill<'_> {
    fn drop(&mut self) {
        self.pacer.settle(self, Instant::now());
    }
}

fn thread_cpu() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

/// Adds the CPU time of `work` to `total`. It may be [`SAMPLE_INTERVAL`] too low, and is never too
/// high: time during which the thread was preempted does not count.
fn measure<T>(total: &mut Duration, work: impl FnOnce() -> T) -> T {
    thread_local!(static SAMPLE: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) });
    let start = Instant::now();
    let recent = SAMPLE.get().filter(|(at, _)| start - *at < SAMPLE_INTERVAL);
    let (sampled_at, cpu) = recent.unwrap_or_else(|| (start, thread_cpu()));
    SAMPLE.set(Some((sampled_at, cpu)));
    let result = work();
    let elapsed = start.elapsed();
    *total += if elapsed < SAMPLE_INTERVAL / 4 {
        elapsed
    } else {
        thread_cpu().saturating_sub(cpu + (start - sampled_at))
    };
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long the call had to wait.
    fn call(
        pacer: &Pacer,
        account: &AccountId,
        operation: &str,
        used: Duration,
        now: Instant,
    ) -> Result<Duration> {
        let (advance, wait) = pacer.admit(&Caller::root(account), operation, now)?;
        pacer.settle(
            &std::mem::ManuallyDrop::new(Bill { pacer, account, operation, advance, used }),
            now,
        );
        Ok(wait)
    }

    #[test]
    fn only_the_expensive_operations_of_an_account_over_its_share_wait() {
        let (pacer, now) = (Pacer { share: 0.5, accounts: Mutex::default() }, Instant::now());
        let second = Duration::from_secs(1);
        assert!(
            call(&pacer, &AccountId::new("a"), "List", ALLOWANCE + BURST + second, now)
                .unwrap()
                .is_zero()
        );
        for (account, operation) in [("a", "Encrypt"), ("b", "List")] {
            assert!((0..1000).all(|_| {
                call(&pacer, &AccountId::new(account), operation, ALLOWANCE, now).unwrap().is_zero()
            }));
        }
        let waits =
            [(); 3].map(|()| call(&pacer, &AccountId::new("a"), "List", ALLOWANCE + second, now));
        assert_eq!(waits, [Ok(2 * second), Ok(4 * second), Err(Error::throttled())]);
        assert!(
            call(&pacer, &AccountId::new("a"), "List", ALLOWANCE, now + 6 * second)
                .unwrap()
                .is_zero()
        );
    }

    #[test]
    fn a_principal_that_fills_the_queue_does_not_keep_another_out() {
        let (pacer, now) = (Pacer { share: 0.5, accounts: Mutex::default() }, Instant::now());
        while call(&pacer, &AccountId::new("a"), "Update", ALLOWANCE + Duration::from_secs(1), now)
            .is_ok()
        {}
        let other = Caller { user_id: "other".into(), ..Caller::root(&AccountId::new("a")) };
        assert_eq!(pacer.admit(&other, "Update", now).unwrap().1, LONGEST_WAIT);
        assert_eq!(pacer.admit(&other, "Update", now), Err(Error::throttled()));
    }

    #[test]
    fn one_slow_call_does_not_delay_a_cheap_operation() {
        let (pacer, now) = (Pacer { share: 0.5, accounts: Mutex::default() }, Instant::now());
        call(&pacer, &AccountId::new("a"), "Encrypt", BURST / 2, now).unwrap();
        assert!((0..200).all(|_| {
            pacer.admit(&Caller::root(&AccountId::new("a")), "Encrypt", now).unwrap().1.is_zero()
        }));
    }

    #[test]
    fn computing_is_charged_and_sleeping_is_not() {
        let (mut computed, mut slept, span) =
            (Duration::ZERO, Duration::ZERO, Duration::from_millis(20));
        measure(&mut slept, || std::thread::sleep(span));
        let start = thread_cpu();
        measure(&mut computed, || while thread_cpu() < start + span {});
        assert!(slept < span / 2 && computed > span / 2, "{slept:?} {computed:?}");
    }
}
