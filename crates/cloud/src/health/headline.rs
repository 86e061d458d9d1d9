//! The first line of `status`: whether keys are served, whether they are safe, and what to do first.

use super::continuity::has_diverged;
use super::finding::{Finding, Severity};
use super::findings::BACKUP_LAG_SECONDS;
use super::observation::{Observation, Phase};

fn lacks_material(seen: &Observation) -> bool {
    seen.checks.iter().flat_map(|it| &it.keys.locations).any(|it| it.missing > 0)
}

fn served(seen: &Observation, findings: &[Finding]) -> &'static str {
    let count = |severity| findings.iter().filter(|it| it.severity == severity).count();
    let silent = seen.service_clusters.values().filter(|it| it.serving == Some(false)).count();
    let is_partial = silent == count(Severity::Unavailable) && silent < seen.service_clusters.len();
    if count(Severity::Unavailable) > 0 && !is_partial {
        let has_others = seen.front_ends.keys().any(|name| *name != seen.front_end);
        if has_others && seen.phase != Phase::Serving { "not by this front end" } else { "no" }
    } else if silent > 0 || lacks_material(seen) {
        "not all"
    } else if count(Severity::Degraded) > 0 {
        "yes, but writes fail"
    } else {
        "yes"
    }
}

/// Whether every key would survive the loss of all HSMs and of the database.
fn safe(seen: &Observation) -> &'static str {
    let Some(backup) = &seen.backup else { return "no, there is no backup store" };
    if seen.hand_over.is_some() || seen.needed_restore.is_some() || !seen.database.open {
        "unknown"
    } else if has_diverged(seen) {
        "no, writes were lost"
    } else if lacks_material(seen) {
        "no, key material is missing"
    } else if !seen.records.refused.is_empty() {
        "no, records are not authentic"
    } else if backup.failure.is_some()
        || backup.second_writer.is_some()
        || backup.read_back.failure.is_some()
    {
        "no, the backup fails"
    } else if backup.streams.values().any(|it| it.lag() > BACKUP_LAG_SECONDS) {
        "no, the backup is not current"
    } else if seen.reconciler.iter().any(|it| !it.without_recipient.is_empty()) {
        "no, a cluster has no backup"
    } else if seen.store_beside_hsms {
        "no, the backup shares the HSMs' disk"
    } else {
        "yes"
    }
}

/// `worst` is the first finding that `status` shows.
fn first(worst: &Finding, findings: &[Finding]) -> String {
    // Once the reconciler has examined a cluster, its finding has the exact repair.
    let is_repair =
        |it: &&Finding| it.subject.is_some() && it.subject == worst.subject && it.has_command();
    let action = &findings.iter().find(is_repair).unwrap_or(worst).action;
    let sentence = action.split_inclusive(". ").next().unwrap_or_default();
    format!("First: {} {}", worst.summary, sentence.trim_end())
}

pub(super) fn text(seen: &Observation, findings: &[Finding], worst: Option<&Finding>) -> String {
    let advice = worst.map_or_else(|| "Nothing to do.".into(), |it| first(it, findings));
    format!("Keys served: {}. Keys safe: {}. {advice}", served(seen, findings), safe(seen))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::health::findings::tests::observation;
    use crate::health::{findings, summary};
    use crate::shell::Shell;

    fn status(changes: &[(&str, Value)], shell: &Shell) -> String {
        let seen = observation(changes);
        summary::text(&seen, &findings::of(&seen), shell)
    }

    #[test]
    fn the_first_line_answers_three_questions() {
        let one_silent =
            json!({ "service-1": { "serving": true }, "service-2": { "serving": false } });
        for (pointer, value, start) in [
            ("/started", json!(0), "yes. Keys safe: yes. Nothing to do.\n"),
            (
                "/backup",
                json!(null),
                "yes. Keys safe: no, there is no backup store. First: There is",
            ),
            ("/phase", json!("not_running"), "no. Keys safe: yes. First: No front end runs"),
            ("/database/failure", json!("read-only"), "yes, but writes fail. Keys safe: yes."),
            ("/service_clusters/service-1/serving", json!(false), "no. Keys safe: yes."),
            ("/service_clusters", one_silent, "not all. Keys safe: yes."),
            (
                "/backup/streams/metadata/lag_seconds",
                json!(301),
                "yes. Keys safe: no, the backup is not",
            ),
            (
                "/reconciler",
                json!({ "holder": "a", "lost_writes": "" }),
                "yes. Keys safe: no, writes were",
            ),
        ] {
            let text = status(&[(pointer, value)], &Shell::default());
            assert!(text.starts_with(&format!("Keys served: {start}")), "{text}");
        }
    }

    #[test]
    fn a_lost_majority_leads_with_its_repair_and_has_lines_to_paste() {
        let recover = ["casemate-cloud", "cluster", "recover", "--recovery-key", "RECOVERY_KEY"];
        let remedy = json!([{ "do": "stop_front_ends" }, { "do": "run", "command": recover }]);
        let obstacle = json!({ "cluster": "service-1", "reason": "majority_lost", "message": "",
            "action": "Run `casemate-cloud cluster recover`. Then wait.", "remedy": remedy });
        let changes = [
            ("/service_clusters/service-1/serving", json!(false)),
            ("/reconciler", json!({ "holder": "a", "blocked": [obstacle] })),
        ];
        let text = status(&changes, &Shell { config: None, uses_sudo: true, has_unit: true });
        let first = "does not answer. Run `sudo casemate-cloud cluster recover`.";
        assert!(text.lines().next().unwrap().ends_with(first), "{text}");
        let lines = "  Run: sudo systemctl stop casemate-cloud\n  Run: sudo casemate-cloud cluster recover\n";
        assert!(text.ends_with(lines), "{text}");
    }
}
