//! The previous release beside this one in a cluster, and an upgrade from the one to the other while applications work.

use std::time::Duration;

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::messages::Status;
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};

use crate::load::Load;
use crate::revocation::Stopped;
use crate::{expect_equal, leader, make, only, sign, status};

const NEW: &str = env!("CARGO_PKG_VERSION");

/// A cluster that the previous release made, and the command line of this one.
fn older_cluster() -> Cluster {
    let release = program(Build::Previous, "casemate");
    assert!(
        release.exists(),
        "there is no {}: `tests/support/build-previous-release` builds it",
        release.display()
    );
    let mut cluster = Cluster::start_with(Build::Previous, &["--hsms", "3"]).unwrap();
    cluster.use_build(Build::Plain);
    cluster.become_admin();
    cluster
}

/// What an HSM says of itself.
fn version(cluster: &Cluster, number: u8) -> String {
    let hsms = status(&only(cluster, number)).hsms;
    hsms.into_iter().find(|hsm| hsm.this).unwrap().version
}

fn user_of(cluster: &Cluster, number: u8) -> Client {
    let client = only(cluster, number);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

/// Starts an HSM again: with the daemon beside the command line that does it.
fn restart(cluster: &Cluster, number: u8) {
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    cluster.dev(&["start", &number.to_string()]).unwrap();
}

/// Waits until one of the older HSMs leads, and has led while 50 changes went through the new one.
fn older_leader(cluster: &Cluster, new: u8) -> u8 {
    let changing = user_of(cluster, new);
    let mut changes = 0;
    until("an older HSM that leads", || {
        let before = leader(cluster);
        if before == new {
            restart(cluster, new);
            return None;
        }
        for _ in 0..50 {
            changes += 1;
            make(&changing, &format!("change {changes}"));
        }
        (leader(cluster) == before).then_some(before)
    })
}

/// Whether a snapshot of the raised level lies on the disk of an HSM: behind the magic is the version.
fn has_new_snapshot(cluster: &Cluster, number: u8) -> bool {
    let data = cluster.path().join(format!("hsm-{number}/data"));
    let files = std::fs::read_dir(data).unwrap().map(|file| file.unwrap().path());
    let mut snapshots = files.filter(|file| {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        name.strip_prefix("snapshot-").is_some_and(|index| index.len() == 16)
    });
    snapshots
        .any(|file| std::fs::read(file).is_ok_and(|bytes| bytes.get(8..12) == Some(&[0, 0, 0, 4])))
}

#[test]
fn the_previous_release_and_this_one_are_one_cluster() {
    let cluster = older_cluster();
    let old = version(&cluster, 1);
    assert_ne!(old, NEW);
    let first = make(&cluster.user().unwrap(), "made before");
    let signature = sign(&cluster.user().unwrap(), &first);
    let new = if leader(&cluster) == 3 { 2 } else { 3 };
    restart(&cluster, new);
    assert_eq!(version(&cluster, new), NEW);
    let leads = older_leader(&cluster, new);
    assert_eq!(version(&cluster, leads), old);
    // What either makes, both use.
    let (by_old, by_new) = (user_of(&cluster, leads), user_of(&cluster, new));
    for (maker, label) in [(&by_old, "by the old one"), (&by_new, "by the new one")] {
        let key = make(maker, label);
        // The other one is another application, which does not know what this one has seen.
        expect_equal(&cluster, &[1, 2, 3]);
        assert_eq!(sign(&by_old, &key), sign(&by_new, &key), "{label}");
        assert_eq!(sign(&by_new, &first), signature);
    }
    cluster
        .casemate(&[
            "user",
            "create",
            "--username",
            "eve",
            "--role",
            "crypto-user",
            "--password",
            "letmein-eve",
        ])
        .unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    let early = cluster.casemate(&["cluster", "raise-feature-level"]).unwrap_err().to_string();
    assert!(early.contains(&old) && early.contains("upgrade all of them first"), "{early}");
    expect_equal(&cluster, &[1, 2, 3]);
}

/// An election in the middle of an upgrade may make the new one lead.
#[test]
fn this_release_leads_the_previous_one() {
    let cluster = older_cluster();
    let old = version(&cluster, 1);
    // The highest node id wins a tie.
    restart(&cluster, 3);
    assert_eq!(version(&cluster, 3), NEW);
    let let_it_lead = || {
        until("the new one leads", || {
            let leads = leader(&cluster);
            if leads == 3 {
                return Some(());
            }
            // An HSM draws its election timeout at start, and one with the longest never wins.
            restart(&cluster, 3);
            let _stopped = Stopped::stop(&cluster, leads);
            std::thread::sleep(Duration::from_millis(1_500));
            None
        });
    };
    let_it_lead();
    let users = [1, 2, 3].map(|number| user_of(&cluster, number));
    let mut rounds = 0;
    until("keys while it leads", || {
        rounds += 1;
        users.iter().for_each(|user| drop(make(user, &format!("round {rounds}"))));
        let leads = leader(&cluster) == 3;
        if !leads {
            // One that hung may have taken over again.
            let_it_lead();
        }
        leads.then_some(())
    });
    expect_equal(&cluster, &[1, 2, 3]);
    assert_eq!((version(&cluster, 1), version(&cluster, 2)), (old.clone(), old));
}

#[test]
fn applications_see_no_error_while_each_hsm_gets_this_release() {
    let cluster = older_cluster();
    let first = make(&cluster.user().unwrap(), "made before");
    let signature = sign(&cluster.user().unwrap(), &first);
    let load = Load::start(&cluster);
    cluster.dev(&["upgrade"]).unwrap();
    let longest = load.end(&cluster);
    assert!(longest < Duration::from_secs(15), "{longest:?}");
    for number in 1..=3 {
        assert_eq!(version(&cluster, number), NEW, "HSM {number}");
    }
    let all_know = |found: Status| found.possible_feature_level > found.feature_level;
    until("all HSMs to say that they know more", || {
        all_know(status(&cluster.client().unwrap())).then_some(())
    });
    let [changes, logins] =
        ["changes", "logins"].map(|name| cluster.work().join(name).display().to_string());
    cluster.casemate(&["audit", "export", &changes]).unwrap();
    cluster.casemate(&["audit", "export", "--logins", &logins]).unwrap();
    let raised = cluster.casemate(&["cluster", "raise-feature-level"]).unwrap();
    assert!(raised.contains("the feature level is 3"), "{raised}");
    cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
    cluster.casemate(&["audit", "export", &changes]).unwrap();
    cluster.casemate(&["audit", "export", "--logins", &logins]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    assert_eq!(sign(&cluster.user().unwrap(), &first), signature);
    // From now on there is no way back, and the older daemon says so instead of reading what it does not understand.
    until("snapshots that older daemons refuse", || {
        (1..=3).all(|number| has_new_snapshot(&cluster, number)).then_some(())
    });
    let older = program(Build::Previous, "casemate-hsmd");
    let refused = cluster.dev(&["upgrade", "--daemon", &older.to_string_lossy()]).unwrap_err();
    let refused = refused.to_string();
    assert!(refused.contains("format 4") && refused.contains("was rolled back"), "{refused}");
    expect_equal(&cluster, &[1, 2, 3]);
}

#[test]
fn a_cluster_with_a_witness_reaches_the_new_feature_level() {
    let mut cluster = Cluster::start_with(Build::Previous, &["--hsms", "2", "--witness"]).unwrap();
    cluster.use_build(Build::Plain);
    cluster.become_admin();
    cluster.dev(&["upgrade"]).unwrap();
    let raised = until("the raise", || cluster.casemate(&["cluster", "raise-feature-level"]).ok());
    assert!(raised.contains("the feature level is 3"), "{raised}");
    expect_equal(&cluster, &[1, 2]);
}
