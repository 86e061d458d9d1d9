//! One caller's use of a pooled connection, for some reads or for a transaction.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use tokio::time::timeout;

use super::checkout::Checkout;
use super::occupancy::User;
use super::table_locks::SLOW;
use super::{BULK_DEADLINE, Boxed, Dialect, Engine, Pool, Purpose, Row, Statement, begin_reads};
use crate::error::within;
use crate::{EngineError, Error, Result, note_round_trips};

/// A longer list of statements is split into several round trips, so that each round trip can meet
/// its deadline.
const STATEMENTS_PER_TRIP: usize = 256;

/// One caller's use of a pooled connection, which is borrowed at the first round trip. That round
/// trip is repeated if the borrowed connection turns out to be closed, unless it commits. So it
/// must write only in a transaction. Dropping this value rolls back an open transaction.
pub(crate) struct Connection {
    pool: Arc<Pool>,
    user: User,
    state: State,
    in_transaction: bool,
    has_sent: bool,
    /// Whether statements are sent even if they need a table that is known to be locked.
    waits_for_tables: bool,
    /// Statements whose results are not needed. They are sent at the start of the next round trip.
    deferred: Vec<Statement<'static>>,
    deadline: Duration,
}

enum State {
    Unused,
    Ready(Checkout),
    /// A round trip is in progress, or was cancelled.
    Busy(Checkout),
    /// All further statements fail.
    Closed,
}

/// The stage at which a commit has failed.
pub(crate) enum Uncommitted {
    /// A deferred statement has failed before the `COMMIT`.
    Statement(Error),
    /// The `COMMIT` itself has failed or timed out, so the transaction may have committed.
    Commit(Error),
}

impl Connection {
    pub(super) fn new(pool: Arc<Pool>, user: User) -> Self {
        Self {
            deadline: pool.dialect.deadline,
            pool,
            user,
            state: State::Unused,
            in_transaction: false,
            has_sent: false,
            // The list of locked tables can be out of date, and the poll must not fail because of a
            // lock that has already ended.
            waits_for_tables: user == User::Poll,
            deferred: Vec::new(),
        }
    }

    pub(crate) fn dialect(&self) -> &'static Dialect {
        self.pool.dialect
    }

    /// Whether any statement may have reached the database.
    pub(crate) const fn has_sent(&self) -> bool {
        self.has_sent
    }

    pub(crate) fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Rolls back an open transaction, and makes all further statements fail.
    pub(crate) fn close(&mut self) {
        match self.take_state() {
            State::Ready(checkout) => self.release(checkout, self.in_transaction),
            State::Busy(checkout) => self.in_background(checkout.epoch, async {
                checkout.close_when_answered().await;
            }),
            State::Unused | State::Closed => {}
        }
    }

    /// Makes the connection usable again after a read may have been cancelled. This is safe because
    /// both drivers discard the answer to a cancelled read.
    pub(crate) fn resume(&mut self) {
        self.state = match self.take_state() {
            State::Busy(checkout) => State::Ready(checkout),
            other => other,
        };
    }

    pub(crate) fn fetch<'a>(&'a mut self, statement: Statement<'a>) -> Boxed<'a, Vec<Row>> {
        let answers = self.fetch_all(vec![statement]);
        Box::pin(async move { Ok(answers.await?.pop().unwrap_or_default()) })
    }

    /// Runs the statements in one round trip, and returns the rows of each.
    pub(crate) fn fetch_all<'a>(
        &'a mut self,
        statements: Vec<Statement<'a>>,
    ) -> Boxed<'a, Vec<Vec<Row>>> {
        Box::pin(async move {
            let first = self.deferred.len();
            let mut answers = Vec::new();
            self.send(statements, &mut answers).await?;
            Ok(answers.split_off(first))
        })
    }

    pub(crate) async fn one(&mut self, statement: Statement<'_>) -> Result<Row> {
        Ok(self.fetch(statement).await?.pop().ok_or(EngineError::NoRow)?)
    }

    /// Like [`Self::one`], but with a longer deadline, for a statement that reads a whole table. It
    /// must be called in a transaction.
    pub(crate) async fn one_slow(&mut self, statement: Statement<'_>) -> Result<Row> {
        if self.dialect().engine == Engine::Postgres {
            self.defer(Statement::script("SET LOCAL statement_timeout = '60s'"));
        }
        let usual = std::mem::replace(&mut self.deadline, BULK_DEADLINE);
        let row = self.one(statement).await;
        self.deadline = usual;
        row
    }

    pub(crate) async fn execute(&mut self, statement: Statement<'_>) -> Result<()> {
        self.fetch(statement).await.map(drop)
    }

    /// Queues a statement of the open transaction. The next round trip sends it, and reports its
    /// failure.
    pub(crate) fn defer(&mut self, statement: Statement<'static>) {
        debug_assert!(self.in_transaction);
        self.deferred.push(statement);
    }

    /// The database's clock.
    pub(crate) async fn now(&mut self) -> Result<UnixMillis> {
        let select = Statement::new(format!("SELECT {}", self.dialect().now));
        self.one(select).await?.integer(0).map(UnixMillis)
    }

    /// Starts a transaction. `locks` is SQL that runs in the same round trip, on PostgreSQL only.
    pub(crate) async fn begin(&mut self, purpose: Purpose, locks: &str) -> Result<()> {
        self.defer_begin(purpose, locks);
        self.fetch_all(Vec::new()).await.map(drop)
    }

    /// Like [`Self::begin`], but only queues the start for the next round trip. In a write
    /// transaction, each statement takes its own snapshot, so the reads of that round trip see what
    /// was committed during the wait for the locks.
    pub(crate) fn defer_begin(&mut self, purpose: Purpose, locks: &str) {
        let dialect = self.dialect();
        let begin = match purpose {
            Purpose::Write => dialect.begin_write,
            Purpose::Snapshot => dialect.begin_snapshot,
            Purpose::Bulk => {
                self.deadline = BULK_DEADLINE;
                // A table may be locked by the migration itself.
                self.waits_for_tables = true;
                dialect.begin_bulk
            }
        };

        self.in_transaction = true;
        self.defer(match dialect.engine {
            Engine::Sqlite => Statement::script(begin),
            Engine::Postgres => Statement::script(format!("{begin}; {locks}")),
        });
    }

    /// Sends the deferred statements with the commit.
    pub(crate) async fn commit(&mut self) -> std::result::Result<(), Uncommitted> {
        let deferred = self.deferred.len();
        let mut answers = Vec::new();
        match self.send(vec![Statement::script("COMMIT")], &mut answers).await {
            // A timeout always counts against the commit, because a pooler can hold back the
            // answers to the earlier statements while the commit hangs.
            Err(error) if answers.len() == deferred || matches!(error, Error::Timeout(..)) => {
                return Err(Uncommitted::Commit(error));
            }
            Err(error) => return Err(Uncommitted::Statement(error)),
            Ok(()) => self.in_transaction = false,
        }
        Ok(())
    }

    pub(crate) async fn rollback(&mut self) -> Result<()> {
        self.execute(Statement::script("ROLLBACK")).await?;
        self.in_transaction = false;
        Ok(())
    }

    async fn send(&mut self, own: Vec<Statement<'_>>, answers: &mut Vec<Vec<Row>>) -> Result<()> {
        // This check fails before anything is sent, so a shared transaction stays usable for its
        // other callers.
        for statement in self.deferred.iter().chain(&own).filter(|_| !self.waits_for_tables) {
            self.pool.table_locks.check_statement(statement)?;
        }

        let deferred: Vec<Statement<'_>> = std::mem::take(&mut self.deferred);
        let mut statements = deferred.into_iter().chain(own);
        loop {
            let trip = Vec::from_iter(statements.by_ref().take(STATEMENTS_PER_TRIP));
            if trip.is_empty() {
                return Ok(());
            }

            if self.in_transaction || self.dialect().engine == Engine::Sqlite {
                self.round_trip(&trip, answers).await?;
            } else {
                answers.extend(self.round_trip_of_reads(trip).await?);
            }
        }
    }

    /// Sends statements in a transaction of their own. See [`begin_reads`].
    async fn round_trip_of_reads(&mut self, reads: Vec<Statement<'_>>) -> Result<Vec<Vec<Row>>> {
        let mut trip = vec![Statement::script(begin_reads(self.deadline))];
        trip.extend(reads);
        trip.push(Statement::script("END"));

        let mut answers = Vec::new();
        self.round_trip(&trip, &mut answers).await?;

        answers.pop();
        Ok(answers.split_off(1))
    }

    async fn round_trip(
        &mut self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        while matches!(self.state, State::Unused) {
            let checkout = Box::pin(self.pool.check_out(self.user)).await;
            let checkout = checkout.inspect_err(|_| self.state = State::Closed)?;
            let (was_idle, epoch) = (checkout.was_idle, checkout.epoch);
            if was_idle && checkout.link.is_closed() {
                continue;
            }
            self.state = State::Ready(checkout);

            // The server may have closed the connection while it was idle. But a commit may also
            // have succeeded before the connection was lost, and so is never sent again.
            let may_repeat = was_idle && !statements.iter().any(Statement::is_commit);
            match self.send_once(statements, answers).await {
                Err(error)
                    if may_repeat && (error.is_disconnection() || epoch != self.pool.epoch()) =>
                {
                    answers.clear();
                    self.state = State::Unused;
                }
                result => return result,
            }
        }
        self.send_once(statements, answers).await
    }

    async fn send_once(
        &mut self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        let pool = Arc::clone(&self.pool);
        let deadline = self.deadline;
        self.has_sent = true;
        let checkout = self.start_round_trip()?;
        note_round_trips(1);

        let fetch = async {
            let mut fetch = pin!(checkout.link.fetch(statements, answers));
            if let Ok(result) = timeout(SLOW, &mut fetch).await {
                return result;
            }
            pool.table_locks.suspect();
            fetch.await
        };
        let result = pool.during(checkout.epoch, within(deadline, "a statement", fetch)).await;

        let State::Busy(checkout) = self.take_state() else { return result };
        match &result {
            Ok(()) => self.state = State::Ready(checkout),
            // The connection is intact and is kept, because the server might refuse a new one.
            Err(error) if error.is_server_timeout() => {
                // Timeouts in a transaction are not counted, because a transaction that waits for
                // its locks routinely runs into `lock_timeout` and tries again.
                pool.timeouts.fetch_add((!self.in_transaction).into(), Ordering::Relaxed);
                self.release(checkout, !statements.last().is_some_and(Statement::ends_transaction));
            }
            Err(error) if error.is_failed_guard() => {
                // The transaction may still be open. SQLite runs no statement after a failed one,
                // and none is sent to PostgreSQL once a failure is known.
                self.release(checkout, true);
                return Err(Error::Outdated);
            }
            Err(error) => pool.note_failure(error),
        }
        result
    }

    fn start_round_trip(&mut self) -> Result<&mut Checkout> {
        let is_ready = matches!(self.state, State::Ready(_));
        self.state = match self.take_state() {
            State::Ready(checkout) => State::Busy(checkout),
            other => other,
        };

        match &mut self.state {
            State::Busy(checkout) if is_ready => Ok(checkout),
            _ => Err(Error::Unavailable("an earlier statement of the transaction failed".into())),
        }
    }

    const fn take_state(&mut self) -> State {
        std::mem::replace(&mut self.state, State::Closed)
    }

    /// Returns a connection to the pool.
    fn release(&self, mut checkout: Checkout, needs_rollback: bool) {
        if !needs_rollback {
            return checkout.give_back();
        }

        self.in_background(checkout.epoch, async move {
            if checkout.link.run_script("ROLLBACK").await.is_ok() {
                checkout.give_back();
            }
        });
    }

    /// Spawns `work`, which owns a connection, and cancels it at the deadline or at a reset of the
    /// pool. If it is cancelled, or if there is no runtime, the connection is closed, which also
    /// rolls back its transaction.
    fn in_background(&self, epoch: u64, work: impl Future<Output = ()> + Send + 'static) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (pool, deadline) = (Arc::clone(&self.pool), self.deadline);

        runtime.spawn(async move {
            let work = async { Ok(timeout(deadline, work).await) };
            drop(pool.during(epoch, work).await);
        });
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}
