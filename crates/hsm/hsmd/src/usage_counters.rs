//! Proposes the HSM's key usage counters to the Raft log.

use std::time::{Duration, Instant};

use casemate_cluster::{Cluster, Committed};
use casemate_hsm::{Proposal, Reader, ReportScope, Time};
use casemate_protocol::Error;

/// How long shutdown waits for the final report. An election takes less.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);

/// Proposes the selected counters, if there are any.
pub(crate) fn report(reader: &Reader, cluster: &Cluster, now: Time, which: ReportScope) {
    let Some(Proposal { entry, finish, .. }) = reader.report_usage(now, which) else { return };
    let done = move |committed: Result<Committed, _>| {
        // After any failure, the next report repeats these counts.
        let applied = committed.as_ref().map_err(|_cause| Error::NoMajority(0));
        drop(finish(applied.map(|committed| committed.reply.as_slice())));
    };
    cluster.propose(entry, Box::new(done));
}

/// Reports all remaining counts at shutdown.
pub(crate) fn report_last(reader: &Reader, cluster: &Cluster, now: Time) {
    let start = Instant::now();
    while !reader.has_reported_usage() {
        if start.elapsed() >= LAST_TIMEOUT {
            tracing::warn!("no majority: the latest key use was not logged");
            return;
        }
        report(reader, cluster, now, ReportScope::All);
        std::thread::sleep(PAUSE);
    }
}
