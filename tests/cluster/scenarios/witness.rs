//! Two HSMs and a witness: real daemons, and the loss of either HSM.

use std::process::Command;
use std::time::Duration;

use casemate_protocol::Role;
use casemate_protocol::identity::HsmId;
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};

use crate::load::Load;
use crate::members::let_new_ones_lead;
use crate::{labels, make, only, sign, status};

pub(crate) const TWO_AND_A_WITNESS: [&str; 3] = ["--hsms", "2", "--witness"];

#[test]
fn applications_see_no_error_while_either_of_two_hsms_is_killed() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let status = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(status.contains("witness") && !status.contains("warning"), "{status}");
    let load = Load::start(&cluster);
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
        load.goes_on();
        cluster.dev(&["start", number]).unwrap();
        load.goes_on();
    }
    let longest = load.end_on(&cluster, &[1, 2]);
    assert!(longest < Duration::from_secs(10), "{longest:?}");
}

/// What one HSM and the witness acknowledged is not lost with that HSM: the other one, which was away, has it from the witness.
#[test]
fn an_hsm_that_was_away_gets_from_the_witness_what_the_lost_one_acknowledged() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    let key = make(&client, "made meanwhile");
    let signature = sign(&client, &key);
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    let survivor = only(&cluster, 2);
    survivor.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    assert_eq!((labels(&survivor, "made meanwhile"), sign(&survivor, &key)), (1, signature));
    make(&survivor, "made afterwards");
    let status = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(status.contains("zone 1: unreachable"), "{status}");
}

/// Its log says nothing of the new ones, and would come from nobody else.
#[test]
fn a_witness_that_was_away_follows_an_hsm_that_was_let_in_meanwhile() {
    let four = ["--hsms", "4", "--witness"];
    let mut cluster = Cluster::start_with(Build::Plain, &four).unwrap();
    let_new_ones_lead(&mut cluster);
    let new_hsms = [2, 3, 4].map(|number| only(&cluster, number));
    cluster.dev(&["start", "5"]).unwrap();
    until("the witness to have the log of a new HSM", || {
        let mut views = new_hsms.iter().map(|hsm| status(hsm).hsms);
        let leader = views.find(|hsms| hsms.iter().any(|hsm| hsm.this && hsm.leader))?;
        leader.iter().any(|hsm| hsm.witness && hsm.index > 0).then_some(())
    });
}

/// The witness has no say in who belongs to the cluster, so the one HSM that is left must be enough.
#[test]
fn an_hsm_that_is_taken_out_ends_although_a_witness_and_one_hsm_are_left() {
    let mut cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    cluster.become_admin();
    let hsms = status(&only(&cluster, 1)).hsms;
    let second = hsms.into_iter().find(|hsm| hsm.zone == "2").unwrap();
    let name = HsmId::from_bytes(second.hsm.try_into().unwrap()).to_string();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name]).unwrap();
    let log = cluster.path().join("hsm-2/log");
    until("it ends, and says why", || {
        std::fs::read_to_string(&log).unwrap().contains("add it as a new member").then_some(())
    });
    make(&cluster.user().unwrap(), "with the one that is left");
}

/// Starts a daemon that does not start; returns what it said.
fn refusal(arguments: &[&str], config: &std::path::Path) -> String {
    let mut daemon = Command::new(program(Build::Plain, "casemate-hsmd"));
    let output = daemon.arg("--config").arg(config).args(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_witness_and_an_hsm_do_not_take_each_others_place() {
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
