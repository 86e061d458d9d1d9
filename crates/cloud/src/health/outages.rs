//! Findings about a pool's hosts, and which other findings only follow from a host that is down.

use casemate_control_plane::Remedy;
use casemate_control_plane::driver::{HostReport, HostState};

use super::finding::{Finding, Findings, Severity, Subject};
use super::observation::Observation;
use super::obstacles;

pub(super) fn is_down(host: &HostReport) -> bool {
    host.needs_repair() && host.version.is_none()
}

fn summary(host: &HostReport) -> String {
    format!("The host {} has a fault.", host.address)
}

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    let Some(hosts) = &seen.hosts else { return };
    for host in hosts.iter().filter(|host| host.needs_repair()) {
        let HostReport { address, zone, fault, .. } = host;
        let action = format!(
            "Repair it. If it is gone for good, replace it in `pool.hosts` with another host in zone {zone}."
        );
        (found.add(Severity::Warning, summary(host), fault.as_ref(), action))
            .about(Subject::Host(*address))
            .then(Remedy::RepairHost { address: *address });
    }
    for (attested, kind) in [(false, "host"), (true, "attested host")] {
        let of_kind = || hosts.iter().filter(|host| host.attested == attested);
        if of_kind().next().is_some() && of_kind().all(|host| host.state != HostState::Free) {
            let summary =
                format!("The pool has no free {kind}, so none that fails can be replaced.");
            let finding = found.add(Severity::Warning, summary, None, "Add one to `pool.hosts`.");
            let members = |zone: &char| of_kind().filter(|host| host.zone == *zone).count();
            let addition = ('a'..='c').min_by_key(members).map(|zone| Remedy::AddHost { zone });
            finding.about(Subject::SpareHosts).remedy.extend(addition);
            if let Some(release) = obstacles::release(seen, None) {
                finding.action = obstacles::or_release(&finding.action, &release);
            }
        }
    }
}

/// A finding that stops calls, or that has a command of its own, stands alone.
pub(super) fn attribute(seen: &Observation, findings: &mut [Finding]) {
    let down = Vec::from_iter(seen.hosts.iter().flatten().filter(|it| is_down(it)));
    for finding in findings {
        if finding.severity <= Severity::Degraded || finding.action.contains("casemate-cloud ") {
            continue;
        }
        let Some(host) = down.iter().find(|host| explains(seen, host, finding)) else { continue };
        // The hosts of one machine fail together.
        let first = down.iter().find(|it| host.machine.is_some() && it.machine == host.machine);
        let cause = summary(first.unwrap_or(host));
        finding.follows_from = Some(cause).filter(|it| *it != finding.summary);
    }
}

fn explains(seen: &Observation, host: &HostReport, finding: &Finding) -> bool {
    let mut daemons = seen.stranded.iter().filter(|it| it.address == host.address);
    match &finding.subject {
        None => false,
        Some(Subject::Host(address)) => *address == host.address,
        Some(Subject::SpareHosts) => true,
        Some(Subject::Daemon(name)) => daemons.any(|it| it.daemon == *name),
        Some(Subject::Cluster(id)) => {
            daemons.any(|it| it.cluster == *id)
                || finding.remedy.contains(&Remedy::AddHost { zone: host.zone })
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::health::{findings, summary};
    use crate::shell::Shell;

    #[test]
    fn a_dead_machine_is_one_finding_with_its_effects() {
        let host = |number: u8, zone, version: Option<&str>| {
            json!({ "address": format!("10.0.0.{number}"), "zone": zone, "machine": zone, "attested": false,
                "state": if version.is_some() { "running" } else { "unusable" },
                "version": version, "fault": version.is_none().then_some("it does not answer") })
        };
        let obstacle = |cluster, zone| {
            json!({ "cluster": cluster, "reason": "no_capacity", "message": "", "action": "Add a host.",
                "remedy": [{ "do": "add_host", "zone": zone }] })
        };
        let seen = json!({
            "phase": "serving", "is_copy": true, "database": { "open": true },
            "hosts": [host(1, "a", Some("1")), host(2, "b", None), host(3, "b", None)],
            "stranded": [{ "cluster": "service-1", "daemon": "d", "zone": "b", "address": "10.0.0.3" }],
            "service_clusters": { "service-1": { "serving": true, "members":
                { "set_up": true, "has_majority": true, "wanted": 3, "healthy": 2 } } },
            "reconciler": { "holder": "a", "blocked": [obstacle("service-1", "b")],
                "exposed": [obstacle("cluster-a", "b"), obstacle("cluster-b", "c")] },
        });
        let seen = serde_json::from_value(seen).unwrap();
        let text = summary::text(&seen, &findings::of(&seen), &Shell::default());
        let lines = |start: &str| Vec::from_iter(text.lines().filter(|it| it.starts_with(start)));
        assert_eq!(
            lines("WARNING"),
            [
                "WARNING: The host 10.0.0.2 has a fault.",
                "WARNING: cluster-b would not survive the loss of a zone."
            ]
        );
        assert_eq!(lines("  Effect: ").len(), 5, "{text}");
        assert!(lines("Keys")[0].ends_with("First: The host 10.0.0.2 has a fault. Repair it."));
    }
}
