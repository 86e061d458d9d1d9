//! Rolled-back disks and cloned members: their peers detect them, fence them and report the cause.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use casemate_tests::{Build, Cluster, program, until};

use crate::scenarios::revocation::user;
use crate::scenarios::witness::TWO_AND_A_WITNESS;
use crate::scenarios::{
    client_for, count_labeled, generate_key, generate_request, leader, status, wait_for_convergence,
};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

fn log(cluster: &Cluster, number: u8) -> String {
    fs::read_to_string(cluster.path().join(format!("hsm-{number}/log"))).unwrap()
}

/// A daemon that runs on a copy of a member's data, at another address.
struct CopiedMember {
    child: Child,
    log: PathBuf,
}

impl CopiedMember {
    fn start(cluster: &Cluster, number: u8, data: &Path) -> Self {
        let home = cluster.path().join(format!("hsm-{number}"));
        let text = fs::read_to_string(home.join("hsmd.toml")).unwrap();
        let text =
            text.replace(&home.join("data").display().to_string(), &data.display().to_string());
        let text = text.replace(&format!(".{number}.1:"), ".99.1:");
        let (path, log) = (cluster.work().join("copy.toml"), cluster.work().join("copy.log"));
        fs::write(&path, text).unwrap();
        let child = Command::new(program(Build::Plain, "casemate-hsmd"))
            .arg("--config")
            .arg(path)
            .stdin(Stdio::null())
            .stderr(fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { child, log }
    }

    fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until it exits, and returns its exit code and log.
    fn wait_for_exit(mut self) -> (Option<i32>, String) {
        let status = until("the copy exits", || self.child.try_wait().unwrap());
        (status.code(), fs::read_to_string(&self.log).unwrap())
    }
}

impl Drop for CopiedMember {
    fn drop(&mut self) {
        // It may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The stale copy is started first beside the original HSM, and then in its place.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn rolled_back_hsm_is_fenced_and_can_be_replaced() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "stale");
    let number = if leader(&cluster) == 3 { 2 } else { 3 };
    let data = cluster.path().join(format!("hsm-{number}/data"));
    let (stale, beside) = (cluster.work().join("stale"), cluster.work().join("beside"));
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    copy(&data, &stale);
    copy(&data, &beside);
    cluster.dev(&["start", &number.to_string()]).unwrap();
    for key in 0..10 {
        generate_key(&client, &format!("recent {key}"));
    }
    wait_for_convergence(&cluster, &[1, 2, 3]);

    let (code, printed) = CopiedMember::start(&cluster, number, &beside).wait_for_exit();
    assert_eq!(code, Some(3), "{printed}");
    assert!(printed.contains("rolled back") && printed.contains("as a new member"), "{printed}");
    generate_key(&client, "beside the copy");
    wait_for_convergence(&cluster, &[1, 2, 3]);

    cluster.dev(&["kill", &number.to_string()]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&stale, &data);
    // The daemon may exit before it serves, or soon after.
    drop(cluster.dev(&["start", &number.to_string()]));
    let exited = || log(&cluster, number).contains("as a new member").then_some(());
    until("the fenced member exits and logs the cause", exited);
    generate_key(&client, "by the two others");
    until("the status reports the cause", || {
        let report = cluster.casemate(&["cluster", "status"]).unwrap();
        report
            .contains(&format!("zone {number} is fenced: its disk was rolled back"))
            .then_some(())
    });

    cluster.become_admin();
    cluster.dev(&["replace", &number.to_string()]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    // A peer that did not know the new member yet may have rejected it, in which case it retries soon.
    until("all HSMs are healthy", || {
        let hsms = status(&client_for(&cluster, number)).hsms;
        hsms.iter().all(|hsm| hsm.health == "ok").then_some(())
    });
}

/// Starts a member and its clone. Either may reach the peers first, but both must never keep running.
fn expect_at_most_one_survives(cluster: &Cluster, number: u8, others: &[u8]) {
    let client = cluster.user().unwrap();
    let (data, clone) =
        (cluster.path().join(format!("hsm-{number}/data")), cluster.work().join("clone"));
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    copy(&data, &clone);
    let mut other = CopiedMember::start(cluster, number, &clone);
    // The original may be fenced before it serves.
    drop(cluster.dev(&["start", &number.to_string()]));
    let mut keys = 0..;
    until("the original or the clone exits", || {
        generate_key(&client, &format!("meanwhile {:?}", keys.next()));
        (other.has_exited() || log(cluster, number).contains("as a new member")).then_some(())
    });
    wait_for_convergence(cluster, others);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn at_most_one_of_two_cloned_hsms_keeps_running() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let number = if leader(&cluster) == 3 { 2 } else { 3 };
    let others: Vec<u8> = (1..=3).filter(|one| *one != number).collect();
    expect_at_most_one_survives(&cluster, number, &others);
}

/// With one of the two witnesses each, both HSMs would have a majority.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn at_most_one_of_two_cloned_witnesses_keeps_running() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    expect_at_most_one_survives(&cluster, 3, &[1, 2]);
}

/// A rolled-back witness has forgotten votes and entries that it acknowledged.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn rolled_back_witness_has_no_vote() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "stale");
    let data = cluster.path().join("hsm-3/data");
    let (stale, beside) = (cluster.work().join("stale"), cluster.work().join("beside"));
    cluster.dev(&["kill", "3"]).unwrap();
    copy(&data, &stale);
    copy(&data, &beside);
    cluster.dev(&["start", "3"]).unwrap();
    // With HSM 2 down, the witness must acknowledge each of these writes.
    cluster.dev(&["kill", "2"]).unwrap();
    for key in 0..10 {
        generate_key(&client, &format!("recent {key}"));
    }
    cluster.dev(&["start", "2"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2]);

    let (code, printed) = CopiedMember::start(&cluster, 3, &beside).wait_for_exit();
    assert_eq!(code, Some(3), "{printed}");
    assert!(printed.contains("rolled back") && printed.contains("as a new member"), "{printed}");
    cluster.dev(&["kill", "2"]).unwrap();
    generate_key(&client, "with the witness that stayed");

    cluster.dev(&["kill", "3"]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&stale, &data);
    // One HSM's verdict does not make the witness exit: it keeps running, and would vote.
    cluster.dev(&["start", "3"]).unwrap();
    until("the HSM fences the witness", || {
        log(&cluster, 3).contains("fenced by a peer").then_some(())
    });
    let write = client.call_within(generate_request("without a majority"), Duration::from_secs(8));
    let refused = write.map(drop).unwrap_err().to_string();
    assert!(refused.contains("no majority"), "{refused}");

    cluster.dev(&["start", "2"]).unwrap();
    generate_key(&client, "by the two HSMs");
    until("the fenced member exits and logs the cause", || {
        log(&cluster, 3).contains("as a new member").then_some(())
    });
    let report = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(report.contains("zone 3 is fenced: its disk was rolled back"), "{report}");
}

/// The witness's stale log is still longer than what HSM 2 saw before its outage, so only HSM 1 can detect the
/// rollback. Otherwise the witness would elect an HSM that lacks acknowledged writes.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn returning_hsm_forms_no_majority_with_a_rolled_back_witness() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    let (data, stale) = (cluster.path().join("hsm-3/data"), cluster.work().join("stale"));
    cluster.dev(&["kill", "2"]).unwrap();
    for key in 0..10 {
        generate_key(&client, &format!("stale {key}"));
    }
    cluster.dev(&["kill", "3"]).unwrap();
    copy(&data, &stale);
    cluster.dev(&["start", "3"]).unwrap();
    generate_key(&client, "recent");
    cluster.dev(&["kill", "3"]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&stale, &data);
    cluster.dev(&["start", "3"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    generate_key(&client, "by the two HSMs");
    wait_for_convergence(&cluster, &[1, 2]);
    for number in [1, 2] {
        assert_eq!(count_labeled(&user(&cluster, number), "recent"), 1, "HSM {number}");
    }
    until("the fenced member exits and logs the cause", || {
        log(&cluster, 3).contains("as a new member").then_some(())
    });
}

/// No HSM can detect that, but a client that has seen a later index can.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn client_detects_a_rollback_of_all_disks() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "stale");
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let data = |number: u8| cluster.path().join(format!("hsm-{number}/data"));
    let stale = |number: u8| cluster.work().join(format!("stale-{number}"));
    cluster.dev(&["down"]).unwrap();
    (1..=3).for_each(|number| copy(&data(number), &stale(number)));
    cluster.dev(&["up"]).unwrap();
    generate_key(&client, "recent");
    cluster.dev(&["down"]).unwrap();
    for number in 1..=3 {
        fs::remove_dir_all(data(number)).unwrap();
        copy(&stale(number), &data(number));
    }
    cluster.dev(&["up"]).unwrap();
    let refused = client.call_within(generate_request("later"), Duration::from_secs(3)).map(drop);
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("lags behind the client"), "{refused}");
}
