//! `casemate cluster status` with several HSMs, some of them unreachable.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use casemate_tests::{Build, Cluster, program, until};
use serde_json::Value;

use crate::scenarios::revocation::Stopped;
use crate::scenarios::{generate_key, leader};

fn json_status(cluster: &Cluster) -> Value {
    let text = cluster.casemate(&["--json", "cluster", "status"]).unwrap();
    serde_json::from_str::<Value>(&text).unwrap()["data"].take()
}

fn of_zone<'a>(status: &'a Value, zone: &str) -> &'a Value {
    let hsms = status["hsms"].as_array().unwrap();
    hsms.iter().find(|hsm| hsm["zone"] == zone).unwrap()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn status_lists_every_hsm_and_marks_unreachable_ones() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    generate_key(&cluster.user().unwrap(), "key");
    let healthy = until("a healthy cluster", || {
        Some(json_status(&cluster)).filter(|all| all["health"] == "ok")
    });
    let (index, hash) = (&healthy["index"], &healthy["state-hash"]);
    assert!(index.as_u64().unwrap() > 0 && hash.as_str().unwrap().len() == 64, "{healthy}");
    let leaders = healthy["hsms"].as_array().unwrap().iter().filter(|hsm| hsm["leader"] == true);
    assert_eq!(leaders.count(), 1, "{healthy}");
    for zone in ["1", "2", "3"] {
        let hsm = of_zone(&healthy, zone);
        assert_eq!(
            (&hsm["index"], &hsm["state-hash"], &hsm["lag"]),
            (index, hash, &0.into()),
            "{healthy}"
        );
        assert_eq!(hsm["term"], healthy["term"], "{healthy}");
        assert!(hsm["disk-free-bytes"].as_u64().unwrap() > 0, "{healthy}");
        assert!(hsm["certificate-end"].as_u64().unwrap() > 1_700_000_000, "{healthy}");
    }
    let killed = leader(&cluster);
    cluster.dev(&["kill", &killed.to_string()]).unwrap();
    let degraded = until("degraded", || {
        Some(json_status(&cluster))
            .filter(|all| all["health"] == "degraded" && !all["leader"].is_null())
    });
    let hsm = of_zone(&degraded, &killed.to_string());
    assert_eq!(hsm["health"], "away", "{degraded}");
    assert!(hsm["index"].is_null() && hsm["lag"].is_null(), "{degraded}");
    let text = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(text.contains(&format!("zone {killed}: unreachable")), "{text}");
    assert!(text.contains(&format!("the HSM of zone {killed} is unreachable")), "{text}");
}

/// An application's call waits half a minute for an HSM, but an interactive command must fail sooner.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn commands_fail_early_with_each_hsms_cause_if_none_answers() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let expect_failure = |line: &str, cause: &str| {
        let start = Instant::now();
        let words: Vec<&str> = line.split(' ').collect();
        let refused = cluster.casemate(&words).unwrap_err().to_string();
        assert!(start.elapsed() < Duration::from_secs(15), "{line}: {:?}", start.elapsed());
        for zone in 1..=3 {
            assert!(refused.contains(&format!(".{zone}.1:2223 {cause}")), "{line}: {refused}");
        }
    };
    let stopped = [1, 2, 3].map(|number| Stopped::stop(&cluster, number));
    expect_failure("cluster status", "does not answer");
    drop(stopped);
    cluster.dev(&["down"]).unwrap();
    expect_failure("cluster status", "refuses the connection");
    expect_failure("user list", "refuses the connection");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn watch_shows_an_hsm_failing_and_recovering() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let watch = |options: &[&str]| {
        let mut watching = Command::new(program(Build::Plain, "casemate"))
            .args(options)
            .args(["cluster", "status", "--watch", "--interval", "1"])
            .env("CASEMATE_CONFIG", cluster.config_path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(watching.stdout.take().unwrap()).lines();
        (watching, lines)
    };
    let (watching, mut lines) = watch(&["--json"]);
    let (watching_table, mut table) = watch(&[]);
    // Waits for the health in zone 2's row of the human-readable table.
    let mut wait_for_row = |health: &str| {
        until(health, || {
            let line = table.next().unwrap().unwrap();
            let row: Vec<&str> = line.split_whitespace().collect();
            (row.get(1) == Some(&"2") && row.get(3) == Some(&health)).then_some(())
        });
    };
    let mut next = |health: &str| {
        until(health, || {
            let line = lines.next().unwrap().unwrap();
            let all: Value = serde_json::from_str(&line).unwrap();
            Some(all).filter(|all| all["data"]["health"] == health)
        })
    };
    next("ok");
    wait_for_row("ok");
    cluster.dev(&["kill", "2"]).unwrap();
    wait_for_row("unreachable");
    let degraded = next("degraded");
    assert_eq!(of_zone(&degraded["data"], "2")["health"], "away", "{degraded}");
    cluster.dev(&["start", "2"]).unwrap();
    next("ok");
    for mut watching in [watching, watching_table] {
        watching.kill().unwrap();
        watching.wait().unwrap();
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn status_names_unsealed_hsms_and_shows_zones_as_configured() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "2"]).unwrap();
    let path = cluster.path().join("hsm-2/hsmd.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.replace("zone = \"2\"", "zone = \"north room\"")).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    until("a note that names both", || {
        let parts = ["not sealed at rest", "(zone 1)", "(zone north room)"];
        let names_both = |note: &Value| parts.iter().all(|part| note.to_string().contains(part));
        json_status(&cluster)["notes"].as_array()?.iter().any(names_both).then_some(())
    });
}
