//! `casemate cluster status` of several HSMs: who is how, who is away, and that each says it.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use casemate_tests::{Build, Cluster, program, until};
use serde_json::Value;

use crate::revocation::Stopped;
use crate::{leader, make};

fn told(cluster: &Cluster) -> Value {
    let text = cluster.casemate(&["--json", "cluster", "status"]).unwrap();
    serde_json::from_str::<Value>(&text).unwrap()["data"].take()
}

fn of_zone<'a>(status: &'a Value, zone: &str) -> &'a Value {
    let hsms = status["hsms"].as_array().unwrap();
    hsms.iter().find(|hsm| hsm["zone"] == zone).unwrap()
}

#[test]
fn it_names_each_hsm_and_who_is_away() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    make(&cluster.user().unwrap(), "key");
    let well = until("all well", || Some(told(&cluster)).filter(|all| all["health"] == "ok"));
    let (index, hash) = (&well["index"], &well["state-hash"]);
    assert!(index.as_u64().unwrap() > 0 && hash.as_str().unwrap().len() == 64, "{well}");
    let leaders = well["hsms"].as_array().unwrap().iter().filter(|hsm| hsm["leader"] == true);
    assert_eq!(leaders.count(), 1, "{well}");
    for zone in ["1", "2", "3"] {
        let hsm = of_zone(&well, zone);
        assert_eq!(
            (&hsm["index"], &hsm["state-hash"], &hsm["lag"]),
            (index, hash, &0.into()),
            "{well}"
        );
        assert_eq!(hsm["term"], well["term"], "{well}");
        assert!(hsm["disk-free-bytes"].as_u64().unwrap() > 0, "{well}");
        assert!(hsm["certificate-end"].as_u64().unwrap() > 1_700_000_000, "{well}");
    }
    let away = leader(&cluster);
    cluster.dev(&["kill", &away.to_string()]).unwrap();
    let ill = until("degraded", || {
        Some(told(&cluster)).filter(|all| all["health"] == "degraded" && !all["leader"].is_null())
    });
    let hsm = of_zone(&ill, &away.to_string());
    assert_eq!(hsm["health"], "away", "{ill}");
    assert!(hsm["index"].is_null() && hsm["lag"].is_null(), "{ill}");
    let text = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(text.contains(&format!("zone {away}: unreachable")), "{text}");
    assert!(text.contains(&format!("the HSM of zone {away} is unreachable")), "{text}");
}

/// A call waits half a minute for an HSM; nobody waits so long to be told that none is there.
#[test]
fn where_nobody_answers_it_says_so_soon_and_of_each_why() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let says = |line: &str, why: &str| {
        let begun = Instant::now();
        let words: Vec<&str> = line.split(' ').collect();
        let refused = cluster.casemate(&words).unwrap_err().to_string();
        assert!(begun.elapsed() < Duration::from_secs(15), "{line}: {:?}", begun.elapsed());
        for zone in 1..=3 {
            assert!(refused.contains(&format!(".{zone}.1:2223 {why}")), "{line}: {refused}");
        }
    };
    let stopped = [1, 2, 3].map(|number| Stopped::stop(&cluster, number));
    says("cluster status", "does not answer");
    drop(stopped);
    cluster.dev(&["down"]).unwrap();
    says("cluster status", "refuses the connection");
    says("user list", "refuses the connection");
}

#[test]
fn whoever_watches_sees_an_hsm_go_and_come_back() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let watch = |form: &[&str]| {
        let mut watching = Command::new(program(Build::Plain, "casemate"))
            .args(form)
            .args(["cluster", "status", "--watch", "--interval", "1"])
            .env("CASEMATE_CONFIG", cluster.config_path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(watching.stdout.take().unwrap()).lines();
        (watching, lines)
    };
    let (watching, mut lines) = watch(&["--json"]);
    let (reading, mut table) = watch(&[]);
    // The row of the HSM in zone 2, as a person sees it.
    let mut second_is = |health: &str| {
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
    second_is("ok");
    cluster.dev(&["kill", "2"]).unwrap();
    second_is("unreachable");
    let ill = next("degraded");
    assert_eq!(of_zone(&ill["data"], "2")["health"], "away", "{ill}");
    cluster.dev(&["start", "2"]).unwrap();
    next("ok");
    for mut watching in [watching, reading] {
        watching.kill().unwrap();
        watching.wait().unwrap();
    }
}

#[test]
fn it_names_unsealed_hsms_and_shows_zones_as_configured() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "2"]).unwrap();
    let path = cluster.path().join("hsm-2/hsmd.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.replace("zone = \"2\"", "zone = \"north room\"")).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    until("a note that names both", || {
        let parts = ["not sealed at rest", "(zone 1)", "(zone north room)"];
        let names_both = |note: &Value| parts.iter().all(|part| note.to_string().contains(part));
        told(&cluster)["notes"].as_array()?.iter().any(names_both).then_some(())
    });
}
