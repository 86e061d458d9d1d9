//! Revocation while an HSM is unreachable: the reply comes promptly and names that HSM, which applies the revocation
//! when it returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{Answer, Ask, Empty, ObjectReference};
use casemate_protocol::{Error, Role};
use casemate_raw_client::{RawClient, message};
use casemate_tests::{Build, Cluster, USER_PASSWORD, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::scenarios::{
    client_for, generate_key, generate_object, leader, sign, sign_request, status, try_sign,
};

/// An HSM stopped by SIGSTOP. It resumes when this is dropped.
pub(crate) struct Stopped(Pid);

impl Stopped {
    pub(crate) fn stop(cluster: &Cluster, number: u8) -> Self {
        let pid = Pid::from_raw(cluster.pid_of(number).unwrap());
        kill(pid, Signal::SIGSTOP).unwrap();
        // Its threads keep running until each has received the signal.
        until("all threads to stop", || {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
            let stat = |thread: std::io::Result<std::fs::DirEntry>| {
                std::fs::read_to_string(thread.unwrap().path().join("stat")).unwrap()
            };
            threads.map(stat).all(|stat| stat.contains(") T ")).then_some(())
        });
        Self(pid)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // This fails if the test has killed the process.
        let _resumed = kill(self.0, Signal::SIGCONT).is_ok();
    }
}

pub(crate) fn user(cluster: &Cluster, number: u8) -> Client {
    let client = client_for(cluster, number);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

fn hsm_of_zone(cluster: &Cluster, number: u8) -> HsmId {
    let hsms = status(&cluster.client().unwrap()).hsms;
    let hsm = hsms.into_iter().find(|hsm| hsm.zone == number.to_string()).unwrap();
    HsmId::from_bytes(hsm.hsm.try_into().unwrap())
}

/// Deletes a key. Returns the HSMs that have not confirmed the deletion, and the call's duration.
fn delete(client: &Client, key: &ObjectReference) -> (Vec<HsmId>, Duration) {
    let start = Instant::now();
    client.call(Ask::DestroyObject(key.clone())).unwrap();
    (client.take_unconfirmed(), start.elapsed())
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn deletion_names_a_stopped_hsm_which_applies_it_on_resuming() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let leader_number = leader(&cluster);
    let follower = if leader_number == 3 { 2 } else { 3 };
    let (client, follower_client) = (user(&cluster, leader_number), user(&cluster, follower));
    let keys: Vec<_> =
        (0..9).map(|number| generate_key(&client, &format!("key-{number}"))).collect();
    until("all HSMs have confirmed", || {
        client.call(Ask::Settle(Empty {})).unwrap();
        client.take_unconfirmed().is_empty().then_some(())
    });
    sign(&follower_client, &keys[0]);
    let named = hsm_of_zone(&cluster, follower);

    let stopped = Stopped::stop(&cluster, follower);
    let (unconfirmed, first) = delete(&client, &keys[0]);
    assert_eq!(unconfirmed, [named]);
    let later: Vec<_> = keys[1..7].iter().map(|key| delete(&client, key)).collect();
    assert!(later.iter().all(|(unconfirmed, _)| *unconfirmed == [named]));
    let best = later.iter().map(|(_, time)| *time).min().unwrap();
    println!("the first deletion took {first:?}, a later one {best:?}");

    cluster.become_user("crypto-user", &format!("app:{USER_PASSWORD}"));
    let report = cluster.casemate(&["key", "delete", "--filter", "attr.label=key-7"]).unwrap();
    assert!(
        report.contains(&format!("not yet confirmed by the HSM in zone {follower}")),
        "{report}"
    );

    drop(stopped);
    let report = cluster.casemate(&["key", "delete", "--wait", "--filter", "attr.label=key-8"]);
    assert!(!report.as_ref().unwrap().contains("not yet confirmed"), "{report:?}");
    // Once the HSM has confirmed, it enforces the deletion, even on a connection that stayed open.
    let refused = try_sign(&follower_client, &keys[0]).unwrap_err();
    assert_eq!(refused.refusal(), Some(Error::KeyHandleInvalid), "{refused}");
}

/// Attempts a login at one HSM, which must fail.
fn failed_login(cluster: &Cluster, number: u8, password: &str) -> ClientError {
    let config = client_for(cluster, number).config().clone();
    let client = Client::new(Config { deadline: Duration::from_secs(4), ..config });
    client.log_in("app", password, Some(Role::CryptoUser)).unwrap_err()
}

/// An HSM that missed a password change knows only the old password. It must not accept it, so a login needs
/// confirmation by a majority.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn isolated_hsm_does_not_accept_an_old_password() {
    const NEW: &str = "letmein-new";
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let before = user(&cluster, 3);
    let key = generate_key(&before, "key");
    cluster.dev(&["kill", "3"]).unwrap();
    cluster.become_admin();
    let change = ["user", "change-password", "--username", "app", "--role", "crypto-user"];
    let report = cluster.casemate(&[&change[..], &["--password", NEW]].concat()).unwrap();
    assert!(report.contains("not yet confirmed by the HSM in zone 3"), "{report}");
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    cluster.dev(&["start", "3"]).unwrap();
    for password in [USER_PASSWORD, NEW] {
        until("the cause", || {
            let refused = failed_login(&cluster, 3, password).to_string();
            refused.contains("no majority").then_some(())
        });
    }
    cluster.dev(&["start", "1"]).unwrap();
    until("the old password is wrong", || {
        let refused = failed_login(&cluster, 3, USER_PASSWORD).refusal();
        (refused == Some(Error::PasswordIncorrect)).then_some(())
    });
    try_sign(&before, &key).unwrap_err();
    let again = client_for(&cluster, 3);
    again.log_in("app", NEW, Some(Role::CryptoUser)).unwrap();
    sign(&again, &key);
}

/// Three HSMs allow no more guesses than one.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn failed_logins_at_one_hsm_delay_logins_at_all() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let mut wrong = 0;
    let guess =
        |number, wrong| failed_login(&cluster, number, &format!("letmein-{wrong}")).refusal();
    while wrong < 6 {
        match guess(1, wrong) {
            Some(Error::PasswordIncorrect) => wrong += 1,
            Some(Error::LogInDelayed(ms)) => std::thread::sleep(Duration::from_millis(ms)),
            other => panic!("{other:?}"),
        }
    }
    // The delay is now eight seconds.
    for number in [2, 3] {
        assert!(matches!(guess(number, wrong), Some(Error::LogInDelayed(_))), "HSM {number}");
    }
}

/// Checks the guarantee at every HSM, with sessions that logged in earlier. Also prints the latency of a deletion
/// beside that of an ordinary write.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn deleted_key_is_refused_by_every_hsm_that_confirmed() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let everywhere =
        [1, 2, 3].map(|number| (hsm_of_zone(&cluster, number), user(&cluster, number)));
    for through in [leader(&cluster), leader(&cluster) % 3 + 1] {
        let client = user(&cluster, through);
        let (mut generations, mut deletions) = (Vec::new(), Vec::new());
        for number in 0..40 {
            let start = Instant::now();
            let key = generate_key(&client, &format!("key-{number}"));
            generations.push(start.elapsed());
            let (unconfirmed, time) = delete(&client, &key);
            deletions.push(time);
            for (hsm, user) in everywhere.iter().filter(|(hsm, _)| !unconfirmed.contains(hsm)) {
                let refused = try_sign(user, &key).unwrap_err();
                assert_eq!(refused.refusal(), Some(Error::KeyHandleInvalid), "{hsm}: {refused}");
            }
        }
        generations.sort();
        deletions.sort();
        let (generation, deletion) = (generations[20], deletions[20]);
        println!(
            "through HSM {through}: a key is generated in {generation:?} and deleted in {deletion:?}"
        );
    }
}

/// The HSM is stopped during the deletion, while requests of an earlier login wait in its socket.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn strict_cluster_refuses_queued_requests_for_a_deleted_key() {
    const REQUESTS: u64 = 200;
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--majority", "strict"]).unwrap();
    let leader_number = leader(&cluster);
    let follower = if leader_number == 3 { 2 } else { 3 };
    let client = user(&cluster, leader_number);
    let key = generate_key(&client, "key");
    let address = cluster.address().replace(".1.1:", &format!(".{follower}.1:"));
    let mut before = RawClient::open(&address).unwrap();
    before.log_in("app", USER_PASSWORD, Role::CryptoUser.number()).unwrap();
    until("a signature", || {
        matches!(before.ask(sign_request(&key)).unwrap(), Answer::Data(_)).then_some(())
    });

    let stopped = Stopped::stop(&cluster, follower);
    for number in 0..REQUESTS {
        before.send(1_000_000 + number, &message(sign_request(&key))).unwrap();
    }
    let (unconfirmed, _) = delete(&client, &key);
    assert_eq!(unconfirmed, [hsm_of_zone(&cluster, follower)]);
    drop(stopped);
    for _ in 0..REQUESTS {
        let (_, answer) = before.reply().unwrap();
        assert!(matches!(answer, Answer::Error(_)), "a deleted key was used");
    }
}

/// The application's other threads use the earlier login on all HSMs, and a session object that is bound to it.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn application_keeps_working_while_it_changes_its_password() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = generate_object(&client, "session key", false);
    let signature = sign(&client, &key);
    let passwords = [USER_PASSWORD, "another password", "a third password", USER_PASSWORD];
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    assert_eq!(sign(&client, &key), signature);
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
        }
        let mut changes = passwords.windows(2);
        let changed = changes.try_for_each(|both| client.change_password(both[0], both[1]));
        done.store(true, Ordering::Relaxed);
        changed.unwrap();
    });
    assert_eq!(sign(&client, &key), signature);
    // Stopping all HSMs closes every connection. The ticket from the last password change resumes the login.
    cluster.dev(&["down"]).unwrap();
    cluster.up(&[]).unwrap();
    assert_eq!(sign(&client, &key), signature);
}
