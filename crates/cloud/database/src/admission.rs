//! Admission control: throttles a tenant's write before it costs anything, if the database could
//! not commit it soon.
//!
//! Accounts take turns at the write lock. If an account has n calls in progress, including a new
//! one, the new call therefore waits for at most n calls of each other account. The call is
//! admitted if those calls would take less than [`WAIT`] at the recent pace. Busy accounts are
//! therefore throttled before quiet ones.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use casemate_aws_wire::AccountId;

use crate::{Database, Error, Result, lock};

const WAIT: Duration = Duration::from_secs(1);
/// A call with fewer calls than this ahead of it is admitted at any pace, because a short stall is
/// no overload.
const AHEAD_MIN: u32 = 64;
/// A call with this many calls ahead of it is refused at any pace, because the pace may have been
/// measured on cheaper writes.
const AHEAD_MAX: u32 = 512;
const CALLS_PER_ACCOUNT: u32 = 256;
/// The pace is a moving average over about this many transactions.
const SMOOTHING: u32 = 32;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Counts the tenants' calls that write and have not been answered yet.
pub(crate) struct Backlog {
    by_account: HashMap<AccountId, u32>,
    total: u32,
    /// The average time per call from the end of one transaction to the end of the next, without
    /// idle time.
    pace: Duration,
    last_turn: Option<Instant>,
    last_warning: Option<Instant>,
}

impl Backlog {
    pub(crate) fn new() -> Self {
        let (by_account, total, last_turn, last_warning) = Default::default();
        Self { by_account, total, pace: WAIT / AHEAD_MIN, last_turn, last_warning }
    }

    /// Decides whether a new call of `account` is admitted, and counts it if so.
    fn enter(&mut self, account: &AccountId) -> bool {
        let own = self.by_account.get(account).copied().unwrap_or(0);
        let others = u32::try_from(self.by_account.len()).unwrap_or(u32::MAX) - own.min(1);
        let ahead = others.saturating_mul(own + 1).min(self.total);
        let is_soon = ahead < AHEAD_MAX && self.pace * ahead < WAIT;
        let is_admitted = own < CALLS_PER_ACCOUNT && (ahead < AHEAD_MIN || is_soon);

        if is_admitted {
            self.by_account.insert(account.clone(), own + 1);
            self.total += 1;
        }
        is_admitted
    }

    fn leave(&mut self, account: &AccountId) {
        self.total -= 1;
        match self.by_account.get_mut(account) {
            Some(calls) if *calls > 1 => *calls -= 1,
            _ => drop(self.by_account.remove(account)),
        }
    }

    /// Updates the pace with a transaction that served `calls` calls, and held its lane (see
    /// `locks`) from `start` to `end`.
    pub(crate) fn note_turn(&mut self, start: Instant, end: Instant, calls: u32) {
        let start = self.last_turn.map_or(start, |last| last.max(start));
        let pace = (end - start).min(WAIT) / calls.max(1);
        self.pace = (self.pace * (SMOOTHING - 1) + pace) / SMOOTHING;
        self.last_turn = Some(end);
    }

    /// Whether the queue advances, as opposed to waiting for a database that hangs.
    pub(crate) fn is_moving(&self) -> bool {
        self.last_turn.is_some_and(|at| at.elapsed() < WAIT)
    }

    /// Returns the error for a refused call, and logs a warning at most once a minute.
    pub(crate) fn refuse(&mut self) -> Error {
        if self.last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(
                calls = self.total,
                accounts = self.by_account.len(),
                "tenants write faster than the database commits; throttling the excess"
            );
        }
        Error::Overloaded
    }
}

/// Counts a call as in progress until it is dropped.
pub struct Admission<'a> {
    backlog: &'a Mutex<Backlog>,
    account: &'a AccountId,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        lock(self.backlog).leave(self.account);
    }
}

impl Database {
    /// Admits a call of `account` that is going to write, or fails with [`Error::Overloaded`].
    pub fn admit_write<'a>(&'a self, account: &'a AccountId) -> Result<Admission<'a>> {
        let backlog = &*self.shared.queues.backlog;
        let mut locked = lock(backlog);
        if locked.enter(account) {
            Ok(Admission { backlog, account })
        } else {
            Err(locked.refuse())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backlog that has measured its pace on transactions of `millis` each, with `lanes` of them
    /// running at once.
    fn backlog(lanes: u32, millis: u64) -> Backlog {
        let (mut backlog, mut start) = (Backlog::new(), Instant::now());
        let duration = Duration::from_millis(millis);
        for _ in 0..1_000 {
            backlog.note_turn(start, start + duration, 1);
            start += duration / lanes;
        }
        backlog
    }

    fn admitted(backlog: &mut Backlog, accounts: usize) -> usize {
        (0..1_000)
            .filter(|call| backlog.enter(&AccountId::new(&(call % accounts).to_string())))
            .count()
    }

    #[test]
    fn a_thousand_writers_queue_for_one_second_of_work() {
        let queue = |(lanes, millis)| admitted(&mut backlog(lanes, millis), 1_000);
        assert_eq!([(1, 5), (4, 10), (1, 500), (1, 0)].map(queue), [200, 400, 64, 512]);
    }

    #[test]
    fn busy_accounts_are_refused_before_a_quiet_one() {
        for accounts in [1, 2, 50] {
            let mut backlog = backlog(1, 10);
            assert!(admitted(&mut backlog, accounts) <= 256);
            assert!(
                !backlog.enter(&AccountId::new("0")) && backlog.enter(&AccountId::new("quiet")),
                "{accounts}"
            );
        }
    }

    #[test]
    fn an_answered_call_makes_room_and_is_forgotten() {
        let mut backlog = backlog(1, 10);
        let count = admitted(&mut backlog, 1_000);
        (0..count).for_each(|account| backlog.leave(&AccountId::new(&account.to_string())));
        assert!(backlog.by_account.is_empty());
        assert_eq!(admitted(&mut backlog, 1_000), count);
    }
}
