//! Lists the running front ends, and remembers them in the database, so that `status` can report a
//! front end that has disappeared.

use casemate_control_plane::pool::FRONT_END_LEASES;
use casemate_database::Database;
use casemate_health::Roster;
use casemate_installation::error::Result;
use casemate_installation::front_ends::LEASE_TERM;

use crate::announcement;
use crate::monitor::Monitor;
use crate::sources::Sources;

const NOTE: &str = "health/front-ends";

/// Stops expecting the front ends that are gone.
pub async fn forget(database: &Database) -> Result<()> {
    Ok(database.set_note(NOTE, None).await?)
}

pub(crate) fn poll(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, .. } = sources;
    let running = runtime.block_on(announcement::read(database))?;
    let expired = runtime.block_on(database.expired_leases(FRONT_END_LEASES, LEASE_TERM))?;
    let now = runtime.block_on(database.now())?;

    let known: Roster = sources.note(NOTE)?.unwrap_or_default();
    let roster = known.with(&Vec::from_iter(running.keys()), now);

    let missing = roster.missing(expired).into_iter();
    let missing = missing.map(|(name, renewed)| (name, now.millis_since(renewed) / 1000));
    monitor
        .update(|seen| (seen.front_ends, seen.missing_front_ends) = (running, missing.collect()));

    if roster == known { Ok(()) } else { sources.set_note(NOTE, &roster) }
}
