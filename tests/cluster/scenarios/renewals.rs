//! The masking key is made anew, and HSMs die in the midst of it: at each named point, whoever leads and one that follows.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::time::Duration;

use casemate_client::Client;
use casemate_cluster::testing::RENEWAL_POINTS;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, Empty, ObjectReference};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, until};

use crate::revocation::user;
use crate::{expect_equal, generating, leader, make, sign};

const ALL: [u8; 3] = [1, 2, 3];
const SOON: Duration = Duration::from_secs(1);
/// Changes after which a snapshot is taken: the least that the configuration allows.
const SNAPSHOT_EVERY: usize = 100;

struct Scene {
    cluster: Cluster,
    admin: Client,
    /// One of each HSM.
    users: [Client; 3],
    /// All keys, and what each of them signs.
    keys: Vec<(ObjectReference, Vec<u8>)>,
}

impl Scene {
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
        let key = make(&users[0], "made before");
        let signature = sign(&users[0], &key);
        let mut scene = Self { cluster, admin, users, keys: vec![(key, signature)] };
        scene.restart(&ALL, "");
        scene
    }

    /// Starts HSMs anew that will die at a point.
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

    /// Starts those that have died, to live on; returns whether there were any.
    fn revive(&self) -> bool {
        let told = self.cluster.dev(&["status"]).unwrap();
        let dead = ALL.iter().zip(told.lines()).filter(|(_, line)| line.ends_with("stopped"));
        let dead: Vec<&u8> = dead.map(|(number, _)| number).collect();
        for number in &dead {
            self.cluster.dev(&["start", &number.to_string()]).unwrap();
        }
        !dead.is_empty()
    }

    /// The version of the masking key, if all HSMs say the same.
    fn version(&self) -> Option<u32> {
        let version = |user: &Client| match user.call_within(Ask::Status(Empty {}), SOON) {
            Ok(Answer::Status(status)) => Some(status.masking_key_version),
            _ => None,
        };
        let versions = self.users.each_ref().map(version);
        versions[0].filter(|_| versions.iter().all(|version| *version == versions[0]))
    }

    /// Makes keys until there is another snapshot, or an HSM that died holds it up.
    fn bring_on_a_snapshot(&self) {
        let made = |_| self.users[0].call_within(generating("filling"), SOON).is_ok();
        let _went_on = (0..SNAPSHOT_EVERY).all(made);
    }

    /// Brings the renewals that an HSM has seen behind its snapshot: else it would see them again when it starts, and die then.
    fn leave_renewals_behind(&self, number: u8) {
        let data = self.cluster.path().join(format!("hsm-{number}/data"));
        let newest = || {
            let names = std::fs::read_dir(&data).unwrap().map(|file| file.unwrap().file_name());
            let names = names.map(|name| name.into_string().unwrap());
            names.filter(|name| name.starts_with("snapshot-0")).max()
        };
        let before = newest();
        until("another snapshot", || {
            self.bring_on_a_snapshot();
            (newest() != before).then_some(())
        });
    }

    /// Has the masking key made anew while these HSMs die at a point, and expects that nothing is lost by it.
    fn renew(&mut self, dying: &[u8], point: &str) {
        let before = until("one version", || self.version());
        self.restart(dying, point);
        self.admin.call(Ask::RotateMaskingKey(Empty {})).unwrap();
        let mut died = false;
        until(point, || {
            died |= self.revive();
            if point.contains("snapshot") {
                self.bring_on_a_snapshot();
            }
            (died && self.version()? > before).then_some(())
        });
        expect_equal(&self.cluster, &ALL);
        // A change that is sealed by the old key is refused: so each of them has the new one.
        for user in &self.users {
            let key = make(user, point);
            let signature = sign(user, &key);
            self.keys.push((key, signature));
        }
        expect_equal(&self.cluster, &ALL);
        for user in &self.users {
            for (key, signature) in &self.keys {
                assert_eq!(sign(user, key), *signature, "{point}");
            }
        }
    }
}

/// Whoever leads next makes another one, and dies as well, until one has lived on.
#[test]
fn a_leader_that_dies_while_it_renews_the_masking_key_loses_nothing() {
    let mut scene = Scene::new();
    scene.renew(&ALL, "masking-key-made:1");
    for point in RENEWAL_POINTS {
        scene.renew(&ALL, &format!("masking-key-made>{point}:1"));
    }
}

#[test]
fn a_follower_that_dies_while_the_masking_key_is_renewed_loses_nothing() {
    let mut scene = Scene::new();
    let mut renew = |point: &str| {
        let follower = if leader(&scene.cluster) == 3 { 2 } else { 3 };
        scene.leave_renewals_behind(follower);
        scene.renew(&[follower], point);
    };
    renew("masking-key-wanted:1");
    for point in RENEWAL_POINTS {
        renew(&format!("masking-key-wanted>{point}:1"));
    }
}
