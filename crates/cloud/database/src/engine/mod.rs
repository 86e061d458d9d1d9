//! Connections to SQLite and PostgreSQL, and the few places where their SQL differs.

mod checkout;
mod connection;
mod error;
mod link;
mod occupancy;
mod pool;
mod postgres;
mod statement;
mod table_locks;

use std::pin::Pin;
use std::time::Duration;

pub(crate) use self::connection::{Connection, Uncommitted};
pub use self::error::EngineError;
pub(crate) use self::pool::Pool;
pub(crate) use self::statement::{Row, Statement};
pub(crate) use self::table_locks::{Access, TableLocks};

/// A future without its type. Each crate that awaits an `async fn` compiles all the code behind it again.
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
    /// Reads that all see one moment.
    Snapshot,
}

pub(crate) struct Dialect {
    pub(crate) engine: Engine,
    /// How long this process waits for one statement.
    deadline: Duration,
    begin_write: &'static str,
    begin_bulk: &'static str,
    begin_snapshot: &'static str,
    /// Text that sorts by bytes.
    pub(crate) key_type: &'static str,
    pub(crate) bytes_type: &'static str,
    /// The database's clock.
    pub(crate) now: &'static str,
    /// `primary`, `read-only` or `standby`.
    pub(crate) role: &'static str,
    /// Text that differs after a restart or a failover.
    pub(crate) started: &'static str,
    /// Lists the tables that have an index by scope, exactly as releases before 0.8.0 do.
    pub(crate) indexed_tables: &'static str,
    /// The index that a search reads.
    pub(crate) search_columns: &'static str,
    /// The condition that `body` contains a word, and the value to bind as its parameter.
    pub(crate) contains: fn(parameter: usize, word: &str) -> (String, String),
}

/// Longer than the `statement_timeout` of a bulk transaction.
const BULK_DEADLINE: Duration = Duration::from_secs(65);

const SQLITE: Dialect = Dialect {
    engine: Engine::Sqlite,
    // Longer than `busy_timeout`.
    deadline: Duration::from_secs(30),
    begin_write: "BEGIN IMMEDIATE",
    begin_bulk: "BEGIN IMMEDIATE",
    begin_snapshot: "BEGIN",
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

/// Some providers default to commits that a crash loses. Any other setting stays.
macro_rules! begin_durable {
    ($settings:literal) => {
        concat!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; \
             SELECT set_config('synchronous_commit', 'on', true) \
             WHERE current_setting('synchronous_commit') = 'off'; ",
            $settings
        )
    };
}

/// Encloses the reads of one round trip to PostgreSQL that belong to no other transaction. The limits
/// end a server process that nobody waits for any more. The transaction also keeps a pooler from
/// giving the server's connection to another client between two of the reads.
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
    // A front end that is frozen or partitioned can obtain a lock for 4 s more, and then keeps it
    // for 8 s. Other writers therefore resume within 12 s.
    begin_write: begin_durable!(
        "SET LOCAL lock_timeout = '4s'; \
                  SET LOCAL idle_in_transaction_session_timeout = '8s'; \
                  SET LOCAL statement_timeout = '9s'"
    ),
    // A new table joins the existing ones, even if another schema has come before theirs.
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
