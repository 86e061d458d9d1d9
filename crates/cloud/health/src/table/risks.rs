//! Findings about an operator's acts that may have left a secret in other hands.

use casemate_control_plane::Remedy;

use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::Ticket;
use crate::row::Answer::No;
use crate::row::Claim::SurvivesTheft;
use crate::row::section;
use crate::secrets::{self, Risk};

section! {
    "Risks that an operator must accept",
    CREDENTIALS_EXPORTED("credentials_exported", Warning, Ticket("CredentialsExported", "0m")) {
        summary: "The credentials were exported on {a front end}.",
        action: "Find out where the copy went, and replace the credentials if it may have leaked. \
            Then pass each export's name to `casemate-cloud installation accept-risk` on that \
            machine as root.",
    } example { "secrets": { "risks": { "export-a": "by ana" } } }
    FORMER_PASSPHRASE("former_passphrase", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "A former passphrase may still open the disk of {a front end}.",
        action: "Move to a new disk, and destroy this one and its snapshots: see \"After a leak\" \
            in the manual. If you trust everyone who knew that passphrase, pass the risk's name to \
            `casemate-cloud installation accept-risk` on that machine as root instead.",
        denies: &[(SurvivesTheft, No, "a former passphrase may open a disk")],
    } example { "secrets": { "risks": { "passphrase-a": "by ana" } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    for (front_end, secrets) in secrets::known(seen) {
        for kind in Risk::ALL {
            let row = match kind {
                Risk::Export => &CREDENTIALS_EXPORTED,
                Risk::FormerPassphrase if secrets.is_disk_encrypted => continue,
                Risk::FormerPassphrase => &FORMER_PASSPHRASE,
            };
            let risks = secrets.risks.iter().filter(|(name, _)| name.starts_with(kind.prefix()));
            let causes = Vec::from_iter(risks.clone().map(|(name, act)| format!("{name}: {act}")));
            if causes.is_empty() {
                continue;
            }

            // An acceptance is a choice and no remedy, because a program may run a remedy. The
            // command works only on the machine that has the risk.
            let finding = found.add(row, &[&front_end]).because(Some(causes.join(". ")));
            if front_end == seen.front_end {
                let accept = |name| Remedy::run(&["installation", "accept-risk", name]);
                finding.choices.extend(risks.map(|(name, _)| accept(name.as_str())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::Report;
    use crate::tests::observation;

    fn found(patch: &Value) -> Vec<(&'static str, usize)> {
        let findings = Report::of(&observation(&[patch])).findings;
        findings.iter().map(|it| (it.id, it.choices.len())).collect()
    }

    #[test]
    fn every_front_end_reports_a_risk_and_only_its_own_machine_offers_to_accept_it() {
        let own = json!({ "secrets": { "risks": { "export-a": "", "export-b": "" } } });
        assert_eq!(found(&own), [("credentials_exported", 2)]);
        assert_eq!(found(&json!({ "front_ends": { "b/1": own } })), [("credentials_exported", 0)]);
    }

    #[test]
    fn an_encrypted_disk_covers_a_former_passphrase_but_no_export() {
        let risks = json!({ "export-a": "", "passphrase-a": "" });
        let patch = json!({ "secrets": { "risks": risks, "is_disk_encrypted": true } });
        assert_eq!(found(&patch), [("credentials_exported", 1)]);
    }
}
