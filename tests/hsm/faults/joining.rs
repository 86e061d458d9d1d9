//! A new HSM that is killed or stopped while it joins: the others have heard it, and it has nothing of their state yet.

use casemate_client::Config;
use casemate_client::survey::{Health, survey};
use casemate_tests::{Build, Cluster, Network, until};
use nix::sys::signal::Signal;

use crate::daemon::Daemon;

#[test]
fn a_new_hsm_that_is_killed_at_its_first_write_joins_when_it_is_started_again() {
    let mut cluster = Cluster::start_with(Build::Testing, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    cluster.set_environment("CASEMATE_KILL_POINT", "after-append:1");
    let died = cluster.dev(&["replace", "3"]).unwrap_err().to_string();
    assert!(died.contains("exited"), "{died}");
    cluster.unset_environment("CASEMATE_KILL_POINT");
    cluster.dev(&["start", "3"]).unwrap();
    let config = Config::load(&cluster.config_path()).unwrap();
    until("the new one serves, beside the old one that is gone", || {
        let found = survey(&config).ok()?;
        let there = found.hsms.iter().filter(|hsm| hsm.lag == Some(0)).count();
        (there == 3 && found.health().0 != Health::ReadOnly).then_some(())
    });
}

/// Nobody lets it in: it waits, and whoever stops it is obeyed all the same.
#[test]
fn an_hsm_that_waits_to_join_ends_when_it_is_told_to() {
    let (directory, network) = (tempfile::tempdir().unwrap(), Network::take().unwrap());
    let address = |zone, port| format!("127.{}.{zone}.1:{port}", network.number());
    let text = format!(
        "data_directory = \"{}/data\"\nlisten = \"{}\"\npeer_listen = \"{}\"\n[join]\naddresses = [\"{}\"]\n",
        directory.path().display(),
        address(1, 2223),
        address(1, 2224),
        address(2, 2224),
    );
    std::fs::write(directory.path().join("hsmd.toml"), text).unwrap();
    let mut daemon = Daemon::spawn(directory.path(), Build::Plain, &[]);
    until("it waits", || daemon.log().contains("waiting to join").then_some(()));
    daemon.signal(Signal::SIGTERM);
    assert_eq!(daemon.wait_for_end().code(), Some(0), "{}", daemon.log());
}
