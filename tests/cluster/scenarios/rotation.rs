//! Masking key rotation under load, and what a removed HSM can decrypt with the old key.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use casemate_protocol::identity::HsmId;
use casemate_tests::{Build, Cluster, program, until};

use crate::scenarios::load::Load;
use crate::scenarios::{client_for, generate_key, leader, sign, status, wait_for_convergence};

fn cluster_of_three() -> Cluster {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    cluster
}

fn version(cluster: &Cluster, number: u8) -> u32 {
    status(&client_for(cluster, number)).masking_key_version
}

/// One HSM misses rotations, and the leader is killed right after them. Both must recover the masking keys from their
/// disks and their peers.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn applications_see_no_error_during_masking_key_rotation() {
    let cluster = cluster_of_three();
    let before = generate_key(&cluster.user().unwrap(), "before");
    let signature = sign(&cluster.user().unwrap(), &before);
    let load = Load::start(&cluster);
    let follower = if leader(&cluster) == 3 { 2 } else { 3 };
    for round in 0..3 {
        if round == 1 {
            cluster.dev(&["kill", &follower.to_string()]).unwrap();
        }
        let report = cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
        assert!(report.contains("rotated the masking key"), "{report}");
        load.wait_for_progress();
    }
    cluster.dev(&["start", &follower.to_string()]).unwrap();
    let leader_number = leader(&cluster).to_string();
    cluster.dev(&["kill", &leader_number]).unwrap();
    cluster.dev(&["start", &leader_number]).unwrap();
    let longest = load.finish(&cluster);
    assert!(longest < Duration::from_secs(15), "{longest:?}");
    let versions: Vec<u32> = (1..=3).map(|number| version(&cluster, number)).collect();
    assert!(
        versions[0] >= 3 && versions.iter().all(|version| *version == versions[0]),
        "{versions:?}"
    );
    assert_eq!(sign(&cluster.user().unwrap(), &before), signature);
}

/// Replaces the log and snapshots in `to` with those in `from`.
fn copy_log(from: &Path, to: &Path) {
    let is_replicated =
        |name: &str| ["log-", "snapshot-", "mark"].iter().any(|prefix| name.starts_with(prefix));
    let files = |directory: &Path| {
        let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
        files
            .filter(|file| is_replicated(&file.file_name().unwrap().to_string_lossy()))
            .collect::<Vec<_>>()
    };
    files(to).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    for file in files(from) {
        std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn removed_hsm_cannot_decrypt_later_writes() {
    let cluster = cluster_of_three();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    let removed = status(&client).hsms.into_iter().find(|hsm| hsm.zone == "3").unwrap();
    let name = HsmId::from_bytes(removed.hsm.try_into().unwrap()).to_string();
    assert_eq!(version(&cluster, 1), 0);
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name]).unwrap();
    // A removal rotates the key automatically.
    until("a new masking key", || (version(&cluster, 1) > 0).then_some(()));
    for number in 0..10 {
        generate_key(&client, &format!("after {number}"));
    }
    wait_for_convergence(&cluster, &[1, 2]);
    // The removed HSM's operator keeps its secrets, and obtains another HSM's disk.
    for number in ["1", "2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    let directory = |number: u8| cluster.path().join(format!("hsm-{number}"));
    copy_log(&directory(1).join("data"), &directory(3).join("data"));
    let started = Command::new("timeout")
        .args(["60".as_ref(), program(Build::Plain, "casemate-hsmd").as_os_str()])
        .args(["--config".as_ref(), directory(3).join("hsmd.toml").as_os_str()])
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&started.stderr).into_owned();
    assert!(printed.contains("cannot be decrypted with this HSM's secrets"), "{printed}");
    assert_eq!(started.status.code(), Some(3), "{printed}");
    // Control: a remaining member can decrypt the same files.
    copy_log(&directory(1).join("data"), &directory(2).join("data"));
    cluster.dev(&["start", "2"]).unwrap();
    assert!(version(&cluster, 2) > 0);
}
