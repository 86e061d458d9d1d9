//! Commits, at shutdown, what the HSM holds only in memory: key usage counters and deferred revocations.

use std::time::{Duration, Instant};

use casemate_cluster::Cluster;
use casemate_cluster::daemon::{commit_revocations, report_usage};
use casemate_hsm::{Reader, ReportScope, Time};

/// How long shutdown waits for these writes. An election takes less.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);

/// Commits all that remains.
pub(crate) fn commit(reader: &Reader, cluster: &Cluster, now: Time) {
    reader.end_suspensions();

    let start = Instant::now();
    while !(reader.has_reported_usage() && reader.has_committed_revocations()) {
        if start.elapsed() >= TIMEOUT {
            return warn_of_losses(reader);
        }
        commit_revocations(reader, cluster, now);
        report_usage(reader, cluster, now, ReportScope::All);
        std::thread::sleep(PAUSE);
    }
}

fn warn_of_losses(reader: &Reader) {
    if !reader.has_reported_usage() {
        tracing::warn!("no majority: the latest key use was not logged");
    }
    if !reader.has_committed_revocations() {
        tracing::warn!(
            "no majority: the latest logouts and destroyed session keys were not logged"
        );
    }
}
