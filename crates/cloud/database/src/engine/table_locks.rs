//! Keeps statements away from the tables that another session has locked, as `REINDEX` does.
//!
//! A statement that waits for a table occupies a connection, and a write also holds its account's
//! lock. Enough such statements would stop the calls that need only other tables. A slow statement
//! therefore makes the polling task run a *survey*, which asks PostgreSQL for the locked tables.
//! Once a lock has lasted for [`GRACE`], the statements that it would block fail without being
//! sent.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::{Connection, Statement};
use crate::{Error, Result, lock};

/// A round trip that takes longer may be waiting for a table.
pub(super) const SLOW: Duration = Duration::from_secs(1);
/// How long a lock must last before statements fail instead of waiting for it. The sum of this,
/// [`SLOW`] and two poll intervals is less than `lock_timeout`. The lock is therefore known before
/// the first waiting statements time out and others take their place.
const GRACE: Duration = Duration::from_millis(1_500);

/// Lists the tables whose writes are blocked by a lock, each with the number of locks that also
/// block reads. A lock on an index counts for its table. A lock that is requested but not granted
/// counts too, because later statements queue behind it. Row locks do not count.
const SURVEY: &str = "SELECT CAST(relname AS TEXT), \
    COUNT(*) FILTER (WHERE mode = 'AccessExclusiveLock') FROM pg_locks \
    LEFT JOIN pg_index ON indexrelid = relation \
    JOIN pg_class ON pg_class.oid = COALESCE(indrelid, relation) \
    WHERE locktype = 'relation' \
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
    AND pg_table_is_visible(pg_class.oid) GROUP BY relname";

/// What a statement does with a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

struct TableLock {
    first_seen: Instant,
    blocks_reads: bool,
}

#[derive(Default)]
pub(crate) struct TableLocks {
    /// Set by a slow round trip, until the next survey.
    is_suspected: AtomicBool,
    tables: Mutex<BTreeMap<String, TableLock>>,
}

/// Lists the tables that `sql` reads or writes. It relies on this crate's statements spelling
/// keywords in capitals, and never quoting a name.
fn accesses(sql: &str) -> impl Iterator<Item = (&str, Access)> {
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && it != '_';
    let words = sql.split(is_separator).filter(|word| !word.is_empty());

    words
        .scan(["", ""], |before, word| {
            let access = match *before {
                ["DELETE", "FROM"] | [_, "INTO" | "UPDATE"] => Some(Access::Write),
                [_, "FROM" | "JOIN"] => Some(Access::Read),
                _ => None,
            };
            *before = [before[1], word];
            Some(access.map(|access| (word, access)))
        })
        .flatten()
}

impl TableLocks {
    pub(super) fn suspect(&self) {
        self.is_suspected.store(true, Ordering::Relaxed);
    }

    /// Fails if a lock that has lasted for [`GRACE`] would block this access.
    pub(crate) fn check(&self, table: &str, access: Access) -> Result<()> {
        let is_blocked = lock(&self.tables).get(table).is_some_and(|held| {
            held.first_seen.elapsed() >= GRACE && (held.blocks_reads || access == Access::Write)
        });
        if is_blocked { Err(Error::TableLocked(table.into())) } else { Ok(()) }
    }

    /// Like [`Self::check`], for each table that `statement` names.
    pub(super) fn check_statement(&self, statement: &Statement<'_>) -> Result<()> {
        if lock(&self.tables).is_empty() {
            return Ok(());
        }
        accesses(&statement.sql).try_for_each(|(table, access)| self.check(table, access))
    }

    /// The tables on which statements fail.
    pub(crate) fn names(&self) -> Vec<String> {
        let tables = lock(&self.tables);
        let lasting = tables.iter().filter(|(_, held)| held.first_seen.elapsed() >= GRACE);
        lasting.map(|(name, _)| name.clone()).collect()
    }

    /// Asks the server for its locks, if a statement was slow or the last survey has found any.
    pub(crate) async fn survey(&self, mut connection: Connection) {
        let is_suspected = self.is_suspected.swap(false, Ordering::Relaxed);
        if !is_suspected && lock(&self.tables).is_empty() {
            return;
        }

        // If the survey fails, all locks are forgotten. Statements are then sent again, and the
        // server's timeouts limit their waits.
        let rows = connection.fetch(Statement::new(SURVEY)).await.unwrap_or_default();
        let found = rows.iter().map(|row| Ok((row.text(0)?, row.integer(1)? > 0)));
        self.replace(found.filter_map(Result::ok), Instant::now());
    }

    pub(crate) fn forget(&self) {
        lock(&self.tables).clear();
    }

    /// Stores the result of a survey. A lock that was already known keeps its age, unless it has
    /// begun to block reads.
    fn replace<'a>(&self, found: impl IntoIterator<Item = (&'a str, bool)>, now: Instant) {
        let mut tables = lock(&self.tables);
        let earlier = std::mem::take(&mut *tables);

        for (name, blocks_reads) in found {
            let same = earlier.get(name).filter(|held| held.blocks_reads || !blocks_reads);
            let first_seen = same.map_or(now, |held| held.first_seen);
            tables.insert(name.into(), TableLock { first_seen, blocks_reads });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(locks: &TableLocks, sql: &str) -> bool {
        locks.check_statement(&Statement::new(sql)).is_ok()
    }

    #[test]
    fn a_lock_stops_only_the_statements_that_it_would_block() {
        let locks = TableLocks::default();
        locks.replace([("grants", true), ("keys", false)], Instant::now() - GRACE);

        for sql in [
            "SELECT id FROM grants",
            "SELECT (SELECT body FROM grants WHERE id = column1) FROM (VALUES ($1)) AS wanted",
            "DELETE FROM other WHERE id IN (SELECT id FROM grants)",
            "DELETE FROM keys",
            "INSERT INTO keys VALUES ($1)",
            "UPDATE keys SET body = $1",
        ] {
            assert!(!passes(&locks, sql), "{sql}");
        }
        for sql in [
            "SELECT id FROM keys",
            "SELECT grants FROM grants_by_key",
            "DELETE FROM other WHERE id IN (SELECT id FROM keys)",
        ] {
            assert!(passes(&locks, sql), "{sql}");
        }
    }

    #[test]
    fn a_lock_counts_from_its_first_survey_until_one_that_lacks_it() {
        let (locks, now) = (TableLocks::default(), Instant::now());
        let future = now + Duration::from_secs(3_600);

        locks.replace([("old", true), ("ended", true), ("stronger", false)], now - GRACE);
        locks.replace([("old", true), ("new", true), ("stronger", true)], future);

        assert_eq!(locks.names(), ["old"]);
    }
}
