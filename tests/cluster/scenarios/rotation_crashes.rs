//! The leader or a follower is killed at each crash point of a masking key rotation.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::time::Duration;

use casemate_client::Client;
use casemate_cluster::testing::RENEWAL_POINTS;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, Empty, ObjectReference};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, until};

use crate::scenarios::revocation::user;
use crate::scenarios::{generate_key, generate_request, leader, sign, wait_for_convergence};

const ALL: [u8; 3] = [1, 2, 3];
const TIMEOUT: Duration = Duration::from_secs(1);
/// The number of writes between snapshots: the smallest that the configuration allows.
const SNAPSHOT_EVERY: usize = 100;

struct Fixture {
    cluster: Cluster,
    admin: Client,
    /// A client of each HSM.
    users: [Client; 3],
    /// Every key, with its expected signature.
    keys: Vec<(ObjectReference, Vec<u8>)>,
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::start_with(Build::Testing, &["--hsms", "3"]).unwrap();
        for number in ALL {
            let path = cluster.path().join(format!("hsm-{number}/hsmd.toml"));
            let mut file = OpenOptions::new().append(true).open(path).unwrap();
            write!(file, "\n[limits]\nsnapshot_every = {SNAPSHOT_EVERY}\n").unwrap();
        }
        let admin = cluster.client().unwrap();
        admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
        let users = ALL.map(|number| user(&cluster, number));
        let key = generate_key(&users[0], "before");
        let signature = sign(&users[0], &key);
        let mut fixture = Self { cluster, admin, users, keys: vec![(key, signature)] };
        fixture.restart(&ALL, "");
        fixture
    }

    /// Restarts HSMs so that they will die at the crash point.
    fn restart(&mut self, numbers: &[u8], point: &str) {
        for number in numbers {
            self.cluster.dev(&["kill", &number.to_string()]).unwrap();
        }
        self.cluster.set_environment("CASEMATE_KILL_POINT", point);
        for number in numbers {
            self.cluster.dev(&["start", &number.to_string()]).unwrap();
        }
        self.cluster.unset_environment("CASEMATE_KILL_POINT");
    }

    /// Starts the HSMs that have died, without a crash point. Returns whether there were any.
    fn restart_dead(&self) -> bool {
        let report = self.cluster.dev(&["status"]).unwrap();
        let dead = ALL.iter().zip(report.lines()).filter(|(_, line)| line.ends_with("stopped"));
        let dead: Vec<&u8> = dead.map(|(number, _)| number).collect();
        for number in &dead {
            self.cluster.dev(&["start", &number.to_string()]).unwrap();
        }
        !dead.is_empty()
    }

    /// The masking key's version, if all HSMs agree on it.
    fn version(&self) -> Option<u32> {
        let version = |user: &Client| match user.call_within(Ask::Status(Empty {}), TIMEOUT) {
            Ok(Answer::Status(status)) => Some(status.masking_key_version),
            _ => None,
        };
        let versions = self.users.each_ref().map(version);
        versions[0].filter(|_| versions.iter().all(|version| *version == versions[0]))
    }

    /// Generates enough keys for another snapshot, or stops when a dead HSM blocks writes.
    fn trigger_snapshot(&self) {
        let generate = |_| self.users[0].call_within(generate_request("filling"), TIMEOUT).is_ok();
        let _completed = (0..SNAPSHOT_EVERY).all(generate);
    }

    /// Waits until an HSM's snapshot covers the earlier rotations. Otherwise it would replay them at startup, and hit
    /// the crash point there.
    fn snapshot_past_rotations(&self, number: u8) {
        let data = self.cluster.path().join(format!("hsm-{number}/data"));
        let newest = || {
            let names = std::fs::read_dir(&data).unwrap().map(|file| file.unwrap().file_name());
            let names = names.map(|name| name.into_string().unwrap());
            names.filter(|name| name.starts_with("snapshot-0")).max()
        };
        let before = newest();
        until("another snapshot", || {
            self.trigger_snapshot();
            (newest() != before).then_some(())
        });
    }

    /// Rotates the masking key while these HSMs die at the crash point, and checks that no key is lost.
    fn rotate(&mut self, dying: &[u8], point: &str) {
        let before = until("one version", || self.version());
        self.restart(dying, point);
        self.admin.call(Ask::RotateMaskingKey(Empty {})).unwrap();
        let mut died = false;
        until(point, || {
            died |= self.restart_dead();
            if point.contains("snapshot") {
                self.trigger_snapshot();
            }
            (died && self.version()? > before).then_some(())
        });
        wait_for_convergence(&self.cluster, &ALL);
        // A command sealed with the old key is refused, so a write through each HSM proves that it has the new one.
        for user in &self.users {
            let key = generate_key(user, point);
            let signature = sign(user, &key);
            self.keys.push((key, signature));
        }
        wait_for_convergence(&self.cluster, &ALL);
        for user in &self.users {
            for (key, signature) in &self.keys {
                assert_eq!(sign(user, key), *signature, "{point}");
            }
        }
    }
}

/// Each new leader starts the rotation again and dies too, until one that was restarted completes it.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn leader_crash_during_masking_key_rotation_loses_nothing() {
    let mut fixture = Fixture::new();
    fixture.rotate(&ALL, "masking-key-made:1");
    for point in RENEWAL_POINTS {
        fixture.rotate(&ALL, &format!("masking-key-made>{point}:1"));
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn follower_crash_during_masking_key_rotation_loses_nothing() {
    let mut fixture = Fixture::new();
    let mut rotate = |point: &str| {
        let follower = if leader(&fixture.cluster) == 3 { 2 } else { 3 };
        fixture.snapshot_past_rotations(follower);
        fixture.rotate(&[follower], point);
    };
    rotate("masking-key-wanted:1");
    for point in RENEWAL_POINTS {
        rotate(&format!("masking-key-wanted>{point}:1"));
    }
}
