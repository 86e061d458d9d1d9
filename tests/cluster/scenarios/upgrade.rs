//! Rolling upgrades of a development cluster.

use std::time::Duration;

use casemate_tests::{Build, Cluster, program};

use crate::scenarios::load::Load;
use crate::scenarios::{generate_key, wait_for_convergence};

/// Every HSM is restarted with the new program in turn, the leader last.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn applications_see_no_error_during_a_rolling_upgrade() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let daemon = cluster.work().join("casemate-hsmd-next");
    std::fs::copy(program(Build::Plain, "casemate-hsmd"), &daemon).unwrap();
    let load = Load::start(&cluster);
    let report = cluster.dev(&["upgrade", "--daemon", &daemon.to_string_lossy()]).unwrap();
    assert!(report.contains("upgraded 3 HSMs"), "{report}");
    let longest = load.finish(&cluster);
    assert!(longest < Duration::from_secs(15), "{longest:?}");
    for number in 1..=3 {
        let process = cluster.pid_of(number).unwrap();
        let executable = std::fs::read_link(format!("/proc/{process}/exe")).unwrap();
        assert_eq!(executable, daemon, "HSM {number}");
    }
}

/// An upgrade must not stop a second HSM while one is already down.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn upgrade_times_out_while_an_hsm_is_unreachable() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.dev(&["kill", "3"]).unwrap();
    let refused = cluster.dev(&["upgrade", "--timeout", "2"]).unwrap_err().to_string();
    assert!(refused.contains("the HSM of zone 3 is unreachable"), "{refused}");
    generate_key(&cluster.user().unwrap(), "two serve");
}

/// The upgrade is rolled back at the first HSM, which leaves the cluster as it was.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn upgrade_to_a_daemon_that_does_not_start_is_rolled_back() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let daemon = cluster.work().join("casemate-hsmd-broken");
    std::fs::copy("/bin/false", &daemon).unwrap();
    let refused = cluster.dev(&["upgrade", "--daemon", &daemon.to_string_lossy()]);
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("was rolled back"), "{refused}");
    let absent = cluster.dev(&["upgrade", "--daemon", "casemate-hsmd-absent"]);
    assert!(absent.unwrap_err().to_string().contains("there is no daemon"));
    let other = cluster.dev(&["upgrade", "--daemon", "/bin/true"]).unwrap_err().to_string();
    assert!(other.contains("must start with casemate-hsmd"), "{other}");
    generate_key(&cluster.user().unwrap(), "all serve");
    wait_for_convergence(&cluster, &[1, 2, 3]);
}
