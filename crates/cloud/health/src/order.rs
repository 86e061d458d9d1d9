//! Orders findings so that the operator can follow their remedies from top to bottom: each remedy
//! comes after the remedies that it depends on.

use casemate_control_plane::Remedy;

use crate::acknowledgements::runs_one_of;
use crate::finding::Finding;

/// What a remedy restores. Only results that are a prerequisite of another remedy, or that have
/// prerequisites themselves, are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Repair {
    /// The current credentials and a database, which every command reads.
    Installation,
    /// A service cluster that has its majority.
    ServiceCluster,
    /// The writes that the database or a cluster has lost.
    LostWrites,
    /// A host that trusts the current installation CA.
    HostConfiguration,
    /// A database that knows every daemon.
    Adoption,
    /// The end of a rotation of the credentials.
    Rotation,
    /// Proof that the backup restores the present state with the present recovery key.
    Drill,
}

impl Repair {
    fn of(finding: &Finding) -> Option<Self> {
        let runs = |commands| finding.remedy.iter().any(|step| runs_one_of(commands, step));
        Some(match finding.id {
            // The merge of these findings fetches the credentials before it needs a cluster.
            "credentials_outdated" | "directory_lost" => Self::Installation,
            _ if runs(&["restore all", "restore database"]) => Self::Installation,
            "service_blocked" | "hsms_failed" => Self::ServiceCluster,
            _ if runs(&["restore merge"]) => Self::LostWrites,
            _ if finding.remedy.iter().any(Remedy::configures_host) => Self::HostConfiguration,
            "unknown_hsms" => Self::Adoption,
            _ if runs(&["rotate credentials"]) => Self::Rotation,
            _ if runs(&["backup drill"]) => Self::Drill,
            _ => return None,
        })
    }

    /// The repairs that must be done before this one. A variant may list only earlier variants, so
    /// that no two remedies wait for each other. A cluster's recovery need not list
    /// `HostConfiguration`, because it configures the hosts that it needs in its own steps.
    const fn needs(self) -> &'static [Self] {
        use Repair::{
            Adoption, HostConfiguration, Installation, LostWrites, Rotation, ServiceCluster,
        };
        match self {
            Installation => &[],
            ServiceCluster | HostConfiguration | Adoption => &[Installation],
            LostWrites => &[Installation, ServiceCluster],
            Rotation => &[Installation, ServiceCluster, LostWrites, HostConfiguration, Adoption],
            Self::Drill => &[Installation, ServiceCluster, LostWrites, Rotation],
        }
    }
}

/// Moves the prerequisites of each remedy to just before that remedy, and otherwise keeps the
/// order.
pub(crate) fn after_prerequisites<T>(items: Vec<T>, finding: impl Fn(&T) -> &Finding) -> Vec<T> {
    let mut left = Vec::from_iter(items.into_iter().map(|it| (Repair::of(finding(&it)), it)));
    let mut ordered = Vec::with_capacity(left.len());

    while !left.is_empty() {
        let first_prerequisite = |&index: &usize| {
            let needs = left[index].0?.needs();
            left.iter().position(|(repair, _)| repair.is_some_and(|it| needs.contains(&it)))
        };
        let next = std::iter::successors(Some(0), first_prerequisite).last().unwrap_or_default();
        ordered.push(left.remove(next).1);
    }
    ordered
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};

    use super::*;
    use crate::Report;
    use crate::tests::{Sudo, examples, observation};

    /// Pairs of steps, each given by some of its words. The second step fails or is useless unless
    /// the first was done before it.
    const DEPENDENCIES: [(&str, &str); 9] = [
        ("restore database", "cluster recover"),
        ("cluster recover", "restore merge"),
        ("cluster restart-hsm", "restore merge"),
        ("cluster recover", "--resume"),
        ("restore merge", "--resume"),
        ("pool host-config", "--resume"),
        ("cluster adopt", "--resume"),
        ("restore merge", "backup drill"),
        ("--resume", "backup drill"),
    ];

    fn outdated_host(number: u8, daemon: Option<&str>) -> Value {
        json!({ "address": format!("10.0.0.{number}"), "zone": "a", "attested": false, "version": "1",
            "state": if daemon.is_some() { "running" } else { "unusable" }, "daemon": daemon,
            "fault": "it trusts a former CA", "needs_config": true })
    }

    /// Returns the table's examples that have a remedy, and faults whose remedy comes from the
    /// reconciler.
    fn faults() -> Vec<Value> {
        let recover = Remedy::run(&["cluster", "recover"]).with_recovery_key();
        let lost = json!({ "cluster": "service-1", "reason": "majority_lost", "message": "",
            "action": "", "remedy": [Remedy::StopFrontEnds, recover, Remedy::StartFrontEnds] });
        let adopt = Remedy::run(&["cluster", "adopt", "cluster-a"]);
        let mut all = vec![
            json!({ "reconciler": { "blocked": [lost] } }),
            json!({ "reconciler": { "unknown_daemons": ["d"], "unknown_remedy": [adopt] } }),
            json!({ "hosts": [outdated_host(8, Some("d")), outdated_host(9, None)] }),
        ];

        let has_remedy = |patch: &Value| {
            Report::of(&observation(&[patch])).findings.iter().any(|it| !it.remedy.is_empty())
        };
        all.extend(examples().map(|(_, patch)| patch).filter(has_remedy));
        all
    }

    /// Asserts that `steps` respect all dependencies, and returns the dependencies that occurred.
    fn assert_ordered(steps: &[String]) -> Vec<(&'static str, &'static str)> {
        let has_words = |step: &String, words| format!("{step} ").contains(&format!("{words} "));
        let mut found = Vec::new();
        for (earlier, later) in DEPENDENCIES {
            let last = steps.iter().rposition(|it| has_words(it, earlier));
            let first = steps.iter().position(|it| has_words(it, later));
            if let Some((last, first)) = last.zip(first) {
                assert!(last < first, "`{later}` precedes `{earlier}` in {steps:#?}");
                found.push((earlier, later));
            }
        }
        found
    }

    #[test]
    fn no_remedy_precedes_one_that_it_depends_on_for_any_two_faults_during_a_rotation_or_not() {
        let faults = faults();
        let pairs = faults
            .iter()
            .enumerate()
            .flat_map(|(at, one)| faults[..at].iter().map(move |it| (one, it)));
        let mut tested = BTreeSet::new();

        for ((one, other), is_rotating) in pairs.flat_map(|pair| [(pair, false), (pair, true)]) {
            let seen = observation(&[one, other, &json!({ "rotating_credentials": is_rotating })]);
            let report = Report::of(&seen);
            // This finding's merge only fetches the credentials, so it rightly precedes a recovery.
            if report.count("credentials_outdated") > 0 {
                continue;
            }

            let steps = report.findings.iter().flat_map(|it| &it.remedy).map(ToString::to_string);
            tested.extend(assert_ordered(&Vec::from_iter(steps)));

            let text = crate::text(&seen, &report, &Sudo);
            let lines =
                text.lines().filter(|it| it.starts_with("  Run: ") || it.starts_with("  Do: "));
            assert_ordered(&Vec::from_iter(lines.map(String::from)));
        }
        assert_eq!(tested, DEPENDENCIES.into());
    }

    #[test]
    fn outdated_credentials_precede_every_repair_that_reads_them() {
        let outdated = json!({ "backup": { "is_retired": true, "failure": "retired" } });
        for fault in faults() {
            let findings = Report::of(&observation(&[&fault, &outdated])).findings;
            let first = findings.iter().find_map(Repair::of);
            let is_listed = findings.iter().any(|it| it.id == "credentials_outdated");
            assert!(!is_listed || first == Some(Repair::Installation), "{findings:#?}");
        }
    }

    #[test]
    fn no_two_repairs_wait_for_each_other() {
        let mut left = vec![Repair::Drill];
        while let Some(repair) = left.pop() {
            assert!(repair.needs().iter().all(|it| *it < repair), "{repair:?}");
            left.extend(repair.needs());
        }
    }

    #[test]
    fn an_outdated_spare_needs_its_configuration_and_no_further_host() {
        let seen = observation(&[&json!({ "hosts": [outdated_host(9, None)] })]);
        let report = Report::of(&seen);
        let remedies = Vec::from_iter(report.findings.iter().map(|it| (it.id, json!(it.remedy))));

        let steps = json!([{ "do": "repair_host", "address": "10.0.0.9", "needs_config": true }]);
        assert_eq!(remedies, [("host_fault", steps.clone()), ("no_spare_host", steps)]);
        assert!(!crate::text(&seen, &report, &Sudo).contains("`pool.hosts`"));
    }
}
