//! Reports of `casemate cluster attest`, and what a third party makes of them.

use std::fs;

use serde_json::{Value, json};

use super::site::{Machine, new_ca};
use super::*;

fn verify(report: &str, list: u64) -> String {
    format!(
        "cluster verify-attestation {report} --accept-list list-{list}.pem --trust-anchor ca.crt"
    )
}

fn read(site: &Site, name: &str) -> Value {
    serde_json::from_str(&fs::read_to_string(site.path(name)).unwrap()).unwrap()
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "a slow test, which `make test-all` runs"]
    fn a_report_covers_every_hsm_and_verifies_offline_only_as_it_was_made() {
        let site = Site::new();
        let mut machines = [1, 2, 3].map(|number| site.machine(number, 1));
        site.found(&machines.each_ref());
        let [first, second, witness] = &machines;
        site.expect_failure(&verify_hsm(first, "list-1.pem"), "casemate cluster attest");
        second.run(first.invitation(), Stage::Member);
        witness.run(Claim { witness: true, ..first.invitation() }, Stage::Member);
        until("three voters", || {
            let members = second.port().health().ok()?.status?.hsms;
            (members.iter().filter(|it| it.votes).count() == 3).then_some(())
        });
        let attest =
            |report: &str| format!("cluster attest --accept-list list-1.pem --output {report}");
        let text = site.casemate(&format!("{} --nonce 5eed", attest("report.json")));
        assert!(text.starts_with("verified: every HSM"), "{text}");
        site.casemate(&attest("other.json"));

        site.sign_list(2, &[first, witness]);
        site.expect_failure("cluster attest --accept-list list-2.pem", "another accept list");
        site.casemate("cluster accept-list set list-2.pem");
        site.expect_failure(
            "cluster attest --accept-list list-2.pem",
            "the host is not on the list",
        );
        site.sign_list(3, &machines.each_ref());
        site.casemate("cluster accept-list set list-3.pem");
        machines[1].power_off();
        let partial = "cluster attest --accept-list list-3.pem --output partial.json";
        let failure =
            || site.try_casemate(partial).err().filter(|it| it.contains("did not answer"));
        assert!(until("a report without one HSM", failure).contains("it gave no evidence"));

        machines.iter_mut().for_each(Machine::power_off);
        fs::remove_file(site.path("casemate.toml")).unwrap();
        let command = verify("report.json", 1);
        assert_eq!(site.casemate(&format!("{command} --nonce 5eed")), text);
        let data: Value =
            serde_json::from_str(&site.casemate(&format!("--json {command}"))).unwrap();
        let results = data["data"]["members"].as_array().unwrap().iter().map(|it| &it["result"]);
        assert_eq!(results.collect::<Vec<_>>(), ["verified", "verified", "witness"]);
        let key = data["data"]["cluster-key-sha256"].as_str().unwrap();
        site.casemate(&format!("{command} --cluster-key-sha256 {key}"));
        site.expect_failure(
            &format!("{command} --cluster-key-sha256 {}", "0".repeat(64)),
            "another key",
        );
        site.expect_failure(&format!("{command} --nonce 00"), "nonce is not the expected one");
        site.expect_failure(&verify("report.json", 3), "another accept list");
        site.expect_failure(&verify("partial.json", 3), "it gave no evidence");
        expect_modifications_to_fail(&site);
    }
}

fn expect_modifications_to_fail(site: &Site) {
    let (report, other) = (read(site, "report.json"), read(site, "other.json"));
    let answers = &report["answers"];
    let expect_failure = |answers: Value, cause| {
        let changed = json!({ "format": report["format"], "answers": answers });
        fs::write(site.path("changed.json"), changed.to_string()).unwrap();
        site.expect_failure(&verify("changed.json", 1), cause);
    };
    expect_failure(json!([]), "not a custody report");
    expect_failure(json!([answers[0]]), "it gave no evidence");
    expect_failure(json!([answers[0], answers[0]]), "it gave no evidence");
    expect_failure(json!([answers[0], other["answers"][1]]), "different states");
    for (field, cause) in [
        ("challenge-secret", "replayed"),
        ("evidence", "modified"),
        ("view", "modified"),
        ("signature", "modified"),
    ] {
        let mut changed = answers.clone();
        changed[1][field] = answers[0][field].clone();
        expect_failure(changed, cause);
    }
    let foreign = new_ca("customer");
    fs::write(site.path("own.crt"), foreign.pem()).unwrap();
    fs::write(site.path("own.key"), foreign.key().serialize_pem()).unwrap();
    site.expect_failure(&verify("report.json", 1).replace("ca.crt", "own.crt"), "not signed by");
    site.casemate(
        "cluster accept-list sign list.toml --output list-9.pem --customer-key own.key --customer-cert own.crt",
    );
    site.expect_failure(&verify("report.json", 9), "the accept list cannot be used");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_first_hsm_that_has_restarted_is_not_verified() {
    let site = Site::new();
    let mut first = site.machine(1, 1);
    site.create(&first, site.sign_list(1, &[&first]));
    site.casemate(&verify_hsm(&first, "list-1.pem"));
    first.boot(1);
    first.start();
    first.reach(Stage::Member);
    site.expect_failure(&verify_hsm(&first, "list-1.pem"), "it has restarted");
}
