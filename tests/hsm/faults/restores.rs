//! An interrupted restore leaves no partial state, and a restore with too few key shares does not start.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use casemate_client::{Client, Config};
use casemate_protocol::Role;
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};

use crate::faults::keys;

/// An HSM that waits for a backup. Its directory may hold the remains of an earlier attempt.
struct RestoreTarget {
    child: Child,
    address: String,
    fingerprint: String,
}

impl RestoreTarget {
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
            let text = std::fs::read_to_string(&log).unwrap();
            let (complete_lines, _) = text.rsplit_once('\n')?;
            let word =
                complete_lines.split_whitespace().find_map(|word| word.strip_prefix("module="))?;
            Some(word.to_owned())
        });
        Self { child, address: address.to_owned(), fingerprint }
    }
}

impl Drop for RestoreTarget {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A restore drill starts such an HSM, which must not outlive the drill if that is killed.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn restore_target_exits_when_its_input_closes() {
    let cluster = Cluster::start(Build::Testing).unwrap();
    let address = cluster.address().replace(".1.1:", ".9.1:");
    let mut target = RestoreTarget::start(cluster.work(), &address, "");
    assert!(target.child.try_wait().unwrap().is_none());
    drop(target.child.stdin.take());
    let status = until("the daemon exits", || target.child.try_wait().unwrap());
    assert!(status.success(), "{status}");
}

/// Kills the HSM at each step of writing its secrets, first snapshot and log. After each restart it waits for the backup again, and the
/// last attempt succeeds.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn interrupted_restore_can_be_repeated() {
    let mut cluster = Cluster::start(Build::Testing).unwrap();
    cluster.become_admin();
    let backup = cluster.work().join("backup").display().to_string();
    cluster.casemate(&["cluster", "backup", "--output", &backup]).unwrap();
    let key = cluster.path().join("recovery.key").display().to_string();
    let address = cluster.address().replace(".1.1:", ".9.1:");
    let restore = |point: &str, more: &[&str]| {
        let target = RestoreTarget::start(cluster.work(), &address, point);
        let (address, module) = (&target.address, &target.fingerprint);
        let command = ["cluster", "restore", &backup, "--key", &key];
        let destination = ["--address", address, "--module", module];
        cluster
            .casemate(&[&command[..], &destination, more].concat())
            .map_err(|error| error.to_string())
    };
    let refused = restore("", &[]).unwrap_err();
    assert!(refused.contains("the cluster is still running at"), "{refused}");
    let force = ["--force"];
    for point in ["secrets-written", "snapshot-written", "snapshot-renamed", "cluster-written"] {
        let refused = restore(&format!("{point}:1"), &force).unwrap_err();
        assert!(refused.contains("exited during the restore"), "{point}: {refused}");
    }
    let done = restore("", &force).unwrap();
    assert!(done.contains("restored the cluster on"), "{done}");
}

/// Two of three shares restore the cluster. One share cannot, and neither can the previous recovery key.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn restore_needs_the_threshold_of_key_shares() {
    let mut cluster = Cluster::start(Build::Testing).unwrap();
    cluster.become_admin();
    let pair = keys::generate_pair(&cluster.user().unwrap(), "before").unwrap();
    let run = |line: &str| {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        cluster.casemate(&arguments).map_err(|error| error.to_string())
    };
    let (work, directory) = (cluster.work().display(), cluster.path());
    let directory = directory.display();
    run(&format!("cluster backup-key generate --output {work}/officer --shares 3 --threshold 2"))
        .unwrap();
    let authorization = format!(
        "--customer-key {directory}/customerCA.key --customer-cert {directory}/customerCA.crt"
    );
    run(&format!("cluster name-recipients {work}/officer.pub {authorization}")).unwrap();
    run(&format!("cluster backup --output {work}/backup")).unwrap();

    let address = cluster.address().replace(".1.1:", ".9.1:");
    let target = RestoreTarget::start(cluster.work(), &address, "");
    let destination = format!("--address {address} --module {} --force", target.fingerprint);
    let restore = |keys: &str| run(&format!("cluster restore {work}/backup {destination} {keys}"));
    let officer = |number: u8| format!("--key {work}/officer-{number}.key");
    for (keys, cause) in [
        (officer(2), "2 different shares are needed, but only 1 given"),
        (
            format!("{} {}", officer(2), officer(2)),
            "2 different shares are needed, but only 1 given",
        ),
        (format!("--key {directory}/recovery.key"), "encrypted for officer, not for this key"),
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
