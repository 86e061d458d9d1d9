//! An attacker who guesses passwords, floods the login, or tries to enumerate users.

use std::net::IpAddr;
use std::time::Duration;

use casemate_crypto::Secret;
use casemate_protocol::identity::UserName;
use casemate_protocol::messages::{Answer, Ask, Empty, LogIn, Request};
use casemate_protocol::{Error, Role};
use prost::Message as _;
use welch::Verdict;

use super::one_hsm::{Connection, Hsm, PASSWORD, describe, expect_error};
use crate::limits;
use crate::runtime::context::Call;
use crate::runtime::outcome::{Job, Outcome};
use crate::state::settings::Settings;
use crate::state::users::User;

#[path = "../../../../base/crypto/tests/timing/welch.rs"]
#[expect(
    clippy::disallowed_methods,
    reason = "another test has it too; a timing test reads the clock, which the module must not"
)]
mod welch;

fn from(hsm: &Hsm, source: [u8; 4]) -> Connection {
    let mut connection = hsm.connect();
    connection.caller.source = IpAddr::from(source);
    connection
}

fn guess(user: &str, password: &str) -> Ask {
    let role = if user == "admin" { Role::Admin } else { Role::CryptoUser }.number();
    let (user, password) = (user.to_owned(), password.to_owned());
    Ask::LogIn(LogIn { user, password, role, client: Secret::random(16).expose().to_vec() })
}

fn begin(hsm: &Hsm, connection: &Connection, ask: Ask) -> Outcome {
    let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec();
    let call = Call { sequence: 1, request: request.into(), now: hsm.now };
    let Outcome::ConfirmThen(job) = hsm.reader.handle(&connection.caller, call) else {
        panic!("a login confirms the index first")
    };
    job()
}

/// Brings a login to where its password would be hashed; an error if it does not get that far.
fn reserve(hsm: &Hsm, connection: &Connection, ask: Ask) -> Result<Job, Error> {
    match begin(hsm, connection, ask) {
        Outcome::Stretch(job) => Ok(job),
        Outcome::Reply(answered) => match answered.reply.answer {
            Some(Answer::Error(error)) => Err(error.into()),
            _ => panic!("no login without a check"),
        },
        _ => panic!("a login is not replicated"),
    }
}

/// Concurrent guesses are reserved before any is checked, so no more get through than sequentially.
#[test]
fn guesses_in_parallel_do_not_outrun_the_counter() {
    let hsm = Hsm::active();
    let thief = from(&hsm, [10, 0, 0, 1]);
    let begun: Vec<_> =
        (0..100).map(|_| reserve(&hsm, &thief, guess("app", "wrong password"))).collect();
    let checked = begun.iter().filter(|begun| begun.is_ok()).count();
    assert_eq!(checked, limits::FREE_ATTEMPTS as usize);
    assert!(begun.iter().all(|begun| match begun {
        Ok(_) => true,
        // The error is "busy", not a delay, because no guess is known to be wrong yet.
        Err(error) => *error == Error::Busy(limits::BUSY_MS),
    }));
    drop(begun);
    // During the delay even the correct password is not checked.
    let correct = reserve(&hsm, &thief, guess("app", PASSWORD));
    assert_eq!(correct.err(), Some(Error::LogInDelayed(1_000)));
}

/// Applications on one machine that start together with the correct password take turns.
#[test]
fn concurrent_correct_logins_from_one_machine_all_succeed() {
    let hsm = Hsm::active();
    let machine = from(&hsm, [10, 0, 0, 1]);
    let (hashing, busy): (Vec<_>, Vec<_>) =
        (0..200).map(|_| reserve(&hsm, &machine, guess("app", PASSWORD))).partition(Result::is_ok);
    assert_eq!(hashing.len(), limits::FREE_ATTEMPTS as usize);
    // After the first hashes, one retry is enough for all others.
    let retried = busy.into_iter().map(|refused| {
        assert_eq!(refused.err(), Some(Error::Busy(limits::BUSY_MS)));
        begin(&hsm, &machine, guess("app", PASSWORD))
    });
    for outcome in hashing.into_iter().map(|job| job.unwrap()()).chain(retried) {
        let Outcome::Propose(log_in) = outcome else { panic!("the login was not proposed") };
        // The login succeeds even if its entry cannot be committed.
        let answered = (log_in.finish)(Err(Error::Internal));
        assert!(matches!(answered.reply.answer, Some(Answer::LoggedIn(_))));
    }
}

fn after_a_login() -> (Hsm, Connection) {
    let hsm = Hsm::active();
    let machine = from(&hsm, [10, 0, 0, 1]);
    drop(reserve(&hsm, &machine, guess("app", PASSWORD)).unwrap()());
    (hsm, machine)
}

#[test]
fn a_recent_login_makes_guessing_no_cheaper() {
    let (mut hsm, machine) = after_a_login();
    let is_hashed =
        |hsm: &Hsm, source, password| reserve(hsm, source, guess("app", password)).is_ok();
    let elsewhere = from(&hsm, [10, 0, 0, 2]);
    assert!(is_hashed(&hsm, &elsewhere, PASSWORD));
    assert!((0..limits::FREE_ATTEMPTS).all(|_| is_hashed(&hsm, &machine, "wrong password")));
    let delayed = reserve(&hsm, &machine, guess("app", PASSWORD));
    assert_eq!(delayed.err(), Some(Error::LogInDelayed(1_000)));
    hsm.now = hsm.now.after_ms(30_000);
    assert!(is_hashed(&hsm, &machine, PASSWORD));
}

#[test]
fn a_recent_login_survives_neither_a_lock_nor_a_new_password() {
    for error in [Error::UserLocked, Error::PasswordIncorrect] {
        let (mut hsm, mut machine) = after_a_login();
        let users = &mut hsm.applier.state.users;
        let mut user =
            User::clone(users.named(&UserName::new("app").unwrap(), Role::CryptoUser).unwrap());
        if error == Error::UserLocked {
            user.locked = true;
        } else {
            user.verifier.hash[0] ^= 1;
        }
        users.put(user);
        hsm.applier.publish();
        expect_error(machine.ask(&mut hsm, guess("app", PASSWORD)), error);
    }
}

/// Guessing as fast as the delays allow.
#[test]
fn an_hour_of_guessing_gives_a_few_dozen_guesses() {
    let mut hsm = Hsm::active();
    let thief = from(&hsm, [10, 0, 0, 1]);
    let mut guesses = 0;
    for _second in 0..3_600 {
        guesses += usize::from(reserve(&hsm, &thief, guess("app", "wrong password")).is_ok());
        hsm.now = hsm.now.after_ms(1_000);
    }
    assert!((60..80).contains(&guesses), "{guesses}");
}

/// During a flood from another address, on one name and on many, the user can log in and existing logins keep working.
#[test]
fn a_flood_locks_nobody_out() {
    let mut hsm = Hsm::active();
    let mut ticket_holder = hsm.log_in("admin", Role::Admin);
    let flooder = from(&hsm, [10, 0, 0, 1]);
    let mut held = Vec::new();
    for attempt in 0..5_000 {
        let name = if attempt % 2 == 0 { "admin".to_owned() } else { format!("u{attempt}") };
        // Holding the jobs keeps each attempt in flight.
        held.extend(reserve(&hsm, &flooder, guess(&name, "wrong password")));
        assert!(held.len() <= limits::LOG_INS_IN_FLIGHT_PER_SOURCE_MAX);
    }
    assert_eq!(held.len(), limits::LOG_INS_IN_FLIGHT_PER_SOURCE_MAX);
    let mut owner = from(&hsm, [10, 0, 0, 2]);
    let answer = owner.ask(&mut hsm, guess("admin", PASSWORD));
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
    let answer = ticket_holder.ask(&mut hsm, Ask::ListUsers(Empty {}));
    assert!(matches!(answer, Answer::Users(_)), "{}", describe(&answer));
}

/// A distributed flood leaves slots for addresses that have logged in before.
#[test]
fn distributed_flood_does_not_lock_out_known_addresses() {
    let mut hsm = Hsm::active();
    let mut owner = from(&hsm, [10, 0, 0, 2]);
    let answer = owner.ask(&mut hsm, guess("admin", PASSWORD));
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
    let mut held = Vec::new();
    for last in 3..100 {
        held.extend(reserve(&hsm, &from(&hsm, [10, 0, 0, last]), guess("admin", "a wrong one")));
    }
    assert_eq!(held.len(), limits::LOG_INS_IN_FLIGHT_MAX);
    let answer = from(&hsm, [10, 0, 0, 2]).ask(&mut hsm, guess("admin", PASSWORD));
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
}

/// A full pool drops an attempt without running it. It counts as a failure, and releases its slot.
#[test]
fn attempts_that_are_dropped_do_not_stay_in_flight() {
    let mut hsm = Hsm::active();
    for last in 0..100 {
        drop(reserve(&hsm, &from(&hsm, [10, 0, 1, last]), guess("app", "wrong password")));
    }
    let mut owner = from(&hsm, [10, 0, 0, 2]);
    let answer = owner.ask(&mut hsm, guess("app", PASSWORD));
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
}

/// Unknown and existing users get the same errors and delays.
#[test]
fn unknown_users_look_like_known_ones() {
    let mut hsm = Hsm::active();
    let mut answers_by_user = ["app", "nobody"].map(|user| {
        let thief = from(&hsm, [10, 0, 0, 1]);
        let answers = (0..20).map(|attempt| {
            hsm.now = hsm.now.after_ms(attempt * 700);
            match reserve(&hsm, &thief, guess(user, &format!("wrong password {attempt}"))) {
                Err(error) => error,
                Ok(job) => {
                    let Outcome::Propose(counted) = job() else {
                        panic!("the failure was not proposed")
                    };
                    // Also when the entry cannot be committed.
                    match (counted.finish)(Err(Error::NoMajority(0))).reply.answer {
                        Some(Answer::Error(error)) => error.into(),
                        _ => panic!("a wrong password was accepted"),
                    }
                }
            }
        });
        answers.collect::<Vec<Error>>()
    });
    assert_eq!(answers_by_user[0], answers_by_user[1]);
    assert!(answers_by_user[0].contains(&Error::PasswordIncorrect));
    assert!(answers_by_user[0].iter().any(|error| matches!(error, Error::LogInDelayed(_))));
    answers_by_user[0].clear();
    // Listing the users needs a login.
    let mut nobody = hsm.connect();
    expect_error(nobody.ask(&mut hsm, Ask::ListUsers(Empty {})), Error::LogInRequired);
}

/// A four-hundredth of the real cost, so that a difference of a few microseconds is measurable.
const ROUNDS: u32 = 500;

/// Finding a user takes a few hundred nanoseconds longer than finding none, out of 100 ms for a real login. That cannot
/// be measured over a network.
const IGNORED: Duration = Duration::from_micros(2);

/// Compares the time to reject an existing user, whose verifier has `rounds` rounds, and an unknown one.
fn compare_times(rounds: u32) -> Verdict {
    let settings = Settings { password_rounds: ROUNDS, ..Settings::default() };
    let mut hsm = Hsm::active_with(settings);
    let state = &mut hsm.applier.state;
    let named = state.users.named(&UserName::new("app").unwrap(), Role::CryptoUser).cloned();
    let mut user = User::clone(&named.unwrap());
    user.verifier.rounds = rounds;
    state.users.put(user);
    hsm.applier.publish();
    let prepare = |class: bool, round: usize| {
        // Each attempt has its own source, so that none is delayed. The classes are interleaved, because the table of
        // sources is sorted.
        let number = u32::try_from(round).unwrap_or(0) << 1 | u32::from(class);
        let [_, a, b, c] = number.to_be_bytes();
        let source = from(&hsm, [10, a, b, c]);
        let name = if class { "nob" } else { "app" };
        reserve(&hsm, &source, guess(name, "wrong password")).unwrap()
    };
    welch::compare((2_000, IGNORED), prepare, |job| {
        let refused = job();
        assert!(matches!(refused, Outcome::Propose(_)));
        refused
    })
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn unknown_users_take_the_same_time_as_known_ones() {
    let verdict = compare_times(ROUNDS);
    assert!(matches!(verdict, Verdict::None(_)), "{verdict:?}");
}

/// Control: 20% more rounds are detected. A busy machine may need several tries.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn timing_test_detects_a_slightly_slower_check() {
    let is_noticed = |_| matches!(compare_times(ROUNDS + ROUNDS / 5), Verdict::Leak(_));
    assert!((0..8).any(is_noticed));
}
