//! Polls PostgreSQL's standbys, and remembers them in the database, so that `status` can report a
//! standby that has disappeared.

use casemate_database::Database;
use casemate_health::observation::Standbys;
use casemate_installation::error::Result;

use crate::monitor::{Monitor, lock};
use crate::sources::Sources;

const NOTE: &str = "health/standbys";

/// Stops expecting the standbys that are gone.
pub async fn forget(database: &Database) -> Result<()> {
    Ok(database.set_note(NOTE, None).await?)
}

pub(crate) fn poll(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Some(now) = sources.runtime.block_on(sources.database.replication())? else {
        return Ok(());
    };
    let settings = Standbys {
        synchronous: now.synchronous,
        asynchronous: now.asynchronous(),
        commits_locally: now.commits_locally,
        is_progress_hidden: now.is_progress_hidden(),
        ..Standbys::default()
    };

    let mut last = lock(&sources.last_replication);
    let streaming = last.as_ref().map(|earlier| now.streaming_since(earlier));
    *last = Some(now);
    let streaming = streaming.ok_or("a standby's progress shows only in a second reading")?;

    // The expected set follows additions and replacements, but shrinks only through `forget`.
    let mut expected: Vec<String> = sources.note(NOTE)?.unwrap_or_default();
    if streaming.len() >= expected.len() && streaming != expected {
        sources.set_note(NOTE, &streaming)?;
        expected.clone_from(&streaming);
    }

    let standbys = Standbys { streaming, expected, ..settings };
    monitor.update(|seen| seen.standbys = Some(standbys));
    Ok(())
}
