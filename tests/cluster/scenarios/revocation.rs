//! What is taken away while an HSM is out of contact: the answer comes soon and names it, and it learns of it when it is back.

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

use crate::{leader, make, make_object, only, sign, signing, status, try_sign};

/// An HSM whose process is stopped: it goes on when this is dropped.
pub(crate) struct Stopped(Pid);

impl Stopped {
    pub(crate) fn stop(cluster: &Cluster, number: u8) -> Self {
        let pid = Pid::from_raw(cluster.pid_of(number).unwrap());
        kill(pid, Signal::SIGSTOP).unwrap();
        // Its threads go on until each has learnt of it.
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
        // A test that killed it has nothing to wake.
        let _goes_on = kill(self.0, Signal::SIGCONT).is_ok();
    }
}

pub(crate) fn user(cluster: &Cluster, number: u8) -> Client {
    let client = only(cluster, number);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

fn hsm_of_zone(cluster: &Cluster, number: u8) -> HsmId {
    let hsms = status(&cluster.client().unwrap()).hsms;
    let hsm = hsms.into_iter().find(|hsm| hsm.zone == number.to_string()).unwrap();
    HsmId::from_bytes(hsm.hsm.try_into().unwrap())
}

/// Deletes a key; returns the HSMs that have not confirmed, and how long it took.
fn delete(client: &Client, key: &ObjectReference) -> (Vec<HsmId>, Duration) {
    let start = Instant::now();
    client.call(Ask::DestroyObject(key.clone())).unwrap();
    (client.take_unconfirmed(), start.elapsed())
}

#[test]
fn a_deletion_names_the_hsm_that_is_stopped_and_reaches_it_when_it_goes_on() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let led_by = leader(&cluster);
    let away = if led_by == 3 { 2 } else { 3 };
    let (client, at_away) = (user(&cluster, led_by), user(&cluster, away));
    let keys: Vec<_> = (0..9).map(|number| make(&client, &format!("key-{number}"))).collect();
    until("nobody is named", || {
        client.call(Ask::Settle(Empty {})).unwrap();
        client.take_unconfirmed().is_empty().then_some(())
    });
    sign(&at_away, &keys[0]);
    let named = hsm_of_zone(&cluster, away);

    let stopped = Stopped::stop(&cluster, away);
    let (unconfirmed, first) = delete(&client, &keys[0]);
    assert_eq!(unconfirmed, [named]);
    let later: Vec<_> = keys[1..7].iter().map(|key| delete(&client, key)).collect();
    assert!(later.iter().all(|(unconfirmed, _)| *unconfirmed == [named]));
    let best = later.iter().map(|(_, time)| *time).min().unwrap();
    println!("the first deletion took {first:?}, a later one {best:?}");

    cluster.become_user("crypto-user", &format!("app:{USER_PASSWORD}"));
    let told = cluster.casemate(&["key", "delete", "--filter", "attr.label=key-7"]).unwrap();
    assert!(told.contains(&format!("not yet confirmed by the HSM in zone {away}")), "{told}");

    drop(stopped);
    let told = cluster.casemate(&["key", "delete", "--wait", "--filter", "attr.label=key-8"]);
    assert!(!told.as_ref().unwrap().contains("not yet confirmed"), "{told:?}");
    // What it has confirmed it holds: also on the connection that was open all the time.
    let refused = try_sign(&at_away, &keys[0]).unwrap_err();
    assert_eq!(refused.refusal(), Some(Error::KeyHandleInvalid), "{refused}");
}

/// Tries to log in at one HSM, which must not let anybody in.
fn refused(cluster: &Cluster, number: u8, password: &str) -> ClientError {
    let config = only(cluster, number).config().clone();
    let client = Client::new(Config { deadline: Duration::from_secs(4), ..config });
    client.log_in("app", password, Some(Role::CryptoUser)).unwrap_err()
}

/// An HSM that was away when a password was changed knows only the old one, and lets nobody in by it: a log-in needs the majority's word.
#[test]
fn an_isolated_hsm_lets_nobody_in_by_an_old_password() {
    const NEW: &str = "letmein-anew";
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let before = user(&cluster, 3);
    let key = make(&before, "key");
    cluster.dev(&["kill", "3"]).unwrap();
    cluster.become_admin();
    let change = ["user", "change-password", "--username", "app", "--role", "crypto-user"];
    let told = cluster.casemate(&[&change[..], &["--password", NEW]].concat()).unwrap();
    assert!(told.contains("not yet confirmed by the HSM in zone 3"), "{told}");
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    cluster.dev(&["start", "3"]).unwrap();
    for password in [USER_PASSWORD, NEW] {
        until("the cause", || {
            let refused = refused(&cluster, 3, password).to_string();
            refused.contains("no majority").then_some(())
        });
    }
    cluster.dev(&["start", "1"]).unwrap();
    until("the old password is wrong", || {
        let refused = refused(&cluster, 3, USER_PASSWORD).refusal();
        (refused == Some(Error::PasswordIncorrect)).then_some(())
    });
    try_sign(&before, &key).unwrap_err();
    let again = only(&cluster, 3);
    again.log_in("app", NEW, Some(Role::CryptoUser)).unwrap();
    sign(&again, &key);
}

/// Three HSMs give no more guesses than one.
#[test]
fn who_guesses_at_one_hsm_waits_at_the_others_too() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let mut wrong = 0;
    let guess = |number, wrong| refused(&cluster, number, &format!("letmein-{wrong}")).refusal();
    while wrong < 6 {
        match guess(1, wrong) {
            Some(Error::PasswordIncorrect) => wrong += 1,
            Some(Error::LogInDelayed(ms)) => std::thread::sleep(Duration::from_millis(ms)),
            other => panic!("{other:?}"),
        }
    }
    // For eight seconds.
    for number in [2, 3] {
        assert!(matches!(guess(number, wrong), Some(Error::LogInDelayed(_))), "HSM {number}");
    }
}

/// What a deletion costs beside a change that takes nothing away is printed; what it promises is tried at each HSM, by who logged in before.
#[test]
fn a_deleted_key_is_refused_by_every_hsm_that_the_answer_does_not_name() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let everywhere =
        [1, 2, 3].map(|number| (hsm_of_zone(&cluster, number), user(&cluster, number)));
    for through in [leader(&cluster), leader(&cluster) % 3 + 1] {
        let client = user(&cluster, through);
        let (mut made, mut deleted) = (Vec::new(), Vec::new());
        for number in 0..40 {
            let start = Instant::now();
            let key = make(&client, &format!("key-{number}"));
            made.push(start.elapsed());
            let (unconfirmed, time) = delete(&client, &key);
            deleted.push(time);
            for (hsm, user) in everywhere.iter().filter(|(hsm, _)| !unconfirmed.contains(hsm)) {
                let refused = try_sign(user, &key).unwrap_err();
                assert_eq!(refused.refusal(), Some(Error::KeyHandleInvalid), "{hsm}: {refused}");
            }
        }
        made.sort();
        deleted.sort();
        let (making, deleting) = (made[20], deleted[20]);
        println!("through HSM {through}: a key is made in {making:?} and deleted in {deleting:?}");
    }
}

/// The HSM hangs while the key is deleted, and in its socket lie requests of somebody who logged in long before.
#[test]
fn a_strict_cluster_does_not_use_a_deleted_key_for_what_waited_at_a_stopped_hsm() {
    const REQUESTS: u64 = 200;
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--majority", "strict"]).unwrap();
    let led_by = leader(&cluster);
    let away = if led_by == 3 { 2 } else { 3 };
    let client = user(&cluster, led_by);
    let key = make(&client, "key");
    let address = cluster.address().replace(".1.1:", &format!(".{away}.1:"));
    let mut before = RawClient::open(&address).unwrap();
    before.log_in("app", USER_PASSWORD, Role::CryptoUser.number()).unwrap();
    until("a signature", || {
        matches!(before.ask(signing(&key)).unwrap(), Answer::Data(_)).then_some(())
    });

    let stopped = Stopped::stop(&cluster, away);
    for number in 0..REQUESTS {
        before.send(1_000_000 + number, &message(signing(&key))).unwrap();
    }
    let (unconfirmed, _) = delete(&client, &key);
    assert_eq!(unconfirmed, [hsm_of_zone(&cluster, away)]);
    drop(stopped);
    for _ in 0..REQUESTS {
        let (_, answer) = before.reply().unwrap();
        assert!(matches!(answer, Answer::Error(_)), "a deleted key was used");
    }
}

/// Its other threads have log-ins of before on all HSMs, and a session object that is bound to them.
#[test]
fn an_application_works_on_while_it_changes_its_password() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = make_object(&client, "of the session", false);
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
    // A stop of all ends every connection: the ticket of the last change takes up the log-in.
    cluster.dev(&["down"]).unwrap();
    cluster.up(&[]).unwrap();
    assert_eq!(sign(&client, &key), signature);
}
