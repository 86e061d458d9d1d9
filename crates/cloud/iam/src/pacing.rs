//! Keeps one account's expensive calls from taking the processors that other accounts need.
//!
//! Rate limits count calls, but calls differ a thousandfold in cost. So the CPU time that a call
//! uses beyond a small allowance, its *excess*, is charged to the caller's account. Once the
//! account has used up its share of the processors, its calls to operations that were recently
//! expensive are delayed. Its calls to other operations are never delayed.
//!
//! When the delay grows too long, further calls are throttled, but only for principals that already
//! have a call waiting. One principal therefore cannot lock out the others in its account.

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

/// A debug build is about this many times slower, so its allowances are scaled up.
const SLOWDOWN: u64 = if cfg!(debug_assertions) { 20 } else { 1 };
const ALLOWANCE: Duration = Duration::from_micros(CPU_ALLOWANCE_MICROS * SLOWDOWN);
const BURST: Duration = Duration::from_millis(CPU_BURST_MILLIS * SLOWDOWN);
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// If an account needs longer than this to pay off its charges, the expensive calls of all its
/// principals are throttled.
const DEBT_MAX: Duration = Duration::from_secs(120);
/// A call with at least this estimated excess runs in `block_in_place`, so that it does not stall
/// the other tasks of its worker thread.
const BLOCKING: Duration = Duration::from_millis(1);
const NEGLIGIBLE: Duration = Duration::from_micros(20);
const OPERATIONS_TRACKED: usize = 256;
/// Reading a thread's CPU clock is a system call, so it is read at most this often.
const SAMPLE_INTERVAL: Duration = Duration::from_micros(200);

struct Account {
    /// The time at which the account's share of the processors will have paid off all its charges.
    paid_at: Instant,
    /// For each expensive operation, the expected excess of a call, estimated from recent calls.
    estimates: HashMap<String, Duration>,
    /// For each principal, the time at which its most recently delayed call starts.
    turns: HashMap<String, Instant>,
}

pub(crate) struct Pacer {
    /// Each account's share of the CPU, as a number of processors.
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

    /// Charges the call's estimated excess in advance. Returns that advance and how long the call
    /// must wait, or fails with the throttling error.
    fn admit(
        &self,
        caller: &Caller,
        operation: &str,
        now: Instant,
    ) -> Result<(Duration, Duration)> {
        let mut accounts = self.accounts();
        let found = accounts
            .get_mut(&caller.account)
            .and_then(|account| Some((*account.estimates.get(operation)?, account)));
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

    /// Replaces the advance with the call's real excess, and updates the operation's estimate.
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
        // The estimate rises in limited steps, so that one slow call does not delay all concurrent
        // calls to the same operation.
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

/// The CPU time that a running call has used. The account is charged when this is dropped.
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

/// Runs `work` and adds its CPU time to `total`. The measurement can be too low by up to
/// [`SAMPLE_INTERVAL`]. Time during which the thread was preempted does not count, except in work
/// so short that its elapsed time is used instead.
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

    /// Simulates a call that takes `used` CPU time, and returns how long it had to wait.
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
        let pacer = Pacer { share: 0.5, accounts: Mutex::default() };
        let now = Instant::now();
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
        let pacer = Pacer { share: 0.5, accounts: Mutex::default() };
        let now = Instant::now();
        while call(&pacer, &AccountId::new("a"), "Update", ALLOWANCE + Duration::from_secs(1), now)
            .is_ok()
        {}
        let other = Caller { user_id: "other".into(), ..Caller::root(&AccountId::new("a")) };
        assert_eq!(pacer.admit(&other, "Update", now).unwrap().1, LONGEST_WAIT);
        assert_eq!(pacer.admit(&other, "Update", now), Err(Error::throttled()));
    }

    #[test]
    fn one_slow_call_does_not_delay_a_cheap_operation() {
        let pacer = Pacer { share: 0.5, accounts: Mutex::default() };
        let now = Instant::now();
        call(&pacer, &AccountId::new("a"), "Encrypt", BURST / 2, now).unwrap();
        assert!((0..200).all(|_| {
            pacer.admit(&Caller::root(&AccountId::new("a")), "Encrypt", now).unwrap().1.is_zero()
        }));
    }

    #[test]
    fn computing_is_charged_and_sleeping_is_not() {
        let mut computed = Duration::ZERO;
        let mut slept = Duration::ZERO;
        let span = Duration::from_millis(20);
        measure(&mut slept, || std::thread::sleep(span));
        let start = thread_cpu();
        measure(&mut computed, || while thread_cpu() < start + span {});
        assert!(slept < span / 2 && computed > span / 2, "{slept:?} {computed:?}");
    }
}
