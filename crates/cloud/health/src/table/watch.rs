//! Findings about changes to a service cluster that the installation did not make.

use casemate_control_plane::{Difference, Remedy};

use crate::finding::Findings;
use crate::observation::{Observation, Phase};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::{No, Unknown};
use crate::row::Claim::Safe;
use crate::row::{Severity, section};

/// A comparison that fails or hangs is reported after this long, which outlasts an HSM's restart.
const UNCHECKED_SECONDS_MAX: i64 = 45;
/// The most differences that a finding names. `status --json` has them all.
const NAMED_MAX: usize = 10;

section! {
    "Changes to service clusters",
    CLUSTER_CHANGED("service_cluster_changed", Critical, Page("ServiceClusterChanged", "0m")) {
        summary: "{A service cluster} has changes that the installation did not make.",
        action: "Unless they are yours, treat the credentials as leaked: shut the intruder out, and \
            replace the credentials. Accept each difference that is deliberate or dealt with: pass \
            its name to `casemate-cloud cluster adopt` with --accept.",
        denies: &[(Safe, No, "someone else has changed a service cluster")],
    } example { "service_clusters": { "service-1": { "watch": { "time": 10_000, "differences":
        [{ "name": "service-1/user/eve", "what": "the installation did not create this user" }] } } } }
    // The delay outlasts a front end that gets the credentials of a rotation late.
    ADMIN_REFUSED("service_admin_refused", Critical, Page("ServiceClusterChanged", "1m")) {
        summary: "{A service cluster} refuses the installation's login as its admin.",
        action: "If you have changed that login, undo the change. Otherwise treat the credentials \
            as leaked: see \"Changes to a service cluster\" in the manual.",
        denies: &[(Safe, No, "a service cluster refuses the installation's admin")],
        explains: &[&["service_cluster_unchecked"]],
    } example { "service_clusters": { "service-1": { "watch": { "time": 10_000, "refusal": "locked" } } } }
    CLUSTER_UNCHECKED("service_cluster_unchecked", Warning, Ticket("ServiceClusterUnchecked", "1m")) {
        summary: "{A service cluster} cannot be checked for changes, and its log is not exported.",
        action: "Fix the cause.",
        denies: &[(Safe, Unknown, "a service cluster is not being checked for changes")],
    } example { "service_clusters": { "service-1": { "watch": { "time": 9_900, "failure": "timeout" } } } }
}

fn describe(differences: &[Difference]) -> String {
    let named = differences.iter().take(NAMED_MAX).map(|it| format!("{}: {}", it.name, it.what));
    let more = differences.len().saturating_sub(NAMED_MAX);
    let more = (more > 0).then(|| format!("`casemate-cloud status --json` names {more} more"));
    Vec::from_iter(named.chain(more)).join(". ")
}

fn judge(seen: &Observation, found: &mut Findings) {
    // While a cluster or the database is out of reach, another finding already says so.
    let is_outage = found.0.iter().any(|it| it.severity <= Severity::Degraded);

    for (name, cluster) in &seen.service_clusters {
        let Some(watch) = &cluster.watch else { continue };

        // An acceptance is a choice and no remedy, because a program may run a remedy.
        if !watch.differences.is_empty() {
            let finding = found.add(&CLUSTER_CHANGED, &[name]);
            finding.because(Some(describe(&watch.differences)));
            let accept = |it: &Difference| Remedy::run(&["cluster", "adopt", "--accept", &it.name]);
            finding.choices.extend(watch.differences.iter().take(NAMED_MAX).map(accept));
        }

        // A thief who changes the admin's login also hides the users that the thief has created.
        if watch.refusal.is_some() {
            found.add(&ADMIN_REFUSED, &[name]).because(watch.refusal.as_ref());
        }

        // Without a front end there is only one attempt.
        let is_overdue = if seen.phase == Phase::NotRunning {
            watch.failure.is_some() && cluster.members.as_ref().is_some_and(|it| it.has_majority)
        } else {
            !is_outage && seen.age(watch.time) > UNCHECKED_SECONDS_MAX
        };
        if is_overdue || watch.refusal.is_some() {
            found
                .add(&CLUSTER_UNCHECKED, &[name])
                .because(watch.refusal.as_ref().or(watch.failure.as_ref()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Report;
    use crate::tests::observation;

    fn is_unchecked(watch: &Value, patch: &Value) -> bool {
        let watch = json!({ "service_clusters": { "service-1": { "watch": watch } } });
        let findings = Report::of(&observation(&[&watch, patch])).findings;
        findings.iter().any(|it| it.id == CLUSTER_UNCHECKED.id)
    }

    #[test]
    fn no_sign_of_a_foreign_admin_leaves_the_keys_safe_or_waits_for_days() {
        let user = json!([{ "name": "service-1/user/eve", "what": "" }]);
        for (member, value) in [("differences", user), ("refusal", json!("locked"))] {
            let watch = json!({ "time": 10_000, member: value });
            let patch = json!({ "service_clusters": { "service-1": { "watch": watch } } });
            let report = Report::of(&observation(&[&patch]));

            assert_eq!(report.claims[&Safe].answer, No, "{member}");
            assert!(matches!(report.findings[0].row.alert, Page(..)), "{member}");
        }
    }

    #[test]
    fn a_check_that_fails_or_hangs_is_reported_within_a_minute_unless_an_outage_explains_it() {
        let failing = json!({ "time": 9_960, "failure": "timeout" });
        let hanging = json!({ "time": 9_950 });
        let outage = json!({ "service_clusters": { "service-1": { "serving": false } } });

        assert!(!is_unchecked(&failing, &json!({})));
        assert!(is_unchecked(&failing, &json!({ "phase": "not_running" })));
        assert!(is_unchecked(&hanging, &json!({})));
        assert!(!is_unchecked(&hanging, &outage));
        assert!(is_unchecked(&json!({ "time": 10_000, "refusal": "locked" }), &outage));
    }
}
