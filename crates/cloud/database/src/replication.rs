//! What a PostgreSQL primary shows of its standbys.

use crate::engine::{Engine, Statement};
use crate::{Database, Result};

const PRIMARY: &str = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint, \
    current_setting('synchronous_standby_names'), current_setting('synchronous_commit')";
/// A role without `pg_read_all_stats` sees only `pid` and `application_name`. Backups, WAL archivers
/// and logical subscribers cannot take over.
const STANDBYS: &str = "SELECT pid::bigint, application_name, \
    COALESCE((flush_lsn - '0/0')::bigint, -1), COALESCE(sync_state, '') FROM pg_stat_replication \
    WHERE (state IS NULL OR state = 'streaming' AND replay_lsn IS NOT NULL) \
    AND application_name NOT IN ('pg_basebackup', 'pg_receivewal') \
    AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical') \
    ORDER BY application_name";

struct Standby {
    process: i64,
    name: String,
    flushed: Option<i64>,
    is_asynchronous: bool,
}

/// The state of replication at one moment.
#[derive(Default)]
pub struct Replication {
    position: i64,
    standbys: Vec<Standby>,
    /// For how many standbys a commit waits.
    pub synchronous: usize,
    /// Whether `synchronous_commit` lets a commit wait for none, whatever their number.
    pub commits_locally: bool,
}

impl Replication {
    /// Names the standbys that have stayed connected since `earlier`, and have all its writes.
    #[must_use]
    pub fn streaming_since(&self, earlier: &Self) -> Vec<String> {
        let keeps_up = |standby: &&Standby| {
            earlier.standbys.iter().any(|it| it.process == standby.process)
                && standby.flushed.is_none_or(|flushed| flushed >= earlier.position)
        };
        self.standbys.iter().filter(keeps_up).map(|it| it.name.clone()).collect()
    }

    /// Names the standbys that `synchronous_standby_names` leaves out.
    #[must_use]
    pub fn asynchronous(&self) -> Vec<String> {
        self.standbys.iter().filter(|it| it.is_asynchronous).map(|it| it.name.clone()).collect()
    }

    /// Whether the role can see only that a standby is connected.
    #[must_use]
    pub fn is_progress_hidden(&self) -> bool {
        self.standbys.iter().any(|it| it.flushed.is_none())
    }
}

/// Reads `synchronous_standby_names`: a list of names, optionally as `[FIRST|ANY] COUNT (NAMES)`.
fn synchronous_count(setting: &str) -> usize {
    let count = setting.split_once('(').and_then(|(head, _)| head.split_whitespace().last());
    count
        .and_then(|it| it.parse().ok())
        .unwrap_or_else(|| (!setting.trim().is_empty()).into())
}

impl Database {
    /// `None` for SQLite.
    pub async fn replication(&self) -> Result<Option<Replication>> {
        if self.engine() != Engine::Postgres {
            return Ok(None);
        }
        let mut replication = Replication::default();
        let query = async {
            let mut connection = self.shared.pool.connection();
            let primary = connection.one(Statement::new(PRIMARY)).await?;
            Result::Ok((primary, connection.fetch(Statement::new(STANDBYS)).await?))
        };
        let (primary, rows) = match query.await {
            // A managed service may refuse these queries, and then shows no standby.
            Err(error) if !error.is_transient() => return Ok(Some(replication)),
            result => result?,
        };
        replication.position = primary.integer(0)?;
        replication.synchronous = synchronous_count(primary.text(1)?);
        // Each transaction turns `off` into `on`.
        replication.commits_locally = primary.text(2)? == "local";
        for row in rows {
            replication.standbys.push(Standby {
                process: row.integer(0)?,
                name: row.text(1)?.into(),
                flushed: Some(row.integer(2)?).filter(|it| *it >= 0),
                is_asynchronous: row.text(3)? == "async",
            });
        }
        Ok(Some(replication))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_form_of_the_setting_gives_its_count() {
        let settings = ["", "*", "a, b", "\"a (1)\"", "2 (a, b)", "ANY 2(*)", "FIRST 3 (a, b, c)"];
        assert_eq!(settings.map(super::synchronous_count), [0, 1, 1, 1, 2, 2, 3]);
    }
}
