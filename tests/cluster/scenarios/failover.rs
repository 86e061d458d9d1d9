//! A PKCS#11 application signs, encrypts and generates keys while HSMs are killed, frozen and restarted. It must see no
//! error, and every acknowledged key must be on every HSM.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use casemate_client::Client;
use casemate_pkcs11_loader::{Attribute, Handle, Mechanism, Module, Parameter, Session, ck};
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, FindObjects};
use casemate_tests::{Build, Cluster, USER_PASSWORD, is_application, program, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::scenarios::{client_for, leader, wait_for_convergence, with_one_address};

/// The number of threads that use keys, and of those that generate them.
const THREADS: usize = 8;
/// The number of parts of a multi-part operation, and the pause between them.
const PARTS: usize = 8;
const PAUSE: Duration = Duration::from_millis(5);
/// The number of calls that count as a thread's progress.
const CALLS: u64 = 10;
/// `CKA_EC_PARAMS` of P-256.
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// Distinguishes the application's lines from those of the test harness.
const PREFIX: &str = "application: ";

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn application_sees_no_error_while_hsms_are_killed_frozen_and_restarted() {
    if is_application() {
        return run_application();
    }
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let mut command = cluster.application().unwrap();
    command.env("CASEMATE_CONFIG", with_one_address(&cluster, &cluster.address()));
    let mut application = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = application.stdin.take().unwrap();
    let output = BufReader::new(application.stdout.take().unwrap());
    let mut reports = output.lines().map_while(Result::ok).filter_map(|line| {
        let (_, printed) = line.split_once(PREFIX)?;
        Some(printed.to_owned())
    });
    let mut wait_for_progress = |phase: &str| {
        writeln!(input, "report").unwrap();
        println!("{phase}: {}", reports.next().expect("the application exited"));
    };
    wait_for_progress("all HSMs are healthy");
    for (what, killed) in [("HSM 2 was killed", 2), ("the leader was killed", leader(&cluster))] {
        cluster.dev(&["kill", &killed.to_string()]).unwrap();
        wait_for_progress(what);
        cluster.dev(&["start", &killed.to_string()]).unwrap();
        wait_for_progress("it was restarted");
    }
    let frozen = Pid::from_raw(cluster.pid_of(leader(&cluster)).unwrap());
    kill(frozen, Signal::SIGSTOP).unwrap();
    wait_for_progress("the leader is frozen");
    kill(frozen, Signal::SIGCONT).unwrap();
    wait_for_progress("it was resumed");
    drop(input);
    let generated: BTreeSet<u64> =
        reports.next().unwrap().split_whitespace().map(|key| key.parse().unwrap()).collect();
    assert!(application.wait().unwrap().success());
    wait_for_convergence(&cluster, &[1, 2, 3]);
    for number in 1..=3 {
        let client = client_for(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        let lost: Vec<u64> = generated.difference(&objects(&client)).copied().collect();
        assert!(lost.is_empty(), "HSM {number} lacks {lost:?} of {} keys", generated.len());
    }
    println!("{} keys are on all HSMs", generated.len());
}

/// The numbers of all objects.
fn objects(client: &Client) -> BTreeSet<u64> {
    let mut objects = BTreeSet::new();
    loop {
        let after = objects.last().copied().unwrap_or(0);
        match client.call(Ask::FindObjects(FindObjects { after, ..FindObjects::default() })) {
            Ok(Answer::Found(page)) if page.numbers.is_empty() => return objects,
            Ok(Answer::Found(page)) => objects.extend(page.numbers),
            _ => panic!("unexpected answer"),
        }
    }
}

/// Counters that the application's threads share.
#[derive(Default)]
struct Counters {
    stop: AtomicBool,
    calls: [AtomicU64; 2 * THREADS],
    /// The slowest key use and the slowest key generation since the last report, in milliseconds.
    longest_ms: [AtomicU64; 2],
}

impl Counters {
    /// Repeats a call until `stop` is set.
    fn repeat(&self, thread: usize, mut call: impl FnMut()) {
        while !self.stop.load(Ordering::Relaxed) {
            let start = Instant::now();
            call();
            let took = u64::try_from(start.elapsed().as_millis()).unwrap();
            self.longest_ms[thread % 2].fetch_max(took, Ordering::Relaxed);
            self.calls[thread].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until every thread has made progress, and reports the slowest calls.
    fn wait_for_progress(&self) -> String {
        let done = || self.calls.each_ref().map(|calls| calls.load(Ordering::Relaxed));
        let before = done();
        until("every thread makes progress", || {
            done().iter().zip(&before).all(|(now, before)| *now >= before + CALLS).then_some(())
        });
        let [sign, generate] =
            self.longest_ms.each_ref().map(|longest| longest.swap(0, Ordering::Relaxed));
        format!("the longest signature took {sign} ms, the longest new key {generate} ms")
    }
}

fn run_application() {
    let module = Module::load(&program(Build::Plain, "libcasemate_pkcs11.so")).unwrap();
    let mut first = module.open().unwrap();
    first.log_in(&format!("app:{USER_PASSWORD}")).unwrap();
    // A token key and a session key.
    let signing = [true, false].map(|token| {
        let public = [Attribute::Bytes(ck::CKA_EC_PARAMS, P256)];
        let private = [Attribute::Flag(ck::CKA_TOKEN, token), Attribute::Flag(ck::CKA_SIGN, true)];
        let mechanism = Mechanism(ck::CKM_EC_KEY_PAIR_GEN, Parameter::None);
        first.generate_pair(mechanism, &public, &private).unwrap().1
    });
    let aes = [
        Attribute::Flag(ck::CKA_TOKEN, true),
        Attribute::Flag(ck::CKA_SIGN, true),
        Attribute::Flag(ck::CKA_ENCRYPT, true),
        Attribute::Number(ck::CKA_VALUE_LEN, 32),
    ];
    let aes = first.generate(Mechanism(ck::CKM_AES_KEY_GEN, Parameter::None), &aes).unwrap();
    let counters = Counters::default();
    let mut keys: Vec<Handle> = Vec::new();
    std::thread::scope(|scope| {
        let start = |thread: usize| {
            let mut session = module.open().unwrap();
            let counters = &counters;
            scope.spawn(move || {
                let mut generated = Vec::new();
                if thread == 0 {
                    counters.repeat(thread, || multi_part(&mut session, aes));
                } else if thread.is_multiple_of(2) {
                    counters.repeat(thread, || sign(&mut session, signing[thread / 2 % 2]));
                } else {
                    counters.repeat(thread, || generated.push(generate_key(&mut session)));
                }
                generated
            })
        };
        let threads: Vec<_> = (0..2 * THREADS).map(start).collect();
        for _request in std::io::stdin().lines() {
            println!("\n{PREFIX}{}", counters.wait_for_progress());
        }
        counters.stop.store(true, Ordering::Relaxed);
        threads.into_iter().for_each(|thread| keys.extend(thread.join().unwrap()));
    });
    let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
    println!("\n{PREFIX}{}", keys.join(" "));
}

/// Runs slow multi-part operations, so that an HSM dies in the middle of one and the next part goes to another HSM.
fn multi_part(session: &mut Session, key: Handle) {
    let data = [7; 16 * PARTS];
    let parts = || data.chunks(16).inspect(|_part| std::thread::sleep(PAUSE));
    let cmac = Mechanism(ck::CKM_AES_CMAC, Parameter::None);
    let cbc = Mechanism(ck::CKM_AES_CBC, Parameter::Bytes(&[0; 16]));
    let whole = (session.sign(cmac, key, &data), session.encrypt(cbc, key, &data));
    let in_parts =
        (session.sign_parts(cmac, key, parts()), session.encrypt_parts(cbc, key, parts()));
    assert!(whole.0.is_ok() && whole.1.is_ok(), "{whole:?}");
    assert_eq!(in_parts, whole);
}

fn sign(session: &mut Session, key: Handle) {
    let mechanism = Mechanism(ck::CKM_ECDSA, Parameter::None);
    assert_eq!(session.sign(mechanism, key, &[7; 32]).unwrap().len(), 64);
}

/// Generates a token key. Its handle is its object number.
fn generate_key(session: &mut Session) -> Handle {
    let template = [Attribute::Flag(ck::CKA_TOKEN, true), Attribute::Number(ck::CKA_VALUE_LEN, 32)];
    session.generate(Mechanism(ck::CKM_AES_KEY_GEN, Parameter::None), &template).unwrap()
}
