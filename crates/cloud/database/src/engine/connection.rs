//! The use of one connection of the pool, for some reads or for a transaction.

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use tokio::sync::OwnedSemaphorePermit;

use super::link::Link;
use super::{BULK_DEADLINE, Boxed, Dialect, Engine, Pool, Purpose, Row, Statement};
use crate::error::within;
use crate::{EngineError, Error, Result, note_round_trips};

/// More statements take several round trips, so that each can meet its deadline.
const STATEMENTS_PER_TRIP: usize = 256;

/// A claim on one connection. Its first round trip may be sent twice, so it must only read or start
/// a transaction. Dropping it rolls back an open transaction.
pub(crate) struct Connection {
    pool: Arc<Pool>,
    /// Absent after a failure.
    link: Option<Link>,
    epoch: u64,
    unused: bool,
    /// Whether a round trip is in progress, or was cancelled. The link is then not used again.
    is_busy: bool,
    in_transaction: bool,
    /// Statements whose rows nobody needs. They precede the next round trip's.
    deferred: Vec<Statement<'static>>,
    deadline: Duration,
    permit: Option<OwnedSemaphorePermit>,
}

/// Why a transaction may not have committed.
pub(crate) enum Uncommitted {
    /// A deferred statement has failed.
    Statement(Error),
    Commit(Error),
}

impl Connection {
    pub(super) fn new(pool: Arc<Pool>, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self {
            deadline: pool.dialect.deadline,
            pool,
            link: None,
            epoch: 0,
            unused: true,
            is_busy: false,
            in_transaction: false,
            deferred: Vec::new(),
            permit,
        }
    }

    pub(crate) fn dialect(&self) -> &'static Dialect {
        self.pool.dialect
    }

    pub(crate) fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Makes all further statements fail.
    pub(crate) fn close(&mut self) {
        (self.link, self.unused) = (None, false);
    }

    /// Continues a transaction in which a read may have been cancelled. Both drivers discard its
    /// answer.
    pub(crate) const fn resume(&mut self) {
        self.is_busy = false;
    }

    pub(crate) fn fetch<'a>(&'a mut self, statement: Statement<'a>) -> Boxed<'a, Vec<Row>> {
        let answers = self.fetch_all(vec![statement]);
        Box::pin(async move { Ok(answers.await?.pop().unwrap_or_default()) })
    }

    /// The rows of each statement, in one round trip.
    pub(crate) fn fetch_all<'a>(
        &'a mut self,
        statements: Vec<Statement<'a>>,
    ) -> Boxed<'a, Vec<Vec<Row>>> {
        Box::pin(async move {
            let (first, mut answers) = (self.deferred.len(), Vec::new());
            self.send(statements, &mut answers).await?;
            Ok(answers.split_off(first))
        })
    }

    pub(crate) async fn one(&mut self, statement: Statement<'_>) -> Result<Row> {
        Ok(self.fetch(statement).await?.pop().ok_or(EngineError::NoRow)?)
    }

    /// Like [`Self::one`], for a statement of a transaction that reads a whole table.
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

    /// Sends a statement of a transaction with the next round trip, which reports its failure.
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

    /// Like [`Self::begin`], with the next round trip. Its statements have snapshots of their own,
    /// so they see what was committed while the locks were awaited.
    pub(crate) fn defer_begin(&mut self, purpose: Purpose, locks: &str) {
        let dialect = self.dialect();
        let begin = match purpose {
            Purpose::Write => dialect.begin_write,
            Purpose::Snapshot => dialect.begin_snapshot,
            Purpose::Bulk => {
                self.deadline = BULK_DEADLINE;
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
        let (deferred, mut answers) = (self.deferred.len(), Vec::new());
        match self.send(vec![Statement::script("COMMIT")], &mut answers).await {
            // A pooler can hold back the earlier answers of a commit that hangs.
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
        let mut statements: Vec<Statement<'_>> = std::mem::take(&mut self.deferred);
        statements.extend(own);

        for trip in statements.chunks(STATEMENTS_PER_TRIP) {
            if std::mem::take(&mut self.unused) {
                self.send_first(trip, answers).await?;
            } else {
                self.send_once(trip, answers).await?;
            }
        }
        Ok(())
    }

    async fn send_first(
        &mut self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        (self.link, self.epoch) = self.pool.take_idle();
        if self.link.is_some() {
            // The server may have closed the connection while it was idle.
            match self.send_once(statements, answers).await {
                Err(error) if error.is_disconnection() || self.epoch != self.pool.epoch() => {}
                result => return result,
            }
            answers.clear();
            self.epoch = self.pool.epoch();
        }

        self.link = Some(self.pool.during(self.epoch, Box::pin(self.pool.connect())).await?);
        self.send_once(statements, answers).await
    }

    async fn send_once(
        &mut self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        let failed = || Error::Unavailable("an earlier statement of the transaction failed".into());
        let link = self.link.as_mut().filter(|_| !self.is_busy).ok_or_else(failed)?;
        note_round_trips(1);

        self.is_busy = true;
        let fetch = within(self.deadline, "a statement", link.fetch(statements, answers));
        let result = self.pool.during(self.epoch, fetch).await;
        self.is_busy = false;

        if let Err(error) = &result {
            self.link = None;
            self.pool.note_failure(error);
        }
        result
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some(mut link) = self.link.take().filter(|_| !self.is_busy) else { return };
        if !self.in_transaction {
            return self.pool.put_idle(link, self.epoch);
        }

        // Without a runtime, closing the link rolls back.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (pool, epoch, permit) = (Arc::clone(&self.pool), self.epoch, self.permit.take());
        runtime.spawn(async move {
            let rollback = link.run_script("ROLLBACK");
            if within(pool.dialect.deadline, "a rollback", rollback).await.is_ok() {
                pool.put_idle(link, epoch);
            }
            drop(permit);
        });
    }
}
