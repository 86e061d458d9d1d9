//! Restoring a cluster that has permanently lost all of its HSMs, or its majority.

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

use crate::scenarios::load::Load;
use crate::scenarios::{
    client_for, count_labeled, generate_key, sign, status, wait_for_convergence, with_one_address,
};

fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let printed = cluster.casemate(&[&["--json"], arguments].concat()).unwrap();
    serde_json::from_str::<Value>(&printed).unwrap()["data"].clone()
}

/// Replaces all HSMs with new ones, restored from `backup`.
fn restore(cluster: &mut Cluster, backup: &Path) {
    cluster.become_admin();
    let printed = cluster.dev(&["restore", &backup.display().to_string()]).unwrap();
    assert!(printed.contains("restored: "), "{printed}");
    wait_for_convergence(cluster, &[1, 2, 3]);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn backup_under_load_restores_a_cluster_that_lost_all_hsms() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = generate_key(&user, "before");
    let tag = sign(&user, &key);
    let before = status(&user);
    // The appliance user can take backups, and nothing else.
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
    load.wait_for_progress();
    let written = json(&cluster, &["cluster", "backup", "--directory", &backups, "--keep", "3"]);
    load.wait_for_progress();
    load.finish(&cluster);
    let backup = PathBuf::from(written["path"].as_str().unwrap());

    cluster.set_environment("TMPDIR", &temporary);
    let recovery = cluster.path().join("recovery.key").display().to_string();
    let drill = json(&cluster, &["cluster", "drill", &backups, "--key", &recovery]);
    assert!(drill["keys"].as_u64() >= Some(2) && drill["faulty-keys"] == Value::Array(vec![]));
    assert!(drill["changes-since"].as_u64() > Some(0), "{drill}");
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the drill left files behind");

    // A restore onto an HSM of a running cluster is refused.
    let (path, address) = (backup.display().to_string(), cluster.address());
    let over = ["cluster", "restore", &path, "--key", &recovery, "--address", &address];
    let refused = cluster.casemate(&[&over[..], &["--module", &"0".repeat(64)]].concat());
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("this HSM already has a cluster"), "{refused}");
    generate_key(&user, "after the refused restore");
    // So is a restore beside it, even if the configuration names only the lost HSM's address.
    let lost = address.replace(".1.1:", ".9.1:");
    let config = with_one_address(&cluster, &lost);
    cluster.set_environment("CASEMATE_CONFIG", &config);
    let beside = ["cluster", "restore", &path, "--key", &recovery, "--address", &lost];
    let refused = cluster.casemate(&[&beside[..], &["--module", &"0".repeat(64)]].concat());
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("the cluster is still running at"), "{refused}");
    cluster.unset_environment("CASEMATE_CONFIG");

    for number in 1..=3 {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
        fs::remove_dir_all(cluster.path().join(format!("hsm-{number}/data"))).unwrap();
    }
    restore(&mut cluster, &backup);
    // A client that outlived the restore gets one error, and then continues.
    let template = Some(Template::default().with(Attribute::flag(AttributeType::Token, true)));
    let refused = user.call(Ask::FindObjects(FindObjects { template, ..FindObjects::default() }));
    assert_eq!(refused.map(drop).unwrap_err().refusal(), Some(Error::ClusterRestored));
    user.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!(sign(&user, &key), tag);
    assert_eq!(count_labeled(&user, "before"), 1);
    generate_key(&user, "after");
    let after = status(&user);
    assert_eq!(
        (after.cluster, after.cluster_key_sha256),
        (before.cluster, before.cluster_key_sha256)
    );
    assert_ne!(after.incarnation, before.incarnation);
    assert_eq!(after.hsms.len(), 3);
}

/// With two of three HSMs lost, no login is possible. The customer's key authorizes the backup instead, and no
/// acknowledged write is lost.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn backup_from_the_only_survivor_restores_the_cluster() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = generate_key(&user, "before");
    let tag = sign(&user, &key);
    wait_for_convergence(&cluster, &[1, 2, 3]);
    for number in [1, 3] {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
        fs::remove_dir_all(cluster.path().join(format!("hsm-{number}/data"))).unwrap();
    }
    let path_of = |name: &str| cluster.path().join(name).display().to_string();
    let (ca_key, ca) = (path_of("customerCA.key"), path_of("customerCA.crt"));
    let backup = cluster.work().join("rescued");
    let output = backup.display().to_string();
    let authorization = ["--customer-key", &ca_key, "--customer-cert", &ca];
    cluster
        .casemate(&[&["cluster", "backup", "--output", &output], &authorization[..]].concat())
        .unwrap();
    restore(&mut cluster, &backup);
    let user = cluster.client().unwrap();
    user.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!(sign(&user, &key), tag);
    generate_key(&user, "after");
}

/// Replacement and restore both rewrite how the first HSM bootstraps, so each must cope with what the other left.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn first_hsm_can_be_replaced_before_and_after_a_restore() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = generate_key(&user, "kept");
    let tag = sign(&user, &key);
    cluster.become_admin();
    cluster.dev(&["replace", "1"]).unwrap();
    let backup = cluster.work().join("backup");
    cluster
        .casemate(&["cluster", "backup", "--output", &backup.display().to_string()])
        .unwrap();
    restore(&mut cluster, &backup);
    cluster.dev(&["replace", "1"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let first = client_for(&cluster, 1);
    first.log_in("app", USER_PASSWORD, None).unwrap();
    assert_eq!((count_labeled(&first, "kept"), sign(&first, &key)), (1, tag));
}

/// Copies the CLI beside a daemon wrapper that hides the daemon's log. A drill never sees that daemon become ready, so
/// it is still running when it is interrupted.
fn stalling_drill(directory: &Path) -> PathBuf {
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
#[ignore = "a system test, which `make test` prepares and runs"]
fn interrupted_drill_leaves_no_process_or_file() {
    let mut cluster = Cluster::start(Build::Plain).unwrap();
    cluster.become_admin();
    let work = cluster.work();
    let backup = work.join("backup");
    cluster
        .casemate(&["cluster", "backup", "--output", &backup.display().to_string()])
        .unwrap();
    let casemate = stalling_drill(work);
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
            let printed = fs::read_to_string(work.join("pid.log")).ok()?;
            printed.contains("waiting for a backup").then_some(())
        });
        let hsm = fs::read_to_string(work.join("pid")).unwrap().trim().parse().unwrap();
        assert_eq!(fs::read_dir(&temporary).unwrap().count(), 1);
        kill(Pid::from_raw(drill.id().try_into().unwrap()), signal).unwrap();
        // It dies of the signal, which a shell reports as 130 for SIGINT.
        assert_eq!(drill.wait().unwrap().signal(), Some(signal as i32));
        assert!(kill(Pid::from_raw(hsm), None).is_err(), "its HSM still runs");
        assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
        fs::remove_file(work.join("pid.log")).unwrap();
    }
}
