//! An HSM whose clock is an hour off: applications do not notice, whoever leads, and the status says it.

use std::time::Duration;

use casemate_sdk::backup_chain::Link;
use casemate_tests::{Build, Cluster, Shim, USER_PASSWORD, until};

use crate::load::Load;
use crate::{expect_equal, leader, make, only};

const HOUR: i64 = 3_600;

/// Starts the third HSM again, with a clock that the shim can move.
pub(crate) fn restart_with(shim: &Shim, cluster: &mut Cluster) {
    cluster.dev(&["kill", "3"]).unwrap();
    for (name, value) in shim.environment() {
        cluster.set_environment(name, value);
    }
    cluster.dev(&["start", "3"]).unwrap();
    for (name, _) in shim.environment() {
        cluster.unset_environment(name);
    }
}

fn let_the_third_lead(cluster: &Cluster) {
    for _ in 0..60 {
        let leads = leader(cluster);
        if leads == 3 {
            return;
        }
        cluster.dev(&["kill", &leads.to_string()]).unwrap();
        // A leader that is back before the election timeout would simply go on leading.
        until("another leader", || (leader(cluster) != leads).then_some(()));
        cluster.dev(&["start", &leads.to_string()]).unwrap();
    }
    panic!("the third HSM won none of 60 elections");
}

#[test]
fn applications_see_no_error_while_clocks_are_an_hour_apart() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    shim.move_clock(HOUR).unwrap();
    restart_with(&shim, &mut cluster);
    let load = Load::start(&cluster);
    let warns = |direction: &str| {
        until(direction, || {
            let told = cluster.casemate(&["cluster", "status"]).unwrap();
            let (_, of_the_third) = told.split_once("the clock of the HSM of zone 3 is ")?;
            of_the_third.contains(direction).then_some(())
        });
    };
    warns("s ahead of the others");
    load.goes_on();
    // Of the two that are left one is wrong, and the other does not go by it: what the lost one's clock showed still counts.
    cluster.dev(&["kill", "2"]).unwrap();
    load.goes_on();
    std::thread::sleep(Duration::from_secs(4));
    warns("s ahead of the others");
    let log = std::fs::read_to_string(cluster.path().join("hsm-1/log")).unwrap();
    assert!(!log.contains("clock skew detected"), "{log}");
    cluster.dev(&["start", "2"]).unwrap();
    let_the_third_lead(&cluster);
    load.goes_on();
    // Moved while it runs and leads.
    shim.move_clock(-HOUR).unwrap();
    warns("s behind the others");
    load.goes_on();
    // Every key is on each of them, and their states are the same.
    load.end(&cluster);
}

/// What the HSM that leads writes by itself has no time of its own either: it would stay in the log for ever.
#[test]
fn a_new_masking_key_brings_no_wrong_time() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let shim = Shim::build(cluster.work()).unwrap();
    shim.move_clock(0).unwrap();
    restart_with(&shim, &mut cluster);
    let_the_third_lead(&cluster);
    shim.move_clock(HOUR).unwrap();
    until("the others to notice", || {
        let told = cluster.casemate(&["cluster", "status"]).unwrap();
        told.contains("s ahead of the others").then_some(())
    });
    cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
    assert_eq!(leader(&cluster), 3);
    // One that starts says how far its clock is behind the last change.
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "1"]).unwrap();
    let log = std::fs::read_to_string(cluster.path().join("hsm-1/log")).unwrap();
    let digits = |text: &str| text.chars().take_while(char::is_ascii_digit).count();
    assert!(log.split("behind_ms=").skip(1).all(|text| digits(text) < 6), "{log}");
}

#[test]
fn a_cluster_whose_clocks_were_all_three_days_fast_heals() {
    let mut cluster = Cluster::empty(Build::Plain).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    for (name, value) in shim.environment() {
        cluster.set_environment(name, value);
    }
    cluster.up(&["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let backups = cluster.work().display().to_string();
    let back_up = || cluster.casemate(&["cluster", "backup", "--directory", &backups]).unwrap();
    let ahead_ms = || {
        let now = u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let said = cluster.casemate(&[
            "--json",
            "cluster",
            "backup",
            "--output",
            &format!("{backups}/probe"),
        ]);
        said.unwrap();
        let probe = std::fs::File::open(format!("{backups}/probe")).unwrap();
        Link::read(probe).unwrap().time_ms().saturating_sub(now)
    };
    shim.move_clock(72 * HOUR).unwrap();
    until("the HSMs go by their clocks", || (ahead_ms() > 71 * 3_600_000).then_some(()));
    back_up();

    shim.move_clock(0).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    for number in 1..=3 {
        let client = only(&cluster, number);
        client.log_in("app", USER_PASSWORD, None).unwrap();
        make(&client, &format!("through {number}"));
    }
    expect_equal(&cluster, &[1, 2, 3]);
    let newest = back_up();
    let key = cluster.path().join("recovery.key").display().to_string();
    let drill = cluster.casemate(&["cluster", "drill", &backups, "--key", &key]).unwrap();
    assert!(newest.starts_with(drill.lines().next().unwrap()), "{newest}{drill}");
    let refused = cluster.dev(&["replace", "2"]).unwrap_err().to_string();
    assert!(refused.contains("more than a day ahead of this machine's"), "{refused}");
    let before = ahead_ms();
    until("the cluster's time falls back", || (ahead_ms() + 1_500 < before).then_some(()));
}
