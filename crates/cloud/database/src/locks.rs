//! Write locks. Writers first queue within this process, so that they hold no connection while they
//! wait. On PostgreSQL they then take advisory locks, which exclude other processes. SQLite allows
//! only one writer at a time.
//!
//! A tenant's call must first get one of a few *lanes*, which are permits to join those queues. The
//! installation's own work needs no lane. It therefore waits only for the calls that have a lane,
//! however many more calls are waiting for one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use casemate_crypto::digest::sha256;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard, OwnedSemaphorePermit, RwLock, Semaphore};

use crate::admission::Backlog;
use crate::engine::{Access, Boxed, Connection, Engine, Purpose, Uncommitted};
use crate::error::closed;
use crate::lock_deadline::LockDeadline;
use crate::reads::Fetched;
use crate::{Database, Reads, Result, journal, lock};

/// A call that was admitted is throttled after all if it waits this long for a lane while other
/// accounts' calls advance.
const CALL_DEADLINE: Duration = Duration::from_secs(10);

/// Which other transactions a transaction locks out.
#[derive(Clone, Copy)]
pub(crate) enum Exclude<'a> {
    Everyone,
    /// The transactions of the same account or lock name, and those that exclude everyone.
    Account(&'a str),
    /// Like `Account`, but for a tenant's call, which must first get a lane.
    Call(&'a str),
    /// Other transactions that add revisions to the journal.
    Numbering,
    /// No transaction. The writer relies on row locks alone.
    Nobody,
}

/// The SQL that takes PostgreSQL's advisory lock for `name`, until the transaction ends.
pub(crate) fn advisory_lock(name: &str) -> String {
    let [a, b, c, d, e, f, g, ..] = sha256(&[name.as_bytes()]);
    format!("SELECT pg_advisory_xact_lock({})", i64::from_be_bytes([1, a, b, c, d, e, f, g]))
}

impl Exclude<'_> {
    fn advisory_locks(self) -> String {
        // The row lock comes before the advisory lock. Release 0.3.0 takes them in the same order,
        // because it locks the row and a trigger then takes the advisory lock.
        const REVISION: &str = "SELECT latest FROM revision FOR UPDATE";
        match self {
            Self::Everyone => format!("{REVISION}; SELECT pg_advisory_xact_lock(2223, 0)"),
            Self::Account(account) | Self::Call(account) => {
                format!("{}; SELECT pg_advisory_xact_lock_shared(2223, 0)", advisory_lock(account))
            }
            Self::Numbering => REVISION.into(),
            Self::Nobody => String::new(),
        }
    }
}

/// The right to start a write transaction, after waiting in this process's queues. Dropping it lets
/// the next writer proceed.
pub(crate) struct Turn {
    _guards: Guards,
    lane: Option<Lane>,
    /// The deadline of the wait in the queues, which also bounds the wait for other processes.
    deadline: LockDeadline,
}

type Guards = Box<dyn Send + Sync>;

impl Turn {
    /// Notes how many calls share this turn, so that the pace is measured per call.
    pub(crate) fn for_calls(mut self, calls: usize) -> Self {
        if let Some(lane) = &mut self.lane {
            lane.calls = u32::try_from(calls).unwrap_or(u32::MAX);
        }
        self
    }
}

/// One queue for each name, which exists only while somebody is in it.
#[derive(Default)]
struct NamedQueues(Mutex<HashMap<String, Weak<Queue<()>>>>);

impl NamedQueues {
    async fn wait(&self, name: &str) -> OwnedMutexGuard<()> {
        let queue = {
            let mut queues = lock(&self.0);
            queues.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
                if queues.len() == queues.capacity() {
                    queues.retain(|_, queue| queue.strong_count() > 0);
                }
                let queue = Arc::default();
                queues.insert(name.into(), Arc::downgrade(&queue));
                queue
            })
        };
        queue.lock_owned().await
    }
}

/// A call's permit to compete for the write lock. When dropped, it reports to the admission control
/// how long it was held.
struct Lane {
    _permit: OwnedSemaphorePermit,
    _account: OwnedMutexGuard<()>,
    since: Instant,
    calls: u32,
    backlog: Arc<Mutex<Backlog>>,
}

impl Drop for Lane {
    fn drop(&mut self) {
        lock(&self.backlog).note_turn(self.since, Instant::now(), self.calls);
    }
}

pub(crate) struct Queues {
    engine: Engine,
    everyone: Arc<RwLock<()>>,
    accounts: NamedQueues,
    /// Limits writers to two thirds of the connections. The rest are left to reads, which a writer
    /// may itself be waiting for.
    writers: Arc<Semaphore>,
    /// One queue for each account, in front of the lanes. Only the first call of each account waits
    /// for a lane, so accounts take turns.
    calls: NamedQueues,
    lanes: Arc<Semaphore>,
    pub(crate) backlog: Arc<Mutex<Backlog>>,
}

impl Queues {
    pub(crate) fn new(engine: Engine, pool_size: usize) -> Self {
        let writers = pool_size * 2 / 3;
        let lanes = if engine == Engine::Sqlite { 1 } else { writers };
        Self {
            engine,
            everyone: Arc::default(),
            accounts: NamedQueues::default(),
            writers: Arc::new(Semaphore::new(writers)),
            calls: NamedQueues::default(),
            lanes: Arc::new(Semaphore::new(lanes)),
            backlog: Arc::new(Mutex::new(Backlog::new())),
        }
    }

    async fn lane(&self, account: &str) -> Result<Lane> {
        let mut lane = std::pin::pin!(async {
            let account = self.calls.wait(account).await;
            let permit = Arc::clone(&self.lanes).acquire_owned().await;
            let permit = permit.map_err(closed)?;
            let since = Instant::now();
            let backlog = Arc::clone(&self.backlog);
            Ok(Lane { _permit: permit, _account: account, since, calls: 1, backlog })
        });

        // A call is throttled only if the queue advances. If the database hangs, the call waits for
        // its lock deadline instead.
        loop {
            if let Ok(lane) = tokio::time::timeout(CALL_DEADLINE, &mut lane).await {
                return lane;
            }
            let mut backlog = lock(&self.backlog);
            if backlog.is_moving() {
                return Err(backlog.refuse());
            }
        }
    }

    async fn wait(&self, exclude: Exclude<'_>) -> Result<Turn> {
        let deadline = LockDeadline::current();
        deadline.bound(self.wait_until(deadline, exclude)).await
    }

    async fn wait_until(&self, deadline: LockDeadline, exclude: Exclude<'_>) -> Result<Turn> {
        let lane = match exclude {
            Exclude::Call(account) => Some(self.lane(account).await?),
            _ => None,
        };

        let everyone = Arc::clone(&self.everyone);
        let guards: Guards = match (exclude, self.engine) {
            (Exclude::Account(account) | Exclude::Call(account), Engine::Sqlite) => {
                Box::new((self.accounts.wait(account).await, everyone.write_owned().await))
            }
            (Exclude::Account(account) | Exclude::Call(account), Engine::Postgres) => Box::new((
                self.accounts.wait(account).await,
                Arc::clone(&self.writers).acquire_owned().await,
                everyone.read_owned().await,
            )),
            (Exclude::Everyone, _) | (_, Engine::Sqlite) => Box::new(everyone.write_owned().await),
            (Exclude::Numbering | Exclude::Nobody, Engine::Postgres) => Box::new(()),
        };
        Ok(Turn { _guards: guards, lane, deadline })
    }
}

/// A connection in a write transaction.
pub(crate) struct Writer {
    pub(crate) connection: Connection,
    _turn: Guards,
}

impl Database {
    /// Waits for the locks, and starts a write transaction. Fails at once while commits hang.
    pub(crate) async fn writer(&self, purpose: Purpose, exclude: Exclude<'_>) -> Result<Writer> {
        self.shared.health.check_commits()?;
        self.unchecked_writer(purpose, exclude).await
    }

    /// Like [`Self::writer`], but also tries while commits hang.
    pub(crate) fn unchecked_writer<'a>(
        &'a self,
        purpose: Purpose,
        exclude: Exclude<'a>,
    ) -> Boxed<'a, Writer> {
        Box::pin(async move {
            let turn = self.shared.queues.wait(exclude).await?;
            Ok(self.begin_in(turn, purpose, exclude, &Reads::default()).await?.0)
        })
    }

    /// Waits for the other writers of this process.
    pub(crate) async fn turn(&self, exclude: Exclude<'_>) -> Result<Turn> {
        self.shared.health.check_commits()?;

        // While a table of the journal cannot be read, no front end would learn of this write. A
        // revocation would then be acknowledged without taking effect.
        for table in journal::TABLES {
            self.shared.pool.table_locks.check(table, Access::Read)?;
        }
        self.shared.queues.wait(exclude).await
    }

    /// Starts the transaction, which waits for the writers of other processes, and fetches `reads`
    /// in the same round trip. After a lock timeout it tries again, until the turn's deadline.
    pub(crate) fn begin_in<'a>(
        &'a self,
        turn: Turn,
        purpose: Purpose,
        exclude: Exclude<'a>,
        reads: &'a Reads,
    ) -> Boxed<'a, (Writer, Fetched)> {
        let deadline = turn.deadline;
        let further = reads.locks.iter().map(|name| format!("; {}", advisory_lock(name)));
        let locks = exclude.advisory_locks() + &String::from_iter(further);

        let begin = async move {
            loop {
                let mut connection = self.shared.pool.writer_connection();
                connection.defer_begin(purpose, &locks);

                let mut fetched = Fetched::default();
                match fetched.fill(&mut connection, reads).await {
                    Err(error) if error.is_lock_timeout() => {}
                    Err(error) => return Err(error),
                    Ok(()) => return Ok((Writer { connection, _turn: Box::new(turn) }, fetched)),
                }
            }
        };
        Box::pin(deadline.bound(begin))
    }

    /// Like [`Self::begin_in`], but sends nothing yet. The transaction's first round trip starts it.
    pub(crate) fn begin_later(&self, turn: Turn, exclude: Exclude<'_>) -> Writer {
        let mut connection = self.shared.pool.writer_connection();
        connection.defer_begin(Purpose::Write, &exclude.advisory_locks());
        Writer { connection, _turn: Box::new(turn) }
    }

    /// Returns a connection for a rehearsal. It is in no transaction, but counts as a writer,
    /// because its owner may need a second connection while it holds this one.
    pub(crate) async fn mock_writer(&self) -> Result<Writer> {
        let permit = async { Ok(Arc::clone(&self.shared.queues.writers).acquire_owned().await) };
        let turn = Box::new(LockDeadline::current().bound(permit).await?);
        Ok(Writer { connection: self.shared.pool.writer_connection(), _turn: turn })
    }

    /// Commits, and notes for [`Self::state`] whether the database accepts writes.
    pub(crate) async fn commit(&self, writer: &mut Writer) -> Result<()> {
        let result = match writer.connection.commit().await {
            Err(Uncommitted::Statement(error)) => return Err(error),
            Err(Uncommitted::Commit(error)) => Err(error),
            Ok(()) => Ok(()),
        };
        self.shared.health.note_commit(&result);
        result
    }
}
