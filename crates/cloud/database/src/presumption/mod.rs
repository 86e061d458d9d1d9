//! A write in one round trip. The write *presumes* that the rows which this process last read or
//! wrote are still current, decides on those, and lets the database check them before the commit:
//!
//! ```text
//! decide on remembered rows ──▶ [BEGIN, locks, guard, writes, journal, COMMIT]
//! ```
//!
//! The *guard* fails the transaction unless every presumed row is unchanged. So a transaction that
//! commits has seen exactly what it would have read under the lock. The remembered rows are only
//! hints, and nothing keeps them current. They are compared whole, because a revision number would
//! miss a merge or an operator's command, and a failover would reuse it.
//!
//! Presumptions are allowed only in an *attempt* ([`Database::attempt`]), and only up to the end of
//! the attempt's first transaction. If the database has not confirmed them, the attempt has written
//! nothing and its result must not be used. The caller then repeats the work outside an attempt.

mod guard;
mod memory;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::AccountId;

pub(crate) use self::guard::{count_guard, row_guards, time_guard};
use self::memory::Memory;
use crate::reads::Fetched;
use crate::{Database, Error, Found, Reads, Record, Result, Transaction, lock};

/// How long an account's calls presume nothing after an attempt had to be repeated. Another front
/// end is probably writing the same rows, so further attempts would fail too.
const PAUSE: Duration = Duration::from_secs(3);
/// Nothing is presumed if the last successful poll began longer ago than this. A commit without an
/// answer evicts its records from the caches, and they cannot be read again during an outage.
const STALENESS_MAX: Duration = Duration::from_secs(1);

tokio::task_local! {
    static ATTEMPT: Attempt;
}

/// What one process knows for its presumptions.
#[derive(Default)]
pub(crate) struct Presumptions {
    pub(crate) memory: Mutex<Memory>,
    paused_until: Mutex<HashMap<AccountId, Instant>>,
}

impl Presumptions {
    fn is_paused(&self, account: &AccountId) -> bool {
        lock(&self.paused_until).get(account).is_some_and(|end| Instant::now() < *end)
    }

    fn pause(&self, account: &AccountId) {
        let now = Instant::now();
        let mut paused = lock(&self.paused_until);
        if paused.len() == paused.capacity() {
            paused.retain(|_, end| now < *end);
        }
        paused.insert(account.clone(), now + PAUSE);
    }
}

/// The result of [`Database::attempt`].
pub enum Attempted<T> {
    /// The result is as valid as if nothing had been presumed.
    Final(T),
    /// The result may be based on outdated rows. Nothing was written, so the work can be repeated.
    Unconfirmed(T),
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// No transaction has begun.
    #[default]
    Open,
    /// The first transaction has begun, and the database has not confirmed the presumptions.
    Unconfirmed,
    /// The presumptions were confirmed, or a commit was sent that may have succeeded.
    Settled,
}

#[derive(Default)]
struct Progress {
    stage: Stage,
    /// The rows that were presumed before the first transaction, which must confirm them.
    premises: Fetched,
    /// Whether the database has failed to start a transaction. A repetition would only wait again.
    has_failed: bool,
}

/// A handle on a running attempt.
#[derive(Clone, Default)]
pub(crate) struct Attempt(Arc<Mutex<Progress>>);

impl Attempt {
    /// The current task's attempt, unless it is settled.
    pub(crate) fn current() -> Option<Self> {
        ATTEMPT.try_with(Self::clone).ok().filter(|it| lock(&it.0).stage != Stage::Settled)
    }

    /// Runs blocking `work` of another thread as a part of this attempt.
    pub(crate) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        ATTEMPT.sync_scope(self, work)
    }

    fn needs_repetition(&self) -> bool {
        let progress = lock(&self.0);
        match progress.stage {
            Stage::Open => !progress.premises.is_empty() && !progress.has_failed,
            Stage::Unconfirmed => true,
            Stage::Settled => false,
        }
    }

    /// Awaits the commit of the transaction that has presumed its rows. The attempt stays
    /// repeatable only if the commit has certainly failed, and also not if this is cancelled.
    pub(crate) async fn settle(self, commit: impl Future<Output = Result<()>>) -> Result<()> {
        lock(&self.0).stage = Stage::Settled;
        let result = commit.await;
        if result.as_ref().is_err_and(Error::rules_out_commit) {
            lock(&self.0).stage = Stage::Unconfirmed;
        }
        result
    }
}

/// Begins a transaction with `start`, which gets the reads and whether it may presume them. In an
/// attempt, the transaction also confirms the rows that were presumed before it.
pub(crate) async fn begin<F: Future<Output = Result<Transaction>>>(
    reads: Reads,
    start: impl FnOnce(Reads, bool) -> F,
) -> Result<Transaction> {
    let Some(attempt) = Attempt::current() else { return start(reads, false).await };
    let premises = {
        let progress = lock(&attempt.0);
        // A later transaction must not commit, because the whole attempt will be repeated.
        if progress.stage == Stage::Unconfirmed {
            return Err(Error::Outdated);
        }
        progress.premises.clone()
    };

    let begun = start(reads.and(premises.names()), true).await;
    let mut transaction = begun.inspect_err(|_| lock(&attempt.0).has_failed = true)?;

    lock(&attempt.0).stage = Stage::Unconfirmed;
    transaction.compare(&premises).await?;
    if transaction.is_presumed() {
        transaction.attempt = Some(attempt);
    } else {
        lock(&attempt.0).stage = Stage::Settled;
    }
    Ok(transaction)
}

impl Database {
    /// Runs `work`, a write for a caller in `account`, and lets it presume rows. Until its first
    /// transaction has committed, `work` must do nothing that cannot be repeated. It must not run
    /// transactions concurrently before that.
    pub async fn attempt<T>(
        &self,
        account: &AccountId,
        work: impl Future<Output = T>,
    ) -> Attempted<T> {
        let presumptions = &self.shared.presumptions;
        let is_doubtful = presumptions.is_paused(account) || self.staleness() > STALENESS_MAX;
        // Inside an attempt that is not settled, `work` belongs to that attempt.
        if is_doubtful || Attempt::current().is_some() {
            return Attempted::Final(work.await);
        }

        let attempt = Attempt::default();
        let result = ATTEMPT.scope(attempt.clone(), work).await;
        if !attempt.needs_repetition() {
            return Attempted::Final(result);
        }
        presumptions.pause(account);
        Attempted::Unconfirmed(result)
    }

    /// Returns the remembered rows for `reads`, if the current attempt may presume all of them.
    fn presume_rows(&self, reads: &Reads) -> Option<Fetched> {
        let attempt = Attempt::current()?;
        let mut progress = lock(&attempt.0);
        if progress.stage != Stage::Open {
            return None;
        }

        // A row that is presumed twice keeps its first version, which is the one to be confirmed.
        let memory = lock(&self.shared.presumptions.memory);
        let premises = &mut progress.premises;
        let rows = reads.presume(|table, id| {
            premises.known(table, id).cloned().or_else(|| memory.recall(table, id))
        })?;
        rows.rows().for_each(|(table, id, row)| premises.note(table, id.into(), row.cloned()));
        Some(rows)
    }

    /// Like [`Self::read_all`] for single records, but an attempt uses the remembered rows if it has
    /// them all. The result must not outlive the attempt, as it would in a cache.
    pub async fn read_or_presume(&self, reads: &Reads) -> Result<Found<'_>> {
        if let Some(rows) = self.presume_rows(reads) {
            return Ok(Found::new(self, rows));
        }

        let found = self.read_all(reads).await?;
        if Attempt::current().is_some() {
            lock(&self.shared.presumptions.memory).note_all(found.fetched.rows());
        }
        Ok(found)
    }

    /// Returns a record that the current attempt can presume to exist, without a round trip. The
    /// record must not outlive the attempt, as it would in a cache.
    pub fn presume<R: Record>(&self, id: &str) -> Result<Option<R>> {
        if Attempt::current().is_none() {
            return Ok(None);
        }
        let Some(rows) = self.presume_rows(&Reads::default().record::<R>(id)) else {
            return Ok(None);
        };
        Ok(self.decode(rows.row(R::TABLE, id))?.pop())
    }
}
