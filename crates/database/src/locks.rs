//! Write locks. Writers first queue in this process, so that they hold no connection while they
//! wait, and then take advisory locks in PostgreSQL. SQLite has one writer at a time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use casemate_crypto::digest::sha256;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard, RwLock, Semaphore};

use crate::engine::{Boxed, Connection, Engine, Purpose};
use crate::error::within;
use crate::{Database, Result, lock};

const LOCK_DEADLINE: Duration = Duration::from_secs(30);

/// Whom a transaction excludes.
#[derive(Clone, Copy)]
pub(crate) enum Exclude<'a> {
    Everyone,
    Account(&'a str),
    /// Other transactions that add revisions to the journal.
    Sealers,
    /// The transaction relies on row locks.
    Nobody,
}

pub(crate) fn advisory_lock(name: &str) -> String {
    let [a, b, c, d, e, f, g, ..] = sha256(&[name.as_bytes()]);
    format!("SELECT pg_advisory_xact_lock({})", i64::from_be_bytes([1, a, b, c, d, e, f, g]))
}

impl Exclude<'_> {
    fn advisory_locks(self) -> String {
        // The row comes first, as in release 0.3.0, for which a trigger takes the advisory lock.
        const REVISION: &str = "SELECT latest FROM revision FOR UPDATE";
        match self {
            Self::Everyone => format!("{REVISION}; SELECT pg_advisory_xact_lock(2223, 0)"),
            Self::Account(account) => {
                format!("{}; SELECT pg_advisory_xact_lock_shared(2223, 0)", advisory_lock(account))
            }
            Self::Sealers => REVISION.into(),
            Self::Nobody => String::new(),
        }
    }
}

/// A place at the head of this process's queues, given up when dropped.
pub(crate) type Turn = Box<dyn Send + Sync>;

pub(crate) struct Queues {
    everyone: Arc<RwLock<()>>,
    accounts: Mutex<HashMap<String, Weak<Queue<()>>>>,
    /// Leaves a third of the connections to reads, which a writer may itself be waiting for.
    writers: Arc<Semaphore>,
}

impl Queues {
    pub(crate) fn new(pool_size: usize) -> Self {
        let writers = Arc::new(Semaphore::new(pool_size * 2 / 3));
        Self { everyone: Arc::default(), accounts: Mutex::default(), writers }
    }

    async fn account(&self, account: &str) -> OwnedMutexGuard<()> {
        let queue = {
            let mut accounts = lock(&self.accounts);
            accounts.get(account).and_then(Weak::upgrade).unwrap_or_else(|| {
                accounts.retain(|_, queue| queue.strong_count() > 0);
                let queue = Arc::default();
                accounts.insert(account.into(), Arc::downgrade(&queue));
                queue
            })
        };
        queue.lock_owned().await
    }

    /// An account has one writer in the shared queue, so accounts take turns on SQLite too.
    async fn wait(&self, engine: Engine, exclude: Exclude<'_>) -> Turn {
        let everyone = Arc::clone(&self.everyone);
        match (exclude, engine) {
            (Exclude::Account(account), Engine::Sqlite) => {
                Box::new((self.account(account).await, everyone.write_owned().await))
            }
            (Exclude::Account(account), Engine::Postgres) => Box::new((
                self.account(account).await,
                Arc::clone(&self.writers).acquire_owned().await,
                everyone.read_owned().await,
            )),
            (Exclude::Everyone, _) | (_, Engine::Sqlite) => Box::new(everyone.write_owned().await),
            (Exclude::Sealers | Exclude::Nobody, Engine::Postgres) => Box::new(()),
        }
    }
}

/// A connection in a write transaction.
pub(crate) struct Writer {
    pub(crate) connection: Connection,
    _turn: Turn,
}

impl Database {
    pub(crate) async fn writer(&self, purpose: Purpose, exclude: Exclude<'_>) -> Result<Writer> {
        self.shared.health.check_commits()?;
        self.unchecked_writer(purpose, exclude).await
    }

    pub(crate) fn unchecked_writer<'a>(
        &'a self,
        purpose: Purpose,
        exclude: Exclude<'a>,
    ) -> Boxed<'a, Writer> {
        let begin = async move {
            let turn = self.shared.queues.wait(self.engine(), exclude).await;
            loop {
                let mut connection = self.shared.pool.acquire().await?;
                match connection.begin(purpose, &exclude.advisory_locks()).await {
                    Err(error) if error.is_lock_timeout() => {}
                    result => return result.map(|()| Writer { connection, _turn: turn }),
                }
            }
        };
        Box::pin(within(LOCK_DEADLINE, "waiting for the write lock", begin))
    }

    /// A connection that is in no transaction, but whose owner may need another like a writer.
    pub(crate) async fn mock_writer(&self) -> Result<Writer> {
        let permit = async { Ok(Arc::clone(&self.shared.queues.writers).acquire_owned().await) };
        let turn = Box::new(within(LOCK_DEADLINE, "waiting for a connection", permit).await?);
        Ok(Writer { connection: self.shared.pool.acquire().await?, _turn: turn })
    }

    /// Commits, and notes for [`Self::state`] whether the database accepts writes.
    pub(crate) async fn commit(&self, writer: &mut Writer) -> Result<()> {
        let result = writer.connection.commit().await;
        self.shared.health.note_commit(&result);
        result
    }
}
