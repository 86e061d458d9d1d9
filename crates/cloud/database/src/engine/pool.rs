//! A connection pool in which every wait has a deadline.
//!
//! sqlx's pool pings a connection without a deadline when it is returned, and cannot abandon the
//! connections to a server that has failed over.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use sqlx::ConnectOptions as _;
use sqlx::sqlite::SqliteConnectOptions;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::link::{Link, Row, Statement};
use super::login::UrlSource;
use super::postgres::Servers;
use super::{BULK_DEADLINE, Boxed, Dialect, Engine, POSTGRES, Purpose, SQLITE, url};
use crate::error::within;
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
                let settings = url::parse(url, |name| std::env::var(name).ok())?;
                let servers = Servers::new(settings.hosts, settings.pooled, settings.login);
                (&POSTGRES, settings.pool_size, settings.warnings, Target::Postgres(servers.into()))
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
        let permit = async {
            Ok(Arc::clone(&self.permits).acquire_owned().await.or(Err(sqlx::Error::PoolClosed))?)
        };
        let permit = within(self.dialect.deadline, "waiting for a connection", permit).await?;
        let mut connection = self.reserved();
        connection.permit = Some(permit);
        Ok(connection)
    }

    /// A connection beyond the pool's size, for the background tasks that must never queue.
    pub(crate) fn reserved(self: &Arc<Self>) -> Connection {
        Connection {
            pool: Arc::clone(self),
            link: None,
            epoch: 0,
            unused: true,
            in_transaction: false,
            deadline: self.dialect.deadline,
            permit: None,
        }
    }

    fn take_idle(&self) -> (Option<Link>, u64) {
        let mut idle = lock(&self.idle);
        idle.retain(|(_, since)| since.elapsed() < MAX_IDLE);
        (idle.pop().map(|(link, _)| link), self.epoch())
    }

    fn put_idle(&self, link: Link, epoch: u64) {
        let mut idle = lock(&self.idle);
        if epoch == self.epoch() {
            idle.push((link, Instant::now()));
        }
    }

    async fn connect(&self) -> Result<Link> {
        match &self.target {
            Target::Postgres(servers) => servers.connect().await,
            Target::Sqlite(options) => {
                let open = async {
                    let mut link = Link::Sqlite(options.connect().await?);
                    link.fetch(&Statement::script(SQLITE_SETUP), false).await?;
                    Ok(link)
                };
                within(SQLITE.deadline, "opening the file", open).await
            }
        }
    }

    /// Runs `work` unless the pool is reset first.
    async fn during<T>(&self, epoch: u64, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut epochs = self.epoch.subscribe();
        let reset = async { drop(epochs.wait_for(|current| *current != epoch).await) };
        tokio::select! {
            biased;
            () = reset => Err(Error::Unavailable("the connection was lost".into())),
            result = work => result,
        }
    }
}

/// A claim on one connection. Its first statement may be sent twice, so it must be a read or the
/// start of a transaction. Dropping it rolls back an open transaction.
pub(crate) struct Connection {
    pool: Arc<Pool>,
    /// Absent while a statement runs, so that one which fails or is cancelled closes the link.
    link: Option<Link>,
    epoch: u64,
    unused: bool,
    in_transaction: bool,
    deadline: Duration,
    permit: Option<OwnedSemaphorePermit>,
}

impl Connection {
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

    pub(crate) fn fetch<'a>(&'a mut self, statement: Statement<'a>) -> Boxed<'a, Vec<Row>> {
        Box::pin(async move { self.send(&statement).await })
    }

    pub(crate) async fn one(&mut self, statement: Statement<'_>) -> Result<Row> {
        Ok(self.fetch(statement).await?.pop().ok_or(sqlx::Error::RowNotFound)?)
    }

    /// Like [`Self::one`], for a statement of a transaction that reads a whole table.
    pub(crate) async fn one_slow(&mut self, statement: Statement<'_>) -> Result<Row> {
        if self.dialect().engine == Engine::Postgres {
            self.execute(Statement::script("SET LOCAL statement_timeout = '60s'")).await?;
        }
        let usual = std::mem::replace(&mut self.deadline, BULK_DEADLINE);
        let row = self.one(statement).await;
        self.deadline = usual;
        row
    }

    pub(crate) async fn execute(&mut self, statement: Statement<'_>) -> Result<()> {
        self.fetch(statement).await.map(drop)
    }

    /// The database's clock.
    pub(crate) async fn now(&mut self) -> Result<UnixMillis> {
        let select = Statement::new(format!("SELECT {}", self.dialect().now));
        self.one(select).await?.integer(0).map(UnixMillis)
    }

    /// Starts a transaction. `locks` is SQL that runs in the same round trip, on PostgreSQL only.
    pub(crate) async fn begin(&mut self, purpose: Purpose, locks: &str) -> Result<()> {
        let dialect = self.dialect();
        let begin = match purpose {
            Purpose::Write => dialect.begin_write,
            Purpose::Snapshot => dialect.begin_snapshot,
            Purpose::Bulk => {
                self.deadline = BULK_DEADLINE;
                dialect.begin_bulk
            }
        };
        let script = match dialect.engine {
            Engine::Sqlite => Statement::script(begin),
            Engine::Postgres => Statement::script(format!("{begin}; {locks}")),
        };
        self.execute(script).await?;
        self.in_transaction = true;
        Ok(())
    }

    pub(crate) async fn commit(&mut self) -> Result<()> {
        self.end("COMMIT").await
    }

    pub(crate) async fn rollback(&mut self) -> Result<()> {
        self.end("ROLLBACK").await
    }

    async fn end(&mut self, command: &'static str) -> Result<()> {
        self.execute(Statement::script(command)).await?;
        self.in_transaction = false;
        Ok(())
    }

    async fn send(&mut self, statement: &Statement<'_>) -> Result<Vec<Row>> {
        if std::mem::take(&mut self.unused) {
            (self.link, self.epoch) = self.pool.take_idle();
            if self.link.is_some() {
                // The server may have closed the connection while it was idle.
                match self.send_once(statement).await {
                    Err(error) if error.is_disconnection() || self.epoch != self.pool.epoch() => {}
                    result => return result,
                }
                self.epoch = self.pool.epoch();
            }
            self.link = Some(self.pool.during(self.epoch, Box::pin(self.pool.connect())).await?);
        }
        self.send_once(statement).await
    }

    async fn send_once(&mut self, statement: &Statement<'_>) -> Result<Vec<Row>> {
        let failed = || Error::Unavailable("an earlier statement of the transaction failed".into());
        let mut link = self.link.take().ok_or_else(failed)?;
        let fetch =
            within(self.deadline, "a statement", link.fetch(statement, self.in_transaction));
        let result = self.pool.during(self.epoch, fetch).await;
        match &result {
            Ok(_) => self.link = Some(link),
            Err(Error::Timeout(..)) => {
                self.pool.timeouts.fetch_add(1, Ordering::Relaxed);
                // Whatever silenced this connection has probably silenced the others.
                lock(&self.pool.idle).clear();
            }
            Err(error) if error.is_disk_full() => {
                *lock(&self.pool.lack_of_space) = Some(error.to_string());
            }
            Err(error) if error.is_corrupt() && self.dialect().engine == Engine::Sqlite => {
                *lock(&self.pool.corruption) = Some(error.to_string());
            }
            Err(_) => {}
        }
        result
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some(mut link) = self.link.take() else { return };
        if !self.in_transaction {
            return self.pool.put_idle(link, self.epoch);
        }
        // Without a runtime, closing the link rolls back.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (pool, epoch, permit) = (Arc::clone(&self.pool), self.epoch, self.permit.take());
        runtime.spawn(async move {
            let rollback = Statement::script("ROLLBACK");
            if within(pool.dialect.deadline, "a rollback", link.fetch(&rollback, true))
                .await
                .is_ok()
            {
                pool.put_idle(link, epoch);
            }
            drop(permit);
        });
    }
}
