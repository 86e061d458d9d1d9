//! A connection pool in which every wait has a deadline.
//!
//! Unlike the libraries' pools, it can abandon the connections to a server that has failed over.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Mutex as Queue, Notify, watch};

use super::checkout::Links;
use super::link::Link;
use super::occupancy::User;
use super::postgres::{Servers, UrlSource, url};
use super::sqlite::SqliteFile;
use super::{Connection, Dialect, Engine, POSTGRES, SQLITE, TableLocks};
use crate::error::within;
use crate::{Error, Result, lock};

const SQLITE_POOL_SIZE: usize = 8;
const NO_SPACE_TO_OPEN: &str = "database: the disk is full, so the file is open only for reading";

enum Target {
    Sqlite(Box<SqliteFile>),
    Postgres(Box<Servers>),
}

pub(crate) struct Pool {
    pub(crate) dialect: &'static Dialect,
    pub(crate) size: usize,
    pub(crate) warnings: Vec<String>,
    /// The number of statements that have passed their deadline.
    pub(crate) timeouts: AtomicU64,
    /// The error of a write that found the disk full. Small writes can still succeed on a full
    /// disk, so only the success of a large write clears this.
    pub(crate) lack_of_space: Mutex<Option<String>>,
    /// The error of a statement that met a corrupt page of SQLite's file.
    pub(crate) corruption: Mutex<Option<String>>,
    pub(crate) table_locks: TableLocks,
    pub(super) links: Mutex<Links>,
    /// Wakes the first caller of each queue when `links` has changed.
    pub(super) changed: Notify,
    pub(super) waiting_readers: Queue<()>,
    pub(super) waiting_writers: Queue<()>,
    target: Target,
    /// The number of resets so far. A connection from an earlier epoch is not used again.
    epoch: watch::Sender<u64>,
}

impl Pool {
    pub(crate) fn new(url: &str) -> Result<Arc<Self>> {
        let (dialect, size, warnings, target) = match url.split(':').next() {
            Some("sqlite") => (
                &SQLITE,
                SQLITE_POOL_SIZE,
                Vec::new(),
                Target::Sqlite(SqliteFile::new(url)?.into()),
            ),
            Some("postgres" | "postgresql") => {
                let settings = url::parse(url, url::variable)?;
                let (size, warnings) = (settings.pool_size, settings.warnings.clone());
                (&POSTGRES, size, warnings, Target::Postgres(Servers::new(settings).into()))
            }
            _ => return Err(Error::UnknownEngine),
        };

        Ok(Arc::new(Self {
            dialect,
            size,
            warnings,
            timeouts: AtomicU64::new(0),
            lack_of_space: Mutex::default(),
            corruption: Mutex::default(),
            table_locks: TableLocks::default(),
            links: Mutex::default(),
            changed: Notify::new(),
            waiting_readers: Queue::default(),
            waiting_writers: Queue::default(),
            target,
            epoch: watch::Sender::new(0),
        }))
    }

    pub(crate) fn server(&self) -> String {
        match &self.target {
            Target::Sqlite(file) => file.path().display().to_string(),
            Target::Postgres(servers) => servers.name(),
        }
    }

    pub(crate) fn verified_hosts(&self) -> Vec<(usize, String)> {
        match &self.target {
            Target::Sqlite(_) => Vec::new(),
            Target::Postgres(servers) => servers.verified_hosts(),
        }
    }

    pub(crate) fn follow_login(&self, source: UrlSource) {
        if let Target::Postgres(servers) = &self.target {
            servers.follow_login(source);
        }
    }

    /// How often the pool has switched to a different server.
    pub(crate) fn server_changes(&self) -> u64 {
        match &self.target {
            Target::Sqlite(_) => 0,
            Target::Postgres(servers) => servers.changes(),
        }
    }

    pub(crate) fn epoch(&self) -> u64 {
        *self.epoch.borrow()
    }

    /// Abandons every connection to PostgreSQL, also in the middle of a statement.
    pub(crate) fn reset(&self) {
        let Target::Postgres(servers) = &self.target else { return };
        self.table_locks.forget();

        let mut links = lock(&self.links);
        if servers.forget() {
            self.abandon(&mut links);
        }
    }

    /// Replaces the connections to SQLite that are read-only for lack of space, once there is space.
    pub(crate) async fn end_read_only(&self) {
        if let Target::Sqlite(file) = &self.target
            && file.end_read_only().await
        {
            self.abandon(&mut lock(&self.links));
        }
    }

    fn abandon(&self, links: &mut Links) {
        links.idle.clear();
        links.poll = None;
        links.refusal = None;
        self.epoch.send_modify(|epoch| *epoch += 1);
        self.changed.notify_waiters();
    }

    /// Whether a new connection could reach a server that accepts writes.
    pub(crate) async fn finds_writable_server(&self) -> bool {
        let Target::Postgres(servers) = &self.target else { return false };
        Box::pin(servers.search()).await.is_ok_and(|found| found.writable)
    }

    /// Returns a connection for reads. Its first statement waits until the pool can lend a link.
    pub(crate) fn connection(self: &Arc<Self>) -> Connection {
        Connection::new(Arc::clone(self), User::Reader)
    }

    /// Like [`Self::connection`], for a writer, which may need a second connection for reads while
    /// it holds this one.
    pub(crate) fn writer_connection(self: &Arc<Self>) -> Connection {
        let user = match self.dialect.engine {
            Engine::Sqlite => User::SoleWriter,
            Engine::Postgres => User::Writer,
        };
        Connection::new(Arc::clone(self), user)
    }

    /// Returns the poll's own connection. It does not count towards the pool's size, and the poll
    /// never queues for it.
    pub(crate) fn poll_connection(self: &Arc<Self>) -> Connection {
        Connection::new(Arc::clone(self), User::Poll)
    }

    /// Whether the pool has any open connection besides the poll's.
    pub(crate) fn has_connections(&self) -> bool {
        lock(&self.links).occupancy().open() > 0
    }

    /// If the server has refused a connection because of a limit within the last `period`, returns
    /// its message.
    pub(crate) fn refusal_within(&self, period: Duration) -> Option<String> {
        let refusal = lock(&self.links).refusal.clone();
        refusal.filter(|(time, _)| time.elapsed() < period).map(|(_, message)| message)
    }

    /// Notes what a failed statement shows about the database.
    pub(super) fn note_failure(&self, error: &Error) {
        if matches!(error, Error::Timeout(..)) {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
            // Whatever made this connection time out has probably affected the idle ones too.
            lock(&self.links).idle.clear();
        } else if error.is_disk_full() {
            *lock(&self.lack_of_space) = Some(error.to_string());
        } else if error.is_corrupt() && self.dialect.engine == Engine::Sqlite {
            *lock(&self.corruption) = Some(error.to_string());
        }
    }

    pub(super) async fn connect(&self, user: User) -> Result<Link> {
        match &self.target {
            Target::Postgres(servers) if user == User::Poll => servers.connect_promptly().await,
            Target::Postgres(servers) => servers.connect().await,
            Target::Sqlite(file) => {
                let open =
                    file.connect(|| *lock(&self.lack_of_space) = Some(NO_SPACE_TO_OPEN.into()));
                within(SQLITE.deadline, "opening the file", open).await.map(Link::Sqlite)
            }
        }
    }

    /// Runs `work`, but fails as soon as the pool's epoch is no longer `epoch`.
    pub(super) async fn during<T>(
        &self,
        epoch: u64,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut epochs = self.epoch.subscribe();
        let reset = async { drop(epochs.wait_for(|current| *current != epoch).await) };
        tokio::select! {
            biased;
            () = reset => Err(Error::Unavailable("the connection was lost".into())),
            result = work => result,
        }
    }
}
