//! Disks that went back in time, and HSMs that live twice: the others notice, keep them out, and say why.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use casemate_tests::{Build, Cluster, program, until};

use crate::revocation::user;
use crate::witness::TWO_AND_A_WITNESS;
use crate::{expect_equal, generating, labels, leader, make, only, status};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// What the daemon of an HSM said.
fn log(cluster: &Cluster, number: u8) -> String {
    fs::read_to_string(cluster.path().join(format!("hsm-{number}/log"))).unwrap()
}

/// A daemon on a copy of an HSM's data, at another address.
struct Copy {
    child: Child,
    log: PathBuf,
}

impl Copy {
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

    /// Whether it ended by itself.
    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until it ends by itself; returns its exit code and what it said.
    fn ended(mut self) -> (Option<i32>, String) {
        let status = until("the copy to end", || self.child.try_wait().unwrap());
        (status.code(), fs::read_to_string(&self.log).unwrap())
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        // It may have ended.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The same copy of yesterday, first started beside the HSM that it is of, and then in its place.
#[test]
fn a_disk_of_yesterday_is_kept_out_and_its_hsm_comes_back_as_a_new_one() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "yesterday");
    let number = if leader(&cluster) == 3 { 2 } else { 3 };
    let data = cluster.path().join(format!("hsm-{number}/data"));
    let (yesterday, beside) = (cluster.work().join("yesterday"), cluster.work().join("beside"));
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    copy(&data, &yesterday);
    copy(&data, &beside);
    cluster.dev(&["start", &number.to_string()]).unwrap();
    for key in 0..10 {
        make(&client, &format!("today {key}"));
    }
    expect_equal(&cluster, &[1, 2, 3]);

    let (code, said) = Copy::start(&cluster, number, &beside).ended();
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains("rolled back") && said.contains("as a new member"), "{said}");
    make(&client, "beside the copy");
    expect_equal(&cluster, &[1, 2, 3]);

    cluster.dev(&["kill", &number.to_string()]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&yesterday, &data);
    // It may end before it serves, or soon after.
    drop(cluster.dev(&["start", &number.to_string()]));
    let ended = || log(&cluster, number).contains("as a new member").then_some(());
    until("it ends, and says why", ended);
    make(&client, "by the two others");
    until("the status says why", || {
        let told = cluster.casemate(&["cluster", "status"]).unwrap();
        told.contains(&format!("zone {number} is fenced: its disk was rolled back")).then_some(())
    });

    cluster.become_admin();
    cluster.dev(&["replace", &number.to_string()]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    // An HSM that had not heard of the new one turned it away, and it tries again soon.
    until("all is well", || {
        let hsms = status(&only(&cluster, number)).hsms;
        hsms.iter().all(|hsm| hsm.health == "ok").then_some(())
    });
}

/// A machine was cloned, and both start. Which of them speaks first, nobody knows; they never go on side by side.
fn expect_one_of_two(cluster: &Cluster, number: u8, others: &[u8]) {
    let client = cluster.user().unwrap();
    let (data, clone) =
        (cluster.path().join(format!("hsm-{number}/data")), cluster.work().join("clone"));
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    copy(&data, &clone);
    let mut other = Copy::start(cluster, number, &clone);
    // It may be turned away before it serves.
    drop(cluster.dev(&["start", &number.to_string()]));
    let mut keys = 0..;
    until("one of them ends", || {
        make(&client, &format!("meanwhile {:?}", keys.next()));
        (other.has_ended() || log(cluster, number).contains("as a new member")).then_some(())
    });
    expect_equal(cluster, others);
}

#[test]
fn of_two_hsms_with_the_same_data_at_most_one_goes_on() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let number = if leader(&cluster) == 3 { 2 } else { 3 };
    let others: Vec<u8> = (1..=3).filter(|one| *one != number).collect();
    expect_one_of_two(&cluster, number, &others);
}

/// With one of them each HSM alone would be a majority.
#[test]
fn of_two_witnesses_with_the_same_data_at_most_one_goes_on() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    expect_one_of_two(&cluster, 3, &[1, 2]);
}

/// It has forgotten votes and entries that it acknowledged.
#[test]
fn a_witness_of_yesterday_has_no_vote() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "yesterday");
    let data = cluster.path().join("hsm-3/data");
    let (yesterday, beside) = (cluster.work().join("yesterday"), cluster.work().join("beside"));
    cluster.dev(&["kill", "3"]).unwrap();
    copy(&data, &yesterday);
    copy(&data, &beside);
    cluster.dev(&["start", "3"]).unwrap();
    // It has them, for it votes on them.
    cluster.dev(&["kill", "2"]).unwrap();
    for key in 0..10 {
        make(&client, &format!("today {key}"));
    }
    cluster.dev(&["start", "2"]).unwrap();
    expect_equal(&cluster, &[1, 2]);

    let (code, said) = Copy::start(&cluster, 3, &beside).ended();
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains("rolled back") && said.contains("as a new member"), "{said}");
    cluster.dev(&["kill", "2"]).unwrap();
    make(&client, "with the witness that stayed");

    cluster.dev(&["kill", "3"]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&yesterday, &data);
    // One HSM alone does not end it: it runs, and would vote.
    cluster.dev(&["start", "3"]).unwrap();
    until("the HSM keeps it out", || log(&cluster, 3).contains("fenced by a peer").then_some(()));
    let change = client.call_within(generating("without a majority"), Duration::from_secs(8));
    let refused = change.map(drop).unwrap_err().to_string();
    assert!(refused.contains("no majority"), "{refused}");

    cluster.dev(&["start", "2"]).unwrap();
    make(&client, "by the two HSMs");
    until("it ends, and says why", || log(&cluster, 3).contains("as a new member").then_some(()));
    let told = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(told.contains("zone 3 is fenced: its disk was rolled back"), "{told}");
}

/// It goes further than this HSM had heard before it was away. Only the other HSM knows that it has forgotten something: it would elect one
/// that lacks what was acknowledged.
#[test]
fn an_hsm_that_was_away_does_not_go_on_with_a_witness_that_forgot() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    let (data, yesterday) = (cluster.path().join("hsm-3/data"), cluster.work().join("yesterday"));
    cluster.dev(&["kill", "2"]).unwrap();
    for key in 0..10 {
        make(&client, &format!("yesterday {key}"));
    }
    cluster.dev(&["kill", "3"]).unwrap();
    copy(&data, &yesterday);
    cluster.dev(&["start", "3"]).unwrap();
    make(&client, "today");
    cluster.dev(&["kill", "3"]).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&yesterday, &data);
    cluster.dev(&["start", "3"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    make(&client, "by the two HSMs");
    expect_equal(&cluster, &[1, 2]);
    for number in [1, 2] {
        assert_eq!(labels(&user(&cluster, number), "today"), 1, "HSM {number}");
    }
    until("it ends, and says why", || log(&cluster, 3).contains("as a new member").then_some(()));
}

/// No HSM can know it then; whoever saw more can.
#[test]
fn all_disks_of_yesterday_are_noticed_by_a_program_that_saw_more() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "yesterday");
    expect_equal(&cluster, &[1, 2, 3]);
    let data = |number: u8| cluster.path().join(format!("hsm-{number}/data"));
    let yesterday = |number: u8| cluster.work().join(format!("yesterday-{number}"));
    cluster.dev(&["down"]).unwrap();
    (1..=3).for_each(|number| copy(&data(number), &yesterday(number)));
    cluster.dev(&["up"]).unwrap();
    make(&client, "today");
    cluster.dev(&["down"]).unwrap();
    for number in 1..=3 {
        fs::remove_dir_all(data(number)).unwrap();
        copy(&yesterday(number), &data(number));
    }
    cluster.dev(&["up"]).unwrap();
    let refused = client.call_within(generating("later"), Duration::from_secs(3)).map(drop);
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("lags behind the client"), "{refused}");
}
