//! SIGTERM and retries: a retrying client sees no error from a restart, and a retried write is applied exactly once.

use std::time::{Duration, Instant};

use casemate_protocol::messages::{Answer, Ask, GenerateKeyPair, MechanismUse};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Template};
use casemate_tests::Build;
use nix::sys::signal::Signal;

use crate::faults::daemon::{Fixture, SNAPSHOT_EVERY, TIMEOUT};
use crate::faults::keys;
use crate::faults::relay::{Mode, Relay};
use crate::faults::workload::Workload;

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn restarts_under_load_cause_no_error_and_no_duplicate() {
    let fixture = Fixture::new();
    let mut daemon = fixture.start(Build::Plain, &[]);
    let mut workload = Workload::start("load", fixture.user(TIMEOUT), 6);
    let mut longest = Duration::ZERO;
    for restart in 0..15 {
        let before = workload.acknowledged();
        while workload.acknowledged() < before + 20 {
            std::thread::sleep(Duration::from_millis(1));
        }
        let start = Instant::now();
        daemon.stop();
        longest = longest.max(start.elapsed());
        daemon = fixture.start(Build::Plain, &[]);
        let checked = workload.check(&fixture.user(TIMEOUT));
        checked.unwrap_or_else(|violations| panic!("after restart {restart}: {violations:#?}"));
    }
    workload.finish();
    assert!(workload.failed().is_empty(), "the application saw {:?}", workload.failed());
    let last = workload.check(&fixture.user(TIMEOUT)).unwrap();
    println!(
        "15 restarts, the longest stop {longest:?}, {} writes, {last:?}",
        workload.acknowledged()
    );
    // In-flight requests take milliseconds, so a long stop means that something hung until the shutdown timeout.
    assert!(longest < Duration::from_secs(8), "{longest:?}");
    daemon.stop();
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn accepted_request_is_answered_before_shutdown() {
    let fixture = Fixture::new();
    let mut daemon = fixture.start(Build::Plain, &[]);
    let user = fixture.user(TIMEOUT);
    let writer = std::thread::spawn(move || {
        let template = || Template::default().with(Attribute::flag(AttributeType::Token, true));
        let public = template()
            .with(Attribute::number(AttributeType::ModulusBits, 4_096))
            .with(Attribute::new(AttributeType::PublicExponent, [1, 0, 1]));
        let mechanism =
            MechanismUse { mechanism: Mechanism::RsaPkcsKeyPairGen.number(), parameter: None };
        let ask = GenerateKeyPair {
            mechanism: Some(mechanism),
            public: Some(public),
            private: Some(template()),
        };
        user.call(Ask::GenerateKeyPair(ask))
    });
    // Long enough for the daemon to accept the request, and far shorter than generating the key.
    std::thread::sleep(Duration::from_millis(30));
    daemon.signal(Signal::SIGTERM);
    let status = daemon.wait_for_exit();
    assert_eq!(status.code(), Some(0), "{}", daemon.log());
    // No daemon runs now, so the call returns only if it was answered before the exit.
    let start = Instant::now();
    while !writer.is_finished() {
        assert!(start.elapsed() < Duration::from_secs(2), "the request was not answered");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(matches!(writer.join().unwrap().unwrap(), Answer::PairMade(_)));
    let mut daemon = fixture.start(Build::Plain, &[]);
    assert_eq!(keys::list(&fixture.user(TIMEOUT)).unwrap().len(), 2);
    daemon.stop();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn write_retried_after_a_restart_and_a_snapshot_is_applied_once() {
    let fixture = Fixture::new();
    let mut daemon = fixture.start(Build::Plain, &[]);
    let relay = Relay::start(&fixture.cluster);
    let slow = fixture.user_at(Some(relay.address()), TIMEOUT);
    let observer = fixture.user(TIMEOUT);
    let answers = relay.clone();
    let writer = std::thread::spawn(move || {
        let first = keys::generate(&slow, "first").unwrap();
        // The connection is established. Drop its replies from here on.
        answers.set(Mode::DropReplies);
        let made = keys::generate_pair(&slow, "once");
        let deleted = keys::delete(&slow, first);
        (made, deleted)
    });
    let find = |label: &str| {
        let seen = keys::list(&observer).unwrap();
        seen.into_iter()
            .filter(|seen| seen.label == label)
            .map(|seen| seen.number)
            .collect::<Vec<_>>()
    };
    let start = Instant::now();
    while find("once").len() < 2 || relay.dropped_bytes() == 0 {
        assert!(start.elapsed() < TIMEOUT, "the request was not applied");
        std::thread::sleep(Duration::from_millis(5));
    }
    relay.set(Mode::Refuse);
    // The write is applied and its reply is lost. Get it into a snapshot, so that the restart does not replay it from the log.
    let snapshots = || {
        let files = std::fs::read_dir(fixture.data()).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("snapshot-0")).max()
    };
    let before = snapshots();
    daemon.stop();
    daemon = fixture.start(Build::Plain, &[]);
    let object = keys::generate(&observer, "other").unwrap();
    // After two snapshot intervals, the newest snapshot must have started after the write.
    for number in 0..SNAPSHOT_EVERY * 2 {
        keys::set_label(&observer, object, &format!("other-{number}")).unwrap();
    }
    let start = Instant::now();
    while snapshots() == before {
        assert!(start.elapsed() < TIMEOUT, "no snapshot");
        std::thread::sleep(Duration::from_millis(5));
    }
    daemon.kill();
    daemon = fixture.start(Build::Plain, &[]);
    assert!(!writer.is_finished());
    relay.set(Mode::Pass);
    let (made, deleted) = writer.join().unwrap();
    let (public, private) = made.unwrap();
    deleted.unwrap();
    // The retry returns the original result, and created no further objects.
    assert_eq!(find("once"), [public, private]);
    assert!(find("first").is_empty());
    daemon.stop();
}
