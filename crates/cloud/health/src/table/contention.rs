//! Findings about a database that answers, but refuses connections or has a locked table.

use super::{FAILED_CALLS, STALLED_BACKUP, STALLED_WORK};
use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::NotAll;
use crate::row::Claim::Served;
use crate::row::section;

section! {
    "A busy database",
    TABLE_LOCKED("table_locked", Degraded, Page("TableLocked", "5m")) {
        summary: "Another session has locked a table of the database.",
        action: "The calls that need the table fail until that session ends its transaction. \
            `pg_locks` names the session. `REINDEX` and `CREATE INDEX` take no such lock with \
            `CONCURRENTLY`.",
        denies: &[(Served, NotAll, "a table of the database is locked")],
        explains: &[FAILED_CALLS, STALLED_BACKUP, STALLED_WORK, &["database_read_only", "backup_fails"]],
    } example { "database": { "locked_tables": ["kms_grants"] } }
    CONNECTIONS_REFUSED("connections_refused", Warning, Ticket("ConnectionsRefused", "5m")) {
        summary: "The database refuses further connections, so calls wait for the open ones.",
        action: "Raise the limit that is reached, or lower `pool_size` in the database URL. See \
            \"PostgreSQL\" in the manual.",
    } example { "database": { "connection_limit": "max_connections is 20" } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let database = &seen.database;
    if !database.locked_tables.is_empty() {
        found.add(&TABLE_LOCKED, &[]).because(Some(database.locked_tables.join(", ")));
    }
    found.add_failure(&CONNECTIONS_REFUSED, database.connection_limit.as_ref());
}
