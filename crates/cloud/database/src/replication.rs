//! Reads the state of streaming replication from a PostgreSQL primary.

use crate::engine::{Engine, Statement};
use crate::{Database, Result};

const PRIMARY: &str = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint, \
    current_setting('synchronous_standby_names'), current_setting('synchronous_commit')";
/// Lists the standbys. Base backups, WAL archivers and logical subscribers are left out, because
/// they cannot take over. A role without `pg_read_all_stats` sees only `pid` and
/// `application_name`.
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
    /// The number of standbys for which a commit waits.
    pub synchronous: usize,
    /// Whether `synchronous_commit` is `local`, so that a commit waits for no standby regardless of
    /// `synchronous`.
    pub commits_locally: bool,
}

impl Replication {
    /// Names the standbys that have stayed connected since the sample `earlier`, and have flushed
    /// all that the primary had written by then. If progress is hidden, being connected suffices.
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

    /// Whether the database role lacks the privilege to see how far the standbys have got.
    #[must_use]
    pub fn is_progress_hidden(&self) -> bool {
        self.standbys.iter().any(|it| it.flushed.is_none())
    }
}

/// Parses the number of synchronous standbys from `synchronous_standby_names`, which is a list of
/// names, optionally in the form `[FIRST|ANY] COUNT (NAMES)`.
fn synchronous_count(setting: &str) -> usize {
    let count = setting.split_once('(').and_then(|(head, _)| head.split_whitespace().last());
    count
        .and_then(|it| it.parse().ok())
        .unwrap_or_else(|| (!setting.trim().is_empty()).into())
}

impl Database {
    /// Samples the state of replication. Returns `None` for SQLite.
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
            // A managed service may refuse these queries. It is then reported as having no standby.
            Err(error) if !error.is_transient() => return Ok(Some(replication)),
            result => result?,
        };

        replication.position = primary.integer(0)?;
        replication.synchronous = synchronous_count(primary.text(1)?);
        // `off` does not count, because each write transaction overrides it with `on`.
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
