//! Findings about the clusters that the reconciler cannot repair alone, and about stray daemons.

use casemate_control_plane::{Obstacle, Remedy};

use super::finding::{Findings, Severity, Subject};
use super::observation::{Observation, is_customers};

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    let Some(reconciler) = &seen.reconciler else { return };
    for obstacle in &reconciler.blocked {
        let Obstacle { cluster, reason, .. } = obstacle;
        // A service cluster that is short of a host still serves, and other findings say how well.
        let is_mild = is_customers(cluster) || reason == "no_capacity";
        let severity = if is_mild { Severity::Warning } else { Severity::Critical };
        add(seen, found, severity, format!("Maintenance of {cluster} is blocked."), obstacle);
    }
    for obstacle in &reconciler.exposed {
        let summary = format!("{} would not survive the loss of a zone.", obstacle.cluster);
        add(seen, found, Severity::Warning, summary, obstacle);
    }
    for cluster in &reconciler.without_recipient {
        let (summary, cause) =
            (format!("{cluster} has no backup."), "Its owner has named no recovery key".into());
        let command = "casemate cluster name-recipients RECOVERY_PUBLIC_KEY \
            --customer-key CUSTOMER_KEY --customer-cert CUSTOMER_CERTIFICATE";
        let action = format!("Ask its owner to run `{command}`.");
        let command = command.split(' ').map(str::to_owned).collect();
        found
            .add(Severity::Warning, summary, Some(&cause), action)
            .then(Remedy::AskCustomer { command });
    }
    if !reconciler.unknown_daemons.is_empty() {
        let commands = reconciler.unknown_remedy.iter().map(|step| format!("`{step}`"));
        let commands = commands.reduce(|all, next| format!("{all}, {next}"));
        let action = format!(
            "Restore a newer database, or go on with {}. Give up a daemon only if its cluster has \
             all its keys.",
            commands.as_deref().unwrap_or("`casemate-cloud cluster adopt`")
        );
        let (summary, names) =
            ("The database does not know some HSMs.", reconciler.unknown_daemons.join(", "));
        let finding = found.add(Severity::Warning, summary, Some(&names), action);
        finding.remedy.clone_from(&reconciler.unknown_remedy);
    }
}

/// The command that frees a host from a daemon that was set aside, optionally in one zone.
pub(super) fn release(seen: &Observation, zone: Option<char>) -> Option<Remedy> {
    let mut hosts = seen.hosts.iter().flatten();
    let host =
        hosts.find(|it| it.set_aside && !it.drained && zone.is_none_or(|zone| it.zone == zone))?;
    let (address, daemon) = (host.address.to_string(), host.daemon.as_ref()?);
    Some(Remedy::run(&["pool", "release", &address, "--daemon", daemon]))
}

pub(super) fn or_release(action: &str, release: &Remedy) -> String {
    format!(
        "{action} Or, if its cluster has all its keys, destroy a daemon that was set aside: `{release}`."
    )
}

fn add(
    seen: &Observation,
    found: &mut Findings,
    severity: Severity,
    summary: String,
    Obstacle { cluster, message, action, remedy, .. }: &Obstacle,
) {
    let finding = found
        .add(severity, summary, Some(message), action)
        .about(Subject::Cluster(cluster.clone()));
    finding.remedy.clone_from(remedy);
    if let [Remedy::AddHost { zone }] = remedy[..]
        && let Some(release) = release(seen, Some(zone))
    {
        finding.action = or_release(action, &release);
    }
}
