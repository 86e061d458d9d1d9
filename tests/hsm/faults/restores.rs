//! A restore that is cut short leaves nothing half-done, and one by too few officers does not begin.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use casemate_client::{Client, Config};
use casemate_protocol::Role;
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};

use crate::keys;

/// An HSM that waits for a backup, with what an attempt before may have left.
struct Empty {
    child: Child,
    address: String,
    fingerprint: String,
}

impl Empty {
    fn start(directory: &Path, address: &str, kill_point: &str) -> Self {
        let data = directory.join("data");
        let config = directory.join("hsmd.toml");
        let text = format!(
            "data_directory = '{}'\nlisten = '{address}'\nrestore = true\nuntil_input_ends = true\n",
            data.display()
        );
        std::fs::write(&config, text).unwrap();
        let log = directory.join("log");
        let mut command = Command::new(program(Build::Testing, "casemate-hsmd"));
        command.arg("--config").arg(&config).env("CASEMATE_KILL_POINT", kill_point);
        command.stdin(Stdio::piped());
        let child = command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
        let fingerprint = until("an HSM that waits for a backup", || {
            let said = std::fs::read_to_string(&log).unwrap();
            let (whole, _) = said.rsplit_once('\n')?;
            let word = whole.split_whitespace().find_map(|word| word.strip_prefix("module="))?;
            Some(word.to_owned())
        });
        Self { child, address: address.to_owned(), fingerprint }
    }
}

impl Drop for Empty {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A drill begins such an HSM, and may be killed.
#[test]
fn an_hsm_that_waits_ends_with_the_program_that_began_it() {
    let cluster = Cluster::start(Build::Testing).unwrap();
    let address = cluster.address().replace(".1.1:", ".9.1:");
    let mut empty = Empty::start(cluster.work(), &address, "");
    assert!(empty.child.try_wait().unwrap().is_none());
    drop(empty.child.stdin.take());
    let status = until("its end", || empty.child.try_wait().unwrap());
    assert!(status.success(), "{status}");
}

/// It dies before and after its secrets, its first snapshot and its log are on the disk. Each time it waits for the backup again, and at
/// last takes it.
#[test]
fn a_restore_that_was_cut_short_never_was() {
    let mut cluster = Cluster::start(Build::Testing).unwrap();
    cluster.become_admin();
    let backup = cluster.work().join("backup").display().to_string();
    cluster.casemate(&["cluster", "backup", "--output", &backup]).unwrap();
    let key = cluster.path().join("recovery.key").display().to_string();
    let address = cluster.address().replace(".1.1:", ".9.1:");
    let restore = |point: &str, more: &[&str]| {
        let empty = Empty::start(cluster.work(), &address, point);
        let (address, module) = (&empty.address, &empty.fingerprint);
        let command = ["cluster", "restore", &backup, "--key", &key];
        let there = ["--address", address, "--module", module];
        cluster
            .casemate(&[&command[..], &there, more].concat())
            .map_err(|error| error.to_string())
    };
    let refused = restore("", &[]).unwrap_err();
    assert!(refused.contains("the cluster is still running at"), "{refused}");
    let beside = ["--force"];
    for point in ["secrets-written", "snapshot-written", "snapshot-renamed", "cluster-written"] {
        let refused = restore(&format!("{point}:1"), &beside).unwrap_err();
        assert!(refused.contains("exited during the restore"), "{point}: {refused}");
    }
    let done = restore("", &beside).unwrap();
    assert!(done.contains("restored the cluster on"), "{done}");
}

/// Two of three officers bring the cluster back; one of them cannot, and neither can the key that opened the backups before.
#[test]
fn officers_restore_a_backup_together_and_none_of_them_alone() {
    let mut cluster = Cluster::start(Build::Testing).unwrap();
    cluster.become_admin();
    let pair = keys::make_pair(&cluster.user().unwrap(), "before").unwrap();
    let run = |line: &str| {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        cluster.casemate(&arguments).map_err(|error| error.to_string())
    };
    let (work, made) = (cluster.work().display(), cluster.path());
    let made = made.display();
    run(&format!("cluster backup-key generate --output {work}/officer --shares 3 --threshold 2"))
        .unwrap();
    let word =
        format!("--customer-key {made}/customerCA.key --customer-cert {made}/customerCA.crt");
    run(&format!("cluster name-recipients {work}/officer.pub {word}")).unwrap();
    run(&format!("cluster backup --output {work}/backup")).unwrap();

    let address = cluster.address().replace(".1.1:", ".9.1:");
    let empty = Empty::start(cluster.work(), &address, "");
    let there = format!("--address {address} --module {} --force", empty.fingerprint);
    let restore = |keys: &str| run(&format!("cluster restore {work}/backup {there} {keys}"));
    let officer = |number: u8| format!("--key {work}/officer-{number}.key");
    for (keys, cause) in [
        (officer(2), "2 different shares are needed, but only 1 given"),
        (
            format!("{} {}", officer(2), officer(2)),
            "2 different shares are needed, but only 1 given",
        ),
        (format!("--key {made}/recovery.key"), "encrypted for officer, not for this key"),
    ] {
        let refused = restore(&keys).unwrap_err();
        assert!(refused.contains(cause), "{keys}: {refused}");
    }
    let done = restore(&format!("{} {}", officer(3), officer(1))).unwrap();
    assert!(done.contains("restored the cluster on"), "{done}");
    let client = Client::new(Config::load(&cluster.config_path()).unwrap().only(address));
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    keys::sign(&client, pair).unwrap();
}
