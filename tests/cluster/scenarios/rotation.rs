//! A new masking key while applications work, and what an HSM that was taken out can do with the old one.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use casemate_protocol::identity::HsmId;
use casemate_tests::{Build, Cluster, program, until};

use crate::load::Load;
use crate::{expect_equal, leader, make, only, sign, status};

fn cluster_of_three() -> Cluster {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    cluster
}

fn version(cluster: &Cluster, number: u8) -> u32 {
    status(&only(cluster, number)).masking_key_version
}

/// One HSM is away meanwhile, and one is killed right behind it: both find the keys in what they have on their disks and get from the others.
#[test]
fn applications_see_no_error_while_the_masking_key_is_made_anew() {
    let cluster = cluster_of_three();
    let before = make(&cluster.user().unwrap(), "made before");
    let signature = sign(&cluster.user().unwrap(), &before);
    let load = Load::start(&cluster);
    let away = if leader(&cluster) == 3 { 2 } else { 3 };
    for round in 0..3 {
        if round == 1 {
            cluster.dev(&["kill", &away.to_string()]).unwrap();
        }
        let told = cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
        assert!(told.contains("rotated the masking key"), "{told}");
        load.goes_on();
    }
    cluster.dev(&["start", &away.to_string()]).unwrap();
    let leads = leader(&cluster).to_string();
    cluster.dev(&["kill", &leads]).unwrap();
    cluster.dev(&["start", &leads]).unwrap();
    let longest = load.end(&cluster);
    assert!(longest < Duration::from_secs(15), "{longest:?}");
    let versions: Vec<u32> = (1..=3).map(|number| version(&cluster, number)).collect();
    assert!(
        versions[0] >= 3 && versions.iter().all(|version| *version == versions[0]),
        "{versions:?}"
    );
    assert_eq!(sign(&cluster.user().unwrap(), &before), signature);
}

/// The files of the log and the snapshots, in the place of those that another HSM has.
fn copy_log(from: &Path, to: &Path) {
    let ours =
        |name: &str| ["log-", "snapshot-", "mark"].iter().any(|begin| name.starts_with(begin));
    let files = |directory: &Path| {
        let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
        files
            .filter(|file| ours(&file.file_name().unwrap().to_string_lossy()))
            .collect::<Vec<_>>()
    };
    files(to).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    for file in files(from) {
        std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

#[test]
fn an_hsm_that_was_taken_out_opens_nothing_that_is_written_afterwards() {
    let cluster = cluster_of_three();
    let client = cluster.user().unwrap();
    make(&client, "before");
    let gone = status(&client).hsms.into_iter().find(|hsm| hsm.zone == "3").unwrap();
    let name = HsmId::from_bytes(gone.hsm.try_into().unwrap()).to_string();
    assert_eq!(version(&cluster, 1), 0);
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name]).unwrap();
    // By itself.
    until("a new masking key", || (version(&cluster, 1) > 0).then_some(()));
    for number in 0..10 {
        make(&client, &format!("after {number}"));
    }
    expect_equal(&cluster, &[1, 2]);
    // Its operator gets hold of another HSM's disk, and has its own secrets still.
    for number in ["1", "2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    let place = |number: u8| cluster.path().join(format!("hsm-{number}"));
    copy_log(&place(1).join("data"), &place(3).join("data"));
    let started = Command::new("timeout")
        .args(["60".as_ref(), program(Build::Plain, "casemate-hsmd").as_os_str()])
        .args(["--config".as_ref(), place(3).join("hsmd.toml").as_os_str()])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&started.stderr).into_owned();
    assert!(said.contains("cannot be decrypted with this HSM's secrets"), "{said}");
    assert_eq!(started.status.code(), Some(3), "{said}");
    // The control: the one that stayed reads the same.
    copy_log(&place(1).join("data"), &place(2).join("data"));
    cluster.dev(&["start", "2"]).unwrap();
    assert!(version(&cluster, 2) > 0);
}
