//! Detects that this front end's zone is partitioned from the other zones.
//!
//! The regular poll of the clusters needs the database. While the database fails, this poll asks
//! the HSMs directly whether they are part of a majority.

use std::time::{Duration, Instant};

use casemate_health::PartitionWatch;
use casemate_installation::error::Result;

use crate::monitor::{Monitor, lock};
use crate::sources::Sources;

const LOG_TARGET: &str = "casemate_cloud::health::partition";
/// Commits are considered to hang if the last one is older than this. A healthy front end commits
/// more often, to renew its lease.
///
/// Waiting for an error would be too slow: an isolated primary still answers reads, and a commit
/// that waits for a standby fails only after 10 seconds.
const COMMIT_AGE_MAX: Duration = Duration::from_secs(4);

#[expect(clippy::unnecessary_wraps, reason = "all polls have this type")]
pub(crate) fn poll(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let mut outage = lock(&sources.database_outage);
    let state = sources.database.state();
    let do_commits_hang = state.last_commit.is_some_and(|at| at.elapsed() > COMMIT_AGE_MAX);
    if state.failure.is_none() && !do_commits_hang {
        *outage = None;
        monitor.update(|seen| seen.is_cut_off = false);
        return Ok(());
    }

    let (began, watch) = outage.get_or_insert_with(|| (Instant::now(), PartitionWatch::default()));
    let counts = sources.installation.clusters.count_in_majority();
    let is_cut_off = watch.advance(began.elapsed(), counts.values().all(|it| *it > 0));

    let seen = &mut *lock(&monitor.polled);
    if is_cut_off && !seen.is_cut_off {
        tracing::warn!(target: LOG_TARGET, "this front end has neither its database nor a majority of HSMs");
    }
    seen.is_cut_off = is_cut_off;

    for (name, count) in counts {
        if let Some(members) =
            seen.service_clusters.get_mut(&name).and_then(|it| it.members.as_mut())
        {
            (members.has_majority, members.healthy) = (count > 0, count);
        }
    }
    Ok(())
}
