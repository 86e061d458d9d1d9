//! The handle of a database, and the steps of opening it.

use std::sync::{Arc, Mutex, PoisonError};

use casemate_aws_wire::UnixMillis;

use crate::authentication::Authenticator;
use crate::engine::{Engine, Pool, Row, Statement};
use crate::journal::feed::Feed;
use crate::locks::Queues;
use crate::monitor::Health;
use crate::presumption::Presumptions;
use crate::properties::{self, Property};
use crate::transaction::Waiting;
use crate::{Error, OnUse, Result, Schema, journal, merge, monitor, schema};

/// The tables of this crate's records.
pub const SCHEMAS: &[&Schema] = &[&journal::lost::SCHEMA, &merge::SCHEMA];

/// A handle on the database. Clones share the connection pool, the locks and the journal's feed.
#[derive(Clone)]
pub struct Database {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) pool: Arc<Pool>,
    pub(crate) queues: Queues,
    pub(crate) waiting: Waiting,
    pub(crate) presumptions: Presumptions,
    pub(crate) feed: Feed,
    pub(crate) health: Health,
    pub(crate) authenticator: Authenticator,
    pub(crate) on_use: Arc<OnUse>,
}

/// Logs each warning only once, because a front end tries to open its database repeatedly until the
/// server answers.
fn log_once(warnings: &[String]) {
    static LOGGED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    for warning in warnings.iter().filter(|it| !logged.contains(it)) {
        tracing::warn!("{warning}");
    }
    if !warnings.is_empty() {
        *logged = warnings.to_vec();
    }
}

impl Database {
    /// Opens `sqlite:PATH?mode=rwc` or `postgres://...` and starts following its journal.
    pub async fn open(url: &str) -> Result<Self> {
        let database = Self::open_unfinished(url).await?;
        let mut connection = database.shared.pool.connection();
        let import_source = properties::get(&mut connection, Property::ImportSource).await?;
        match import_source {
            Some(source) => Err(Error::ImportUnfinished(source)),
            None => Ok(database),
        }
    }

    /// Fails if [`Self::open`] would refuse `url`, without connecting.
    pub fn check_url(url: &str) -> Result<()> {
        Pool::new(url).map(drop)
    }

    /// Opens a database without migrating it or following its journal.
    fn open_unmigrated(url: &str) -> Result<Self> {
        let pool = Pool::new(url)?;
        let queues = Queues::new(pool.dialect.engine, pool.size);
        let health = Health::default();
        let authenticator = Authenticator::default();
        let waiting = Waiting::default();
        let feed = Feed::new();
        let on_use = OnUse::new();
        let presumptions = Presumptions::default();
        let shared =
            Shared { pool, queues, waiting, presumptions, feed, health, authenticator, on_use };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Like [`Self::open`], but accepts a database with an unfinished import.
    pub(crate) async fn open_unfinished(url: &str) -> Result<Self> {
        let database = Self::open_unmigrated(url)?;
        // The warnings are logged before connecting, because one of them may explain a refused
        // login.
        log_once(&database.shared.pool.warnings);

        database.migrate(&schema::OWN).await?;
        database.migrate(journal::schema(database.engine())).await?;
        database.permit_publication().await;
        database.migrate_all(SCHEMAS).await?;

        monitor::start(&database).await?;
        Ok(database)
    }

    /// Lets the database's credentials change while the process runs. When PostgreSQL refuses a new
    /// connection, the pool calls `read_url`, which may block, and takes the user and the password
    /// from the URL that it returns. Only the first call of this method has an effect.
    pub fn follow_login(&self, read_url: impl Fn() -> Option<String> + Send + Sync + 'static) {
        self.shared.pool.follow_login(Arc::new(read_url));
    }

    /// The database system.
    #[must_use]
    pub fn engine(&self) -> Engine {
        self.shared.pool.dialect.engine
    }

    /// The database's clock. SQLite's is the clock of this process.
    pub async fn now(&self) -> Result<UnixMillis> {
        self.shared.pool.connection().now().await
    }

    /// Runs a statement that only reads.
    pub(crate) async fn read(&self, statement: Statement<'_>) -> Result<Vec<Row>> {
        self.shared.pool.connection().fetch(statement).await
    }
}
