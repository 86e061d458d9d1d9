//! Proposes the HSM's last key usage counters to the Raft log, at shutdown.

use std::time::{Duration, Instant};

use casemate_cluster::Cluster;
use casemate_cluster::daemon::report_usage;
use casemate_hsm::{Reader, ReportScope, Time};

/// How long shutdown waits for the final report. An election takes less.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);

/// Reports all remaining counts at shutdown.
pub(crate) fn report_last(reader: &Reader, cluster: &Cluster, now: Time) {
    let start = Instant::now();
    while !reader.has_reported_usage() {
        if start.elapsed() >= LAST_TIMEOUT {
            tracing::warn!("no majority: the latest key use was not logged");
            return;
        }
        report_usage(reader, cluster, now, ReportScope::All);
        std::thread::sleep(PAUSE);
    }
}
