//! Two HSMs and a witness survive the loss of either HSM.

use std::process::Command;
use std::time::Duration;

use casemate_protocol::Role;
use casemate_protocol::identity::HsmId;
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};

use crate::scenarios::load::Load;
use crate::scenarios::members::elect_a_new_member;
use crate::scenarios::{client_for, count_labeled, generate_key, sign, status};

pub(crate) const TWO_AND_A_WITNESS: [&str; 3] = ["--hsms", "2", "--witness"];

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn applications_see_no_error_while_either_of_two_hsms_is_killed() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let status = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(status.contains("witness") && !status.contains("warning"), "{status}");
    let load = Load::start(&cluster);
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
        load.wait_for_progress();
        cluster.dev(&["start", number]).unwrap();
        load.wait_for_progress();
    }
    let longest = load.finish_on(&cluster, &[1, 2]);
    assert!(longest < Duration::from_secs(10), "{longest:?}");
}

/// A write that only one HSM and the witness acknowledged survives that HSM's loss, because the other HSM gets it from
/// the witness.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn returning_hsm_gets_acknowledged_writes_from_the_witness() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    let key = generate_key(&client, "during the outage");
    let signature = sign(&client, &key);
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    let survivor = client_for(&cluster, 2);
    survivor.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    assert_eq!(
        (count_labeled(&survivor, "during the outage"), sign(&survivor, &key)),
        (1, signature)
    );
    generate_key(&survivor, "after the outage");
    let status = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(status.contains("zone 1: unreachable"), "{status}");
}

/// The returning witness's log names none of the new members, and only the leader can update that log.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn returning_witness_follows_a_leader_admitted_during_its_absence() {
    let four = ["--hsms", "4", "--witness"];
    let mut cluster = Cluster::start_with(Build::Plain, &four).unwrap();
    elect_a_new_member(&mut cluster);
    let new_hsms = [2, 3, 4].map(|number| client_for(&cluster, number));
    cluster.dev(&["start", "5"]).unwrap();
    until("the witness to have the log of a new HSM", || {
        let mut views = new_hsms.iter().map(|hsm| status(hsm).hsms);
        let leader = views.find(|hsms| hsms.iter().any(|hsm| hsm.this && hsm.leader))?;
        leader.iter().any(|hsm| hsm.witness && hsm.index > 0).then_some(())
    });
}

/// A witness's claim about membership does not count, so the one remaining HSM must suffice to make the removed one exit.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn removed_hsm_exits_when_only_a_witness_and_one_hsm_remain() {
    let mut cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    cluster.become_admin();
    let hsms = status(&client_for(&cluster, 1)).hsms;
    let second = hsms.into_iter().find(|hsm| hsm.zone == "2").unwrap();
    let name = HsmId::from_bytes(second.hsm.try_into().unwrap()).to_string();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name]).unwrap();
    let log = cluster.path().join("hsm-2/log");
    until("the removed HSM exits and logs the cause", || {
        std::fs::read_to_string(&log).unwrap().contains("add it as a new member").then_some(())
    });
    generate_key(&cluster.user().unwrap(), "with the remaining HSM");
}

/// Runs a daemon that must refuse to start, and returns its error output.
fn refusal(arguments: &[&str], config: &std::path::Path) -> String {
    let mut daemon = Command::new(program(Build::Plain, "casemate-hsmd"));
    let output = daemon.arg("--config").arg(config).args(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    String::from_utf8(output.stderr).unwrap()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn witness_and_hsm_refuse_each_others_data_directory() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    cluster.dev(&["down"]).unwrap();
    let hsm = cluster.path().join("hsm-2/hsmd.toml");
    let witness = cluster.path().join("hsm-3/hsmd.toml");
    assert!(refusal(&["--witness"], &hsm).contains("`listen`"));
    let text = std::fs::read_to_string(&hsm).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with("listen"));
    std::fs::write(&hsm, lines.collect::<Vec<_>>().join("\n")).unwrap();
    assert!(refusal(&["--witness"], &hsm).contains("holds an HSM"));
    let text = std::fs::read_to_string(&witness).unwrap();
    let address = text.lines().find(|line| line.starts_with("peer_listen")).unwrap();
    let listen = address.replace("peer_listen", "listen").replace("2224", "2223");
    std::fs::write(&witness, text.replace("witness = true", &listen)).unwrap();
    assert!(refusal(&[], &witness).contains("holds a witness"));
}
