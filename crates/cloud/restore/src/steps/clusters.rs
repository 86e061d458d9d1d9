//! Restores the HSM clusters, and checks that they hold the material of every KMS key.

use std::collections::BTreeSet;

use casemate_backup::{Archive, Plan};
use casemate_control_plane::RestoreOutcome;
use casemate_control_plane::model::{Cluster, ClusterState};
use casemate_installation::backup::stored_copies::StoredCopies;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::report::Report;
use casemate_installation::{Backend, keys, recovery_key};
use casemate_kms::Inventory;
use casemate_restore_rules::Fact;
use casemate_restore_rules::restore::unchecked_reason;

use crate::source::Source;

/// Chooses a copy of each cluster, starts HSMs from those copies, and waits for them. Returns the
/// clusters that only their customers can restore.
///
/// It fails if a service cluster does not come back. A customer's cluster that fails is only
/// reported, so that the others still return.
pub(super) fn restore(
    backend: &Backend,
    plan: &Plan,
    mut archive: Archive,
    source: &Source,
    report: &Report,
) -> Result<Vec<String>> {
    let installation = &backend.installation;
    let keys = source.keys()?;

    archive.read_as(&recovery_key::identity(&backend.config.hsms)?);
    let store = StoredCopies::selected(archive, source.selection());
    let clusters = backend.runtime.block_on(backend.database.all::<Cluster>())?;

    let mut wanted = BTreeSet::from_iter(installation.clusters.deployed()?);
    wanted.extend(installation.clusters.service_clusters()?);
    for cluster in wanted {
        report.progress.step(&format!("Reading the copies of {cluster}"));

        // The downloaded file's name identifies the attempt. A restore that continues with the
        // same download keeps the HSMs that it has already started.
        let attempt = plan.clusters.get(&cluster).and_then(|path| path.file_name()?.to_str());
        let prepared =
            installation.restorer.prepare(&cluster, &store, &keys, attempt.unwrap_or("none"));
        if let Some(copy) = prepared.context(&cluster)? {
            report.recovered(&copy);
        }
    }
    installation.restorer.prepare_idle_clusters(&store)?;

    let outcomes = installation.restorer.finish(&keys, &|step| report.step(step));
    let outcomes = outcomes.inspect_err(|error| report.list_outdated_hosts(error))?;
    Ok(report_outcomes(outcomes, plan, &clusters, report))
}

/// Reports what became of each cluster, and returns those that wait for their customers.
/// `clusters` are the records as the backup had them.
fn report_outcomes(
    outcomes: impl IntoIterator<Item = (String, RestoreOutcome)>,
    plan: &Plan,
    clusters: &[Cluster],
    report: &Report,
) -> Vec<String> {
    // A cluster that was never activated has no keys to lose.
    let was_active = |id: &String| {
        use ClusterState::{Active, Degraded, UpdateInProgress};
        let mut known = clusters.iter().filter(|cluster| cluster.id == *id);
        plan.clusters.contains_key(id)
            || known.any(|it| matches!(it.state, Active | Degraded | UpdateInProgress))
    };

    let mut waiting = Vec::new();
    for (cluster, outcome) in outcomes {
        match outcome {
            RestoreOutcome::Restored => report.note(format!("{cluster} is restored.")),
            RestoreOutcome::WaitsForCustomer => {
                report.advise(format!("{cluster} waits for its customer's recovery key."));
                waiting.push(cluster);
            }
            RestoreOutcome::WaitsForPool => {
                report.advise(format!(
                    "{cluster} waits for its customer, and for a pool with attested hosts."
                ));
                waiting.push(cluster);
            }
            RestoreOutcome::Failed(cause) => {
                report.add(Fact::NotRestored {
                    cluster: &cluster,
                    cause: &cause,
                    had_keys: was_active(&cluster),
                });
            }
        }
    }
    waiting
}

/// Compares the database's KMS keys with the material in the clusters, and reports each
/// difference. The keys in the `waiting` clusters cannot be checked, which is not a failure.
pub(super) fn check_keys(backend: &Backend, waiting: &[String], report: &Report) -> Result<()> {
    report.note("Checking that every KMS key has its material.");
    for inventory in keys::inventories(backend, &report.progress, |_| true)? {
        let Inventory { location, cluster_id, unchecked, failure, .. } = &inventory;
        let waits = cluster_id.iter().any(|id| waiting.contains(id));
        let keys = unchecked.len();

        match unchecked_reason(waits, failure.as_deref(), keys) {
            Some(reason) => report.add(Fact::Unchecked { location, keys, reason }),
            None => keys::differences(&inventory).for_each(|it| report.add(it)),
        }
    }
    Ok(())
}
