//! An application with the PKCS#11 module, whose threads sign, encrypt and make keys while HSMs are killed, hang and come back: it sees no error, and
//! every key that it was given is on every HSM.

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

use crate::{expect_equal, leader, only, with_one_address};

/// Threads of each kind.
const THREADS: usize = 8;
/// Of an operation in parts, and between two of them.
const PARTS: usize = 8;
const PAUSE: Duration = Duration::from_millis(5);
/// A thread has gone on after so many more calls.
const CALLS: u64 = 10;
/// `CKA_EC_PARAMS` of P-256.
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// What begins the lines of the application, among those of the test's harness.
const SAYS: &str = "application: ";

#[test]
fn an_application_sees_no_error_while_hsms_die_hang_and_come_back() {
    if is_application() {
        return be_an_application();
    }
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let test = "failover::an_application_sees_no_error_while_hsms_die_hang_and_come_back";
    let mut command = cluster.application(test).unwrap();
    command.env("CASEMATE_CONFIG", with_one_address(&cluster, &cluster.address()));
    let mut application = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = application.stdin.take().unwrap();
    let output = BufReader::new(application.stdout.take().unwrap());
    let mut says = output.lines().map_while(Result::ok).filter_map(|line| {
        let (_, said) = line.split_once(SAYS)?;
        Some(said.to_owned())
    });
    let mut goes_on = |while_what: &str| {
        writeln!(input, "go on").unwrap();
        println!("{while_what}: {}", says.next().expect("the application ended"));
    };
    goes_on("all are well");
    for (what, killed) in [("one was killed", 2), ("the leader was killed", leader(&cluster))] {
        cluster.dev(&["kill", &killed.to_string()]).unwrap();
        goes_on(what);
        cluster.dev(&["start", &killed.to_string()]).unwrap();
        goes_on("it is back");
    }
    let hangs = Pid::from_raw(cluster.pid_of(leader(&cluster)).unwrap());
    kill(hangs, Signal::SIGSTOP).unwrap();
    goes_on("the leader hangs");
    kill(hangs, Signal::SIGCONT).unwrap();
    goes_on("it goes on");
    drop(input);
    let made: BTreeSet<u64> =
        says.next().unwrap().split_whitespace().map(|key| key.parse().unwrap()).collect();
    assert!(application.wait().unwrap().success());
    expect_equal(&cluster, &[1, 2, 3]);
    for number in 1..=3 {
        let client = only(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        let lost: Vec<u64> = made.difference(&objects(&client)).copied().collect();
        assert!(lost.is_empty(), "HSM {number} lacks {lost:?} of {} keys", made.len());
    }
    println!("{} keys are on all HSMs", made.len());
}

/// All objects, by number.
fn objects(client: &Client) -> BTreeSet<u64> {
    let mut objects = BTreeSet::new();
    loop {
        let after = objects.last().copied().unwrap_or(0);
        match client.call(Ask::FindObjects(FindObjects { after, ..FindObjects::default() })) {
            Ok(Answer::Found(page)) if page.numbers.is_empty() => return objects,
            Ok(Answer::Found(page)) => objects.extend(page.numbers),
            _ => panic!("no answer"),
        }
    }
}

/// What the threads of the application have done.
#[derive(Default)]
struct Work {
    over: AtomicBool,
    calls: [AtomicU64; 2 * THREADS],
    /// The longest signature and the longest change since somebody asked, in milliseconds.
    longest_ms: [AtomicU64; 2],
}

impl Work {
    /// Repeats a call until the end.
    fn repeat(&self, thread: usize, mut call: impl FnMut()) {
        while !self.over.load(Ordering::Relaxed) {
            let start = Instant::now();
            call();
            let took = u64::try_from(start.elapsed().as_millis()).unwrap();
            self.longest_ms[thread % 2].fetch_max(took, Ordering::Relaxed);
            self.calls[thread].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until each thread has gone on, and says how long a call took meanwhile.
    fn go_on(&self) -> String {
        let done = || self.calls.each_ref().map(|calls| calls.load(Ordering::Relaxed));
        let before = done();
        until("each thread goes on", || {
            done().iter().zip(&before).all(|(now, before)| *now >= before + CALLS).then_some(())
        });
        let [sign, make] =
            self.longest_ms.each_ref().map(|longest| longest.swap(0, Ordering::Relaxed));
        format!("the longest signature took {sign} ms, the longest new key {make} ms")
    }
}

fn be_an_application() {
    let module = Module::load(&program(Build::Plain, "libcasemate_pkcs11.so")).unwrap();
    let mut first = module.open().unwrap();
    first.log_in(&format!("app:{USER_PASSWORD}")).unwrap();
    // One key is in the cluster, the other lives with the application.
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
    let work = Work::default();
    let mut keys: Vec<Handle> = Vec::new();
    std::thread::scope(|scope| {
        let start = |thread: usize| {
            let mut session = module.open().unwrap();
            let work = &work;
            scope.spawn(move || {
                let mut made = Vec::new();
                if thread == 0 {
                    work.repeat(thread, || in_parts(&mut session, aes));
                } else if thread.is_multiple_of(2) {
                    work.repeat(thread, || sign(&mut session, signing[thread / 2 % 2]));
                } else {
                    work.repeat(thread, || made.push(make(&mut session)));
                }
                made
            })
        };
        let threads: Vec<_> = (0..2 * THREADS).map(start).collect();
        for _asked in std::io::stdin().lines() {
            println!("\n{SAYS}{}", work.go_on());
        }
        work.over.store(true, Ordering::Relaxed);
        threads.into_iter().for_each(|thread| keys.extend(thread.join().unwrap()));
    });
    let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
    println!("\n{SAYS}{}", keys.join(" "));
}

/// Operations in parts that take a while: when an HSM dies, the next part goes to another one.
fn in_parts(session: &mut Session, key: Handle) {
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

/// Makes a key in the cluster, whose handle is its number there.
fn make(session: &mut Session) -> Handle {
    let template = [Attribute::Flag(ck::CKA_TOKEN, true), Attribute::Number(ck::CKA_VALUE_LEN, 32)];
    session.generate(Mechanism(ck::CKM_AES_KEY_GEN, Parameter::None), &template).unwrap()
}
