//! The poll that compares each service cluster with what the installation has made. On a front end,
//! the poll also exports the clusters' management logs.

use casemate_aws_wire::Timestamp;
use casemate_control_plane::{Inspection, Inspector};
use casemate_health::observation::Watch;
use casemate_installation::error::Result;

use crate::monitor::Monitor;
use crate::sources::Sources;

fn update(monitor: &Monitor, cluster: &str, change: impl FnOnce(&mut Watch)) {
    let first = || Watch { time: Timestamp::now().seconds(), ..Watch::default() };
    monitor.update(|seen| {
        let cluster = seen.service_clusters.entry(cluster.to_owned()).or_default();
        change(cluster.watch.get_or_insert_with(first));
    });
}

/// A failure is stored with its cluster, so that it keeps no other cluster from being examined. The
/// differences that were last found then stay.
pub(crate) fn poll(monitor: &Monitor, Sources { installation, .. }: &Sources) -> Result<()> {
    let inspector =
        if monitor.events.get().is_some() { Inspector::FrontEnd } else { Inspector::Status };

    for name in installation.service_access.known_clusters()? {
        // The time starts before the first attempt, so that an attempt that hangs is reported too.
        update(monitor, &name, |_| ());

        let result = installation.watch.inspect(&name, inspector);
        update(monitor, &name, |watch| match result {
            Ok(Inspection { differences, refusal }) => {
                *watch =
                    Watch { time: Timestamp::now().seconds(), differences, refusal, failure: None };
            }
            Err(error) => watch.failure = Some(error.to_string()),
        });
    }
    Ok(())
}
