//! Connections to SQLite and PostgreSQL, and the few places where their SQL differs.
//!
//! A `Link` is one physical connection, and the `Pool` lends links. The rest of the crate uses a
//! `Connection`, which borrows a link at its first round trip, enforces deadlines and tracks the
//! open transaction. A `Dialect` holds the SQL that is specific to an engine.

mod checkout;
mod connection;
mod error;
mod link;
mod occupancy;
mod pool;
mod postgres;
mod sqlite;
mod statement;
mod table_locks;

use std::pin::Pin;
use std::time::Duration;

pub(crate) use self::connection::{Connection, Uncommitted};
pub use self::error::EngineError;
pub(crate) use self::pool::Pool;
pub use self::postgres::url_parameter;
pub(crate) use self::statement::{Row, Statement};
pub(crate) use self::table_locks::{Access, TableLocks};

/// A boxed future. Public methods return it to save compile time, because each crate that awaits an
/// `async fn` compiles all the code behind it again.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = crate::Result<T>> + Send + 'a>>;

/// The database system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// A file on this machine.
    Sqlite,
    /// A server.
    Postgres,
}

/// What a transaction is for. It decides the isolation and the server's time limits.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Write,
    /// A migration or an import.
    Bulk,
    /// Reads that all see the same snapshot of the database.
    Snapshot,
}

/// The SQL fragments and time limits that differ between the engines.
pub(crate) struct Dialect {
    pub(crate) engine: Engine,
    /// How long this process waits for one statement.
    deadline: Duration,
    begin_write: &'static str,
    begin_bulk: &'static str,
    begin_snapshot: &'static str,
    /// A condition that holds in a write transaction, and fails its statement outside one.
    /// PostgreSQL would commit a pipelined write at once if it had refused the `BEGIN` before it.
    pub(crate) in_write: &'static str,
    /// The column type of ids and scopes: text that sorts by its bytes.
    pub(crate) key_type: &'static str,
    pub(crate) bytes_type: &'static str,
    /// An expression for the database's clock, in Unix milliseconds.
    pub(crate) now: &'static str,
    /// An expression for the server's role: `primary`, `read-only` or `standby`.
    pub(crate) role: &'static str,
    /// An expression for a text that changes when the server restarts or fails over.
    pub(crate) started: &'static str,
    /// Lists the tables that have an index by scope, exactly as releases before 0.8.0 do.
    pub(crate) indexed_tables: &'static str,
    /// The columns of the index that a search reads.
    pub(crate) search_columns: &'static str,
    /// Returns the SQL condition that `body` contains `word`, and the value to bind to the
    /// condition's parameter.
    pub(crate) contains: fn(parameter: usize, word: &str) -> (String, String),
}

/// The deadline for a statement of a bulk transaction. It exceeds the server's `statement_timeout`,
/// so that the server gives up first.
const BULK_DEADLINE: Duration = Duration::from_secs(65);

const SQLITE: Dialect = Dialect {
    engine: Engine::Sqlite,
    // This exceeds `busy_timeout`, so that SQLite gives up first.
    deadline: Duration::from_secs(30),
    begin_write: "BEGIN IMMEDIATE",
    begin_bulk: "BEGIN IMMEDIATE",
    begin_snapshot: "BEGIN",
    in_write: "true",
    key_type: "TEXT",
    bytes_type: "BLOB",
    now: "CAST(unixepoch('subsec') * 1000 AS INTEGER)",
    role: "'primary'",
    started: "''",
    indexed_tables: "SELECT tbl_name FROM sqlite_master \
                     WHERE type = 'index' AND name = tbl_name || '_by_scope' ORDER BY 1",
    // A covering index and GLOB take half the time of table lookups and instr.
    search_columns: "scope, id, body",
    contains: |parameter, word| {
        let literal = word.replace('[', "[[]").replace('*', "[*]").replace('?', "[?]");
        (format!("body GLOB ${parameter}"), format!("*{literal}*"))
    },
};

/// Starts a transaction whose commit survives a crash. Some providers set `synchronous_commit` to
/// `off`, which this overrides. Any other value is left as it is.
macro_rules! begin_durable {
    ($settings:literal) => {
        concat!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL casemate.writes = on; \
             SELECT set_config('synchronous_commit', 'on', true) \
             WHERE current_setting('synchronous_commit') = 'off'; ",
            $settings
        )
    };
}

/// Starts the transaction that encloses a round trip of reads to PostgreSQL, if the caller has no
/// transaction open. Its time limits end the server's work when the client has stopped waiting. The
/// transaction also keeps a pooler from giving the server connection to another client between two
/// of the reads.
fn begin_reads(deadline: Duration) -> String {
    let limit = deadline.saturating_sub(Duration::from_millis(500)).as_millis();
    format!(
        "BEGIN; SET LOCAL lock_timeout = '4s'; SET LOCAL statement_timeout = {limit}; \
         SET LOCAL idle_in_transaction_session_timeout = {limit}"
    )
}

// Settings and locks last for one transaction, so that a pooler may share server connections.
const POSTGRES: Dialect = Dialect {
    engine: Engine::Postgres,
    deadline: Duration::from_secs(10),
    // If a front end freezes or is partitioned, its transaction can still obtain a lock within 4 s,
    // and then keeps the lock for 8 s. Other writers therefore resume within 12 s.
    begin_write: begin_durable!(
        "SET LOCAL lock_timeout = '4s'; \
                  SET LOCAL idle_in_transaction_session_timeout = '8s'; \
                  SET LOCAL statement_timeout = '9s'"
    ),
    // The search path is set to the schema of the existing tables, so that new tables are created
    // there even if another schema has since come before it in the path.
    begin_bulk: begin_durable!(
        "SET LOCAL lock_timeout = '20s'; \
                 SET LOCAL idle_in_transaction_session_timeout = '15s'; \
                 SET LOCAL statement_timeout = '60s'; SET LOCAL client_min_messages = warning; \
                 SELECT pg_advisory_xact_lock(2223); \
                 SELECT set_config('search_path', relnamespace::regnamespace::text, true) \
                 FROM pg_class \
                 WHERE oid = to_regclass('unsealed') AND pg_has_role(relowner, 'USAGE')"
    ),
    begin_snapshot: "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
                     SET LOCAL lock_timeout = '4s'; \
                     SET LOCAL idle_in_transaction_session_timeout = '5min'; \
                     SET LOCAL statement_timeout = '9s'",
    in_write: "CAST(current_setting('casemate.writes') AS BOOLEAN)",
    key_type: "TEXT COLLATE \"C\"",
    bytes_type: "BYTEA",
    now: "CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS BIGINT)",
    role: "CASE WHEN pg_is_in_recovery() THEN 'standby' \
           WHEN current_setting('transaction_read_only') = 'on' THEN 'read-only' \
           ELSE 'primary' END",
    started: "CAST(EXTRACT(EPOCH FROM pg_postmaster_start_time()) AS TEXT)",
    indexed_tables: "SELECT CAST(tablename AS TEXT) FROM pg_indexes \
                     WHERE schemaname = current_schema() AND indexname = tablename || '_by_scope' \
                     ORDER BY tablename",
    // An index row is limited to 2,704 bytes, which a body can exceed.
    search_columns: "scope, id",
    contains: |parameter, word| (format!("strpos(body, ${parameter}) > 0"), word.into()),
};
