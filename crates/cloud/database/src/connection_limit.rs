//! Tells the operator which limits apply when PostgreSQL refuses further connections.

use std::sync::Mutex;
use std::time::Duration;

use crate::engine::{Connection, Pool, Row, Statement};
use crate::{Result, lock};

/// How long the limit is reported after the last refusal. Refusals happen only under load, so the
/// operator would otherwise miss them.
const REPORTED_FOR: Duration = Duration::from_secs(60);
/// Each poll reads the limits again if the last refusal is more recent than this.
const SURVEYED_FOR: Duration = Duration::from_millis(500);

const LIMITS: &str = "SELECT CAST(current_setting('max_connections') AS BIGINT), \
    (SELECT CAST(rolconnlimit AS BIGINT) FROM pg_roles WHERE rolname = session_user), \
    (SELECT CAST(datconnlimit AS BIGINT) FROM pg_database WHERE datname = current_database())";
const NAMES: [&str; 3] =
    ["max_connections", "the role's CONNECTION LIMIT", "the database's CONNECTION LIMIT"];

/// The server's limits as of the last refusal. They are queried because the server's own message
/// gives no number.
#[derive(Default)]
pub(crate) struct ConnectionLimit(Mutex<Vec<String>>);

fn limits(row: &Row) -> Result<Vec<String>> {
    let mut limits = Vec::new();
    for (column, name) in NAMES.into_iter().enumerate() {
        let limit = row.integer(column)?;
        limits.extend((limit >= 0).then(|| format!("{name} is {limit}")));
    }
    Ok(limits)
}

impl ConnectionLimit {
    /// Reads the limits, if the server has just refused a connection.
    pub(crate) async fn survey(&self, pool: &Pool, mut connection: Connection) {
        let is_unknown = lock(&self.0).is_empty();
        if pool.refusal_within(if is_unknown { REPORTED_FOR } else { SURVEYED_FOR }).is_none() {
            return;
        }

        let row = connection.one(Statement::new(LIMITS)).await;
        if let Ok(limits) = row.and_then(|row| limits(&row)) {
            *lock(&self.0) = limits;
        }
    }

    pub(crate) fn describe(&self, pool: &Pool) -> Option<String> {
        let mut parts = vec![pool.refusal_within(REPORTED_FOR)?];
        parts.extend(lock(&self.0).iter().cloned());
        parts.push(format!("pool_size is {}", pool.size));
        Some(parts.join("; "))
    }
}
