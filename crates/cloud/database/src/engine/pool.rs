//! A connection pool in which every wait has a deadline.
//!
//! Unlike the libraries' pools, it can abandon the connections to a server that has failed over.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sqlx::ConnectOptions as _;
use sqlx::sqlite::SqliteConnectOptions;
use tokio::sync::{Semaphore, watch};

use super::link::Link;
use super::postgres::{Servers, UrlSource, url};
use super::{Connection, Dialect, Engine, POSTGRES, SQLITE};
use crate::error::{closed, within};
use crate::{Error, Result, lock};

const SQLITE_POOL_SIZE: usize = 8;
const SQLITE_SETUP: &str = "PRAGMA busy_timeout = 20000; PRAGMA journal_mode = WAL; \
                            PRAGMA synchronous = FULL; PRAGMA secure_delete = ON";
/// Firewalls and load balancers silently drop connections that are idle for minutes.
const MAX_IDLE: Duration = Duration::from_secs(60);

enum Target {
    Sqlite(Box<SqliteConnectOptions>),
    Postgres(Box<Servers>),
}

pub(crate) struct Pool {
    pub(crate) dialect: &'static Dialect,
    pub(crate) size: usize,
    pub(crate) warnings: Vec<String>,
    /// Statements that passed their deadline.
    pub(crate) timeouts: AtomicU64,
    /// Small writes go on succeeding on a full disk, so only a large one clears this.
    pub(crate) lack_of_space: Mutex<Option<String>>,
    /// The error of a statement that met a corrupt page of SQLite's file.
    pub(crate) corruption: Mutex<Option<String>>,
    target: Target,
    permits: Arc<Semaphore>,
    /// The most recently used is last.
    idle: Mutex<Vec<(Link, Instant)>>,
    /// Counts resets. A connection from before a reset is not used again.
    epoch: watch::Sender<u64>,
}

impl Pool {
    pub(crate) fn new(url: &str) -> Result<Arc<Self>> {
        let (dialect, size, warnings, target) = match url.split(':').next() {
            Some("sqlite") => {
                let options = url.parse::<SqliteConnectOptions>()?.disable_statement_logging();
                (&SQLITE, SQLITE_POOL_SIZE, Vec::new(), Target::Sqlite(options.into()))
            }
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
            target,
            permits: Arc::new(Semaphore::new(size)),
            idle: Mutex::default(),
            epoch: watch::Sender::new(0),
        }))
    }

    pub(crate) fn server(&self) -> String {
        match &self.target {
            Target::Sqlite(options) => options.get_filename().display().to_string(),
            Target::Postgres(servers) => servers.name(),
        }
    }

    pub(crate) fn hosts(&self) -> Vec<String> {
        match &self.target {
            Target::Sqlite(_) => Vec::new(),
            Target::Postgres(servers) => servers.names(),
        }
    }

    pub(crate) fn follow_login(&self, source: UrlSource) {
        if let Target::Postgres(servers) = &self.target {
            servers.follow_login(source);
        }
    }

    pub(crate) fn epoch(&self) -> u64 {
        *self.epoch.borrow()
    }

    /// Abandons every connection to PostgreSQL, also in the middle of a statement.
    pub(crate) fn reset(&self) {
        let Target::Postgres(servers) = &self.target else { return };
        let mut idle = lock(&self.idle);
        if servers.forget() {
            idle.clear();
            self.epoch.send_modify(|epoch| *epoch += 1);
        }
    }

    /// Whether a new connection could reach a server that accepts writes.
    pub(crate) async fn finds_writable_server(&self) -> bool {
        let Target::Postgres(servers) = &self.target else { return false };
        Box::pin(servers.search()).await.is_ok_and(|found| found.writable)
    }

    pub(crate) async fn acquire(self: &Arc<Self>) -> Result<Connection> {
        let permit = async { Arc::clone(&self.permits).acquire_owned().await.map_err(closed) };
        let permit = within(self.dialect.deadline, "waiting for a connection", permit).await?;
        Ok(Connection::new(Arc::clone(self), Some(permit)))
    }

    /// A connection beyond the pool's size, for the background tasks that must never queue.
    pub(crate) fn reserved(self: &Arc<Self>) -> Connection {
        Connection::new(Arc::clone(self), None)
    }

    /// Notes what a failed statement shows about the database.
    pub(super) fn note_failure(&self, error: &Error) {
        if matches!(error, Error::Timeout(..)) {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
            // Whatever silenced this connection has probably silenced the others.
            lock(&self.idle).clear();
        } else if error.is_disk_full() {
            *lock(&self.lack_of_space) = Some(error.to_string());
        } else if error.is_corrupt() && self.dialect.engine == Engine::Sqlite {
            *lock(&self.corruption) = Some(error.to_string());
        }
    }

    pub(super) fn take_idle(&self) -> (Option<Link>, u64) {
        let mut idle = lock(&self.idle);
        idle.retain(|(_, since)| since.elapsed() < MAX_IDLE);
        (idle.pop().map(|(link, _)| link), self.epoch())
    }

    pub(super) fn put_idle(&self, link: Link, epoch: u64) {
        let mut idle = lock(&self.idle);
        if epoch == self.epoch() {
            idle.push((link, Instant::now()));
        }
    }

    pub(super) async fn connect(&self) -> Result<Link> {
        match &self.target {
            Target::Postgres(servers) => servers.connect().await,
            Target::Sqlite(options) => {
                let open = async {
                    let mut link = Link::Sqlite(options.connect().await?);
                    link.run_script(SQLITE_SETUP).await?;
                    Ok(link)
                };
                within(SQLITE.deadline, "opening the file", open).await
            }
        }
    }

    /// Runs `work` unless the pool is reset first.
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
