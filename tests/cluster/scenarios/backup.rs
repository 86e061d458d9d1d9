//! All HSMs are lost, or most of them for good: what a backup brings back.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use casemate_protocol::messages::{Ask, FindObjects};
use casemate_protocol::{Attribute, AttributeType, Error, Template};
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::load::Load;
use crate::{expect_equal, labels, make, only, sign, status, with_one_address};

fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let said = cluster.casemate(&[&["--json"], arguments].concat()).unwrap();
    serde_json::from_str::<Value>(&said).unwrap()["data"].clone()
}

/// The cluster of that backup, with new HSMs in the place of all.
fn restore(cluster: &mut Cluster, backup: &Path) {
    cluster.become_admin();
    let said = cluster.dev(&["restore", &backup.display().to_string()]).unwrap();
    assert!(said.contains("restored: "), "{said}");
    expect_equal(cluster, &[1, 2, 3]);
}

#[test]
fn a_backup_made_under_load_brings_back_a_cluster_whose_hsms_are_all_lost() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = make(&user, "before");
    let tag = sign(&user, &key);
    let before = status(&user);
    // A log-in that can do nothing else.
    cluster.become_admin();
    let create = ["user", "create", "--username", "nightly", "--role", "appliance-user"];
    cluster.casemate(&[&create[..], &["--password", "letmein-nightly"]].concat()).unwrap();
    cluster.become_user("appliance-user", "nightly:letmein-nightly");
    let folder = |name: &str| {
        let folder = cluster.work().join(name);
        fs::create_dir(&folder).unwrap();
        folder.display().to_string()
    };
    let (backups, temporary) = (folder("backups"), folder("temporary"));
    let load = Load::start(&cluster);
    load.goes_on();
    let written = json(&cluster, &["cluster", "backup", "--directory", &backups, "--keep", "3"]);
    load.goes_on();
    load.end(&cluster);
    let backup = PathBuf::from(written["path"].as_str().unwrap());

    cluster.set_environment("TMPDIR", &temporary);
    let recovery = cluster.path().join("recovery.key").display().to_string();
    let drill = json(&cluster, &["cluster", "drill", &backups, "--key", &recovery]);
    assert!(drill["keys"].as_u64() >= Some(2) && drill["faulty-keys"] == Value::Array(vec![]));
    assert!(drill["changes-since"].as_u64() > Some(0), "{drill}");
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the drill left something");

    // Nobody restores over a cluster that lives.
    let (path, address) = (backup.display().to_string(), cluster.address());
    let over = ["cluster", "restore", &path, "--key", &recovery, "--address", &address];
    let refused = cluster.casemate(&[&over[..], &["--module", &"0".repeat(64)]].concat());
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("this HSM already has a cluster"), "{refused}");
    make(&user, "all the same");
    // Nor beside it, though the configuration names only the HSM that was lost.
    let place = address.replace(".1.1:", ".9.1:");
    let config = with_one_address(&cluster, &place);
    cluster.set_environment("CASEMATE_CONFIG", &config);
    let beside = ["cluster", "restore", &path, "--key", &recovery, "--address", &place];
    let refused = cluster.casemate(&[&beside[..], &["--module", &"0".repeat(64)]].concat());
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("the cluster is still running at"), "{refused}");
    cluster.unset_environment("CASEMATE_CONFIG");

    for number in 1..=3 {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
        fs::remove_dir_all(cluster.path().join(format!("hsm-{number}/data"))).unwrap();
    }
    restore(&mut cluster, &backup);
    // A program that outlived it is told, once; then it goes on.
    let template = Some(Template::default().with(Attribute::flag(AttributeType::Token, true)));
    let refused = user.call(Ask::FindObjects(FindObjects { template, ..FindObjects::default() }));
    assert_eq!(refused.map(drop).unwrap_err().refusal(), Some(Error::ClusterRestored));
    user.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!(sign(&user, &key), tag);
    assert_eq!(labels(&user, "before"), 1);
    make(&user, "after");
    let after = status(&user);
    assert_eq!(
        (after.cluster, after.cluster_key_sha256),
        (before.cluster, before.cluster_key_sha256)
    );
    assert_ne!(after.incarnation, before.incarnation);
    assert_eq!(after.hsms.len(), 3);
}

/// Two of three are gone for good: nobody can log in, and yet nothing that was acknowledged is lost.
#[test]
fn what_one_survivor_has_becomes_the_cluster_again() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = make(&user, "before");
    let tag = sign(&user, &key);
    expect_equal(&cluster, &[1, 2, 3]);
    for number in [1, 3] {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
        fs::remove_dir_all(cluster.path().join(format!("hsm-{number}/data"))).unwrap();
    }
    let place = |name: &str| cluster.path().join(name).display().to_string();
    let (ca_key, ca) = (place("customerCA.key"), place("customerCA.crt"));
    let backup = cluster.work().join("rescued");
    let output = backup.display().to_string();
    let word = ["--customer-key", &ca_key, "--customer-cert", &ca];
    cluster
        .casemate(&[&["cluster", "backup", "--output", &output], &word[..]].concat())
        .unwrap();
    restore(&mut cluster, &backup);
    let user = cluster.client().unwrap();
    user.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!(sign(&user, &key), tag);
    make(&user, "after");
}

/// Each of the two says anew how the first HSM begins, and meets what the other said.
#[test]
fn the_first_hsm_is_replaced_before_a_restore_and_after_it() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = make(&user, "kept");
    let tag = sign(&user, &key);
    cluster.become_admin();
    cluster.dev(&["replace", "1"]).unwrap();
    let backup = cluster.work().join("backup");
    cluster
        .casemate(&["cluster", "backup", "--output", &backup.display().to_string()])
        .unwrap();
    restore(&mut cluster, &backup);
    cluster.dev(&["replace", "1"]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    let first = only(&cluster, 1);
    first.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!((labels(&first, "kept"), sign(&first, &key)), (1, tag));
}

/// A place with the command line and a daemon that waits for a backup, and never says so: a drill with them is still busy when it is
/// interrupted.
fn endless_drill(directory: &Path) -> PathBuf {
    let (casemate, daemon) = (directory.join("casemate"), directory.join("casemate-hsmd"));
    fs::copy(program(Build::Plain, "casemate"), &casemate).unwrap();
    let real = program(Build::Plain, "casemate-hsmd").display().to_string();
    let pid = directory.join("pid").display().to_string();
    let script = format!("#!/bin/sh\necho $$ >'{pid}'\nexec '{real}' \"$@\" 2>'{pid}.log'\n");
    fs::write(&daemon, script).unwrap();
    fs::set_permissions(&daemon, fs::Permissions::from_mode(0o755)).unwrap();
    casemate
}

#[test]
fn a_drill_that_is_interrupted_leaves_nothing_behind() {
    let mut cluster = Cluster::start(Build::Plain).unwrap();
    cluster.become_admin();
    let work = cluster.work();
    let backup = work.join("backup");
    cluster
        .casemate(&["cluster", "backup", "--output", &backup.display().to_string()])
        .unwrap();
    let casemate = endless_drill(work);
    let temporary = work.join("temporary");
    fs::create_dir(&temporary).unwrap();
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let mut drill = Command::new(&casemate)
            .args(["cluster", "drill"])
            .arg(&backup)
            .arg("--key")
            .arg(cluster.path().join("recovery.key"))
            .env("CASEMATE_CONFIG", cluster.config_path())
            .env("TMPDIR", &temporary)
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        until("its HSM waits for the backup", || {
            let said = fs::read_to_string(work.join("pid.log")).ok()?;
            said.contains("waiting for a backup").then_some(())
        });
        let hsm = fs::read_to_string(work.join("pid")).unwrap().trim().parse().unwrap();
        assert_eq!(fs::read_dir(&temporary).unwrap().count(), 1);
        kill(Pid::from_raw(drill.id().try_into().unwrap()), signal).unwrap();
        // A shell makes 130 of the first.
        assert_eq!(drill.wait().unwrap().signal(), Some(signal as i32));
        assert!(kill(Pid::from_raw(hsm), None).is_err(), "its HSM still runs");
        assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
        fs::remove_file(work.join("pid.log")).unwrap();
    }
}
