//! Clock skew between HSMs: applications see no error, whichever HSM leads, and the status reports it.

use std::time::Duration;

use casemate_sdk::backup_chain::Link;
use casemate_tests::{Build, Cluster, Shim, USER_PASSWORD, until};

use crate::scenarios::load::Load;
use crate::scenarios::{client_for, generate_key, leader, wait_for_convergence};

const HOUR: i64 = 3_600;

/// Restarts the third HSM with a clock that the shim can move.
pub(crate) fn restart_third_with(shim: &Shim, cluster: &mut Cluster) {
    cluster.dev(&["kill", "3"]).unwrap();
    for (name, value) in shim.environment() {
        cluster.set_environment(name, value);
    }
    cluster.dev(&["start", "3"]).unwrap();
    for (name, _) in shim.environment() {
        cluster.unset_environment(name);
    }
}

fn elect_third_hsm(cluster: &Cluster) {
    for _ in 0..60 {
        let leader_number = leader(cluster);
        if leader_number == 3 {
            return;
        }
        cluster.dev(&["kill", &leader_number.to_string()]).unwrap();
        // A leader that is back before the election timeout would remain the leader.
        until("another leader", || (leader(cluster) != leader_number).then_some(()));
        cluster.dev(&["start", &leader_number.to_string()]).unwrap();
    }
    panic!("the third HSM won none of 60 elections");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn applications_see_no_error_while_clocks_are_an_hour_apart() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    shim.move_clock(HOUR).unwrap();
    restart_third_with(&shim, &mut cluster);
    let load = Load::start(&cluster);
    let wait_for_warning = |direction: &str| {
        until(direction, || {
            let report = cluster.casemate(&["cluster", "status"]).unwrap();
            let (_, rest) = report.split_once("the clock of the HSM of zone 3 is ")?;
            rest.contains(direction).then_some(())
        });
    };
    wait_for_warning("s ahead of the others");
    load.wait_for_progress();
    // One of the two remaining clocks is wrong. The correct HSM does not follow it, because the lost HSM's last reading
    // still counts.
    cluster.dev(&["kill", "2"]).unwrap();
    load.wait_for_progress();
    std::thread::sleep(Duration::from_secs(4));
    wait_for_warning("s ahead of the others");
    let log = std::fs::read_to_string(cluster.path().join("hsm-1/log")).unwrap();
    assert!(!log.contains("clock skew detected"), "{log}");
    cluster.dev(&["start", "2"]).unwrap();
    elect_third_hsm(&cluster);
    load.wait_for_progress();
    // The clock jumps while its HSM is the leader.
    shim.move_clock(-HOUR).unwrap();
    wait_for_warning("s behind the others");
    load.wait_for_progress();
    // Checks that every HSM has every key, and the same state.
    load.finish(&cluster);
}

/// The leader's internal commands must not use its own clock either, because a wrong time would stay in the log
/// forever.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn masking_key_rotation_does_not_record_a_skewed_leaders_time() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let shim = Shim::build(cluster.work()).unwrap();
    shim.move_clock(0).unwrap();
    restart_third_with(&shim, &mut cluster);
    elect_third_hsm(&cluster);
    shim.move_clock(HOUR).unwrap();
    until("the other HSMs notice the skew", || {
        let report = cluster.casemate(&["cluster", "status"]).unwrap();
        report.contains("s ahead of the others").then_some(())
    });
    cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
    assert_eq!(leader(&cluster), 3);
    // At startup, an HSM logs how far its clock is behind the last write.
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "1"]).unwrap();
    let log = std::fs::read_to_string(cluster.path().join("hsm-1/log")).unwrap();
    let digits = |text: &str| text.chars().take_while(char::is_ascii_digit).count();
    assert!(log.split("behind_ms=").skip(1).all(|text| digits(text) < 6), "{log}");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn cluster_recovers_after_all_clocks_were_three_days_fast() {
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
        let printed = cluster.casemate(&[
            "--json",
            "cluster",
            "backup",
            "--output",
            &format!("{backups}/probe"),
        ]);
        printed.unwrap();
        let probe = std::fs::File::open(format!("{backups}/probe")).unwrap();
        Link::read(probe).unwrap().time_ms().saturating_sub(now)
    };
    shim.move_clock(72 * HOUR).unwrap();
    until("the cluster's time follows the clocks", || (ahead_ms() > 71 * 3_600_000).then_some(()));
    back_up();

    shim.move_clock(0).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    for number in 1..=3 {
        let client = client_for(&cluster, number);
        client.log_in("app", USER_PASSWORD, None).unwrap();
        generate_key(&client, &format!("through {number}"));
    }
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let newest = back_up();
    let key = cluster.path().join("recovery.key").display().to_string();
    let drill = cluster.casemate(&["cluster", "drill", &backups, "--key", &key]).unwrap();
    assert!(newest.starts_with(drill.lines().next().unwrap()), "{newest}{drill}");
    let refused = cluster.dev(&["replace", "2"]).unwrap_err().to_string();
    assert!(refused.contains("more than a day ahead of this machine's"), "{refused}");
    let before = ahead_ms();
    until("the cluster's time falls back", || (ahead_ms() + 1_500 < before).then_some(()));
}
