//! Lockout after failed logins: who can cause it, what it affects, and how it is lifted.

use casemate_hsm::limits;
use casemate_protocol::messages::{Answer, Ask, ChangePassword, Empty, LogIn};
use casemate_protocol::{Error, Role};

use crate::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

const REGISTERED: Option<[u8; 32]> = Some([5; 32]);

fn connect(hsm: &Hsm, certificate: Option<[u8; 32]>) -> Connection {
    let mut connection = hsm.connect();
    connection.caller.certificate = certificate;
    connection
}

fn log_in(hsm: &mut Hsm, connection: &mut Connection, password: &str) -> Answer {
    log_in_as(hsm, connection, ("app", Role::CryptoUser), password)
}

fn log_in_as(
    hsm: &mut Hsm,
    connection: &mut Connection,
    (user, role): (&str, Role),
    password: &str,
) -> Answer {
    connection.ask(hsm, request((user, role), password))
}

fn request((user, role): (&str, Role), password: &str) -> Ask {
    let (user, password) = (user.to_owned(), password.to_owned());
    Ask::LogIn(LogIn { user, password, role: role.number(), client: vec![7; 16] })
}

/// Sends wrong passwords, waiting out the delay before each.
fn guess(hsm: &mut Hsm, certificate: Option<[u8; 32]>, times: u32) {
    for _ in 0..times {
        hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
        let mut connection = connect(hsm, certificate);
        expect_error(log_in(hsm, &mut connection, "wrong password"), Error::PasswordIncorrect);
    }
    hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
}

#[test]
fn failures_with_a_certificate_lock_the_user_but_end_no_login() {
    let mut hsm = Hsm::active();
    let mut live = hsm.log_in("app", Role::CryptoUser);
    guess(&mut hsm, REGISTERED, limits::LOCK_AFTER_FAILURES - 1);
    let mut other = connect(&hsm, REGISTERED);
    assert!(matches!(log_in(&mut hsm, &mut other, PASSWORD), Answer::LoggedIn(_)));
    guess(&mut hsm, REGISTERED, limits::LOCK_AFTER_FAILURES);
    let mut locked = connect(&hsm, None);
    expect_error(log_in(&mut hsm, &mut locked, PASSWORD), Error::UserLocked);
    // A wrong password does not reveal the lock.
    expect_error(log_in(&mut hsm, &mut locked, "wrong password"), Error::PasswordIncorrect);
    let listed = live.ask(&mut hsm, Ask::ListUsers(Empty {}));
    assert!(matches!(listed, Answer::Users(_)), "{}", describe(&listed));
    // The lock is replicated, so it survives a restart.
    let mut again = hsm.restart(false);
    let mut connection = again.connect();
    expect_error(log_in(&mut again, &mut connection, PASSWORD), Error::UserLocked);
    // An admin lifts it by setting a new password.
    let mut admin = hsm.log_in("admin", Role::Admin);
    let request = ChangePassword {
        user: "app".to_owned(),
        role: Role::CryptoUser.number(),
        password: "another password".to_owned(),
        ..ChangePassword::default()
    };
    let changed = admin.ask(&mut hsm, Ask::ChangePassword(request));
    assert!(!matches!(changed, Answer::Error(_)), "{}", describe(&changed));
    let mut connection = hsm.connect();
    let lifted = log_in(&mut hsm, &mut connection, "another password");
    assert!(matches!(lifted, Answer::LoggedIn(_)), "{}", describe(&lifted));
}

/// Re-authentication, as for `CKA_ALWAYS_AUTHENTICATE`, is no way around the lock.
#[test]
fn failed_reauthentication_also_locks_the_user() {
    let mut hsm = Hsm::active();
    let mut live = hsm.log_in("app", Role::CryptoUser);
    let mut confirm = |hsm: &mut Hsm, certificate, password: &str| {
        hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
        live.caller.certificate = certificate;
        live.ask(hsm, Ask::ConfirmPassword(password.to_owned()))
    };
    let times = limits::LOCK_AFTER_FAILURES;
    for _ in 0..times * 2 {
        expect_error(confirm(&mut hsm, None, "wrong password"), Error::PasswordIncorrect);
    }
    expect_done(confirm(&mut hsm, None, PASSWORD));
    for _ in 1..times {
        expect_error(confirm(&mut hsm, REGISTERED, "wrong password"), Error::PasswordIncorrect);
    }
    expect_done(confirm(&mut hsm, REGISTERED, PASSWORD));
    for _ in 0..times {
        expect_error(confirm(&mut hsm, REGISTERED, "wrong password"), Error::PasswordIncorrect);
    }
    expect_error(confirm(&mut hsm, REGISTERED, PASSWORD), Error::UserLocked);
    expect_error(confirm(&mut hsm, None, PASSWORD), Error::UserLocked);
    let listed = live.ask(&mut hsm, Ask::ListUsers(Empty {}));
    assert!(matches!(listed, Answer::Users(_)), "{}", describe(&listed));
}

#[test]
fn caller_without_a_certificate_cannot_lock_a_user() {
    let mut hsm = Hsm::active();
    guess(&mut hsm, None, limits::LOCK_AFTER_FAILURES * 3);
    let mut connection = hsm.connect();
    let answer = log_in(&mut hsm, &mut connection, PASSWORD);
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
}

/// Applies the entries of `other` that `hsm` lacks, and synchronizes its clock.
fn catch_up(hsm: &mut Hsm, other: &Hsm) {
    hsm.now = other.now;
    for entry in &other.log[hsm.log.len()..] {
        hsm.commit(entry.clone());
    }
}

#[test]
fn lockout_counts_failures_across_hsms_and_restarts() {
    let mut first = Hsm::active();
    let joiner = first.new_joiner(2);
    let mut second = first.admit_and_start(&joiner);
    // A correct password in between resets the count.
    for times in [1, 1, 0].map(|less| limits::LOCK_AFTER_FAILURES - less) {
        for _ in 0..times {
            guess(&mut first, REGISTERED, 1);
            catch_up(&mut second, &first);
            // The restart discards all local counts.
            (first, second) = (second.restart(true), first);
        }
        for _ in 0..2 {
            first.now = first.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
            let mut connection = connect(&first, REGISTERED);
            let answer = log_in(&mut first, &mut connection, PASSWORD);
            if times < limits::LOCK_AFTER_FAILURES {
                assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
            } else {
                expect_error(answer, Error::UserLocked);
            }
            catch_up(&mut second, &first);
            (first, second) = (second, first);
        }
    }
}

/// Failures without a certificate lock nobody, but delay the source on all HSMs. So do failures for an unknown user.
#[test]
fn delay_counts_failures_across_hsms_and_restarts() {
    let mut first = Hsm::active();
    let joiner = first.new_joiner(2);
    let mut second = first.admit_and_start(&joiner);
    let app = ("app", Role::CryptoUser);
    for user in [app, ("nobody", Role::CryptoUser)] {
        for wrong in 1..10_u32 {
            let mut connection = connect(&first, None);
            let guess = format!("wrong password {wrong}");
            let answer = log_in_as(&mut first, &mut connection, user, &guess);
            expect_error(answer, Error::PasswordIncorrect);
            catch_up(&mut second, &first);
            (first, second) = (second.restart(true), first);
            let delay_ms = match wrong.checked_sub(limits::FREE_ATTEMPTS) {
                None => continue,
                Some(beyond) => (1_000 << beyond).min(limits::ATTEMPT_DELAY_MS_MAX),
            };
            let mut connection = connect(&first, None);
            let at_once = log_in_as(&mut first, &mut connection, user, PASSWORD);
            expect_error(at_once, Error::LogInDelayed(delay_ms));
            first.now = first.now.after_ms(delay_ms);
        }
    }
    // A correct password on one HSM clears the delay on all.
    let mut connection = connect(&first, None);
    let answer = log_in(&mut first, &mut connection, PASSWORD);
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
    catch_up(&mut second, &first);
    for _ in 0..limits::FREE_ATTEMPTS {
        let mut connection = connect(&second, None);
        let answer = log_in(&mut second, &mut connection, "wrong password");
        expect_error(answer, Error::PasswordIncorrect);
    }
}

/// The log orders concurrent attempts on several HSMs. The later one is delayed and learns nothing, even with the
/// correct password.
#[test]
fn concurrent_guesses_on_several_hsms_gain_nothing() {
    let mut first = Hsm::active();
    let joiner = first.new_joiner(2);
    let mut second = first.admit_and_start(&joiner);
    for wrong in 1..limits::FREE_ATTEMPTS {
        let mut connection = connect(&first, None);
        let answer = log_in(&mut first, &mut connection, &format!("wrong password {wrong}"));
        expect_error(answer, Error::PasswordIncorrect);
    }
    catch_up(&mut second, &first);
    for password in [PASSWORD, "another wrong one"] {
        // This attempt is checked, but not committed yet.
        let asked = request(("app", Role::CryptoUser), password);
        let Begun::Proposed(late) = connect(&second, None).begin(&second, asked) else {
            panic!("the attempt was not proposed")
        };
        let mut connection = connect(&first, None);
        let answer = log_in(&mut first, &mut connection, &format!("not {password}"));
        expect_error(answer, Error::PasswordIncorrect);
        catch_up(&mut second, &first);
        let delay_ms = if password == PASSWORD { 1_000 } else { 2_000 };
        let answer = second.commit_proposal(late).reply.answer.unwrap();
        expect_error(answer, Error::LogInDelayed(delay_ms));
        catch_up(&mut first, &second);
        first.now = first.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
        second.now = first.now;
    }
}

/// An attacker with a stolen login could guess the current password by trying to change it.
#[test]
fn password_change_counts_as_a_login_attempt() {
    let mut first = Hsm::active();
    let joiner = first.new_joiner(2);
    let mut second = first.admit_and_start(&joiner);
    let [mut here, mut there] = [(); 2].map(|()| first.log_in("app", Role::CryptoUser));
    catch_up(&mut second, &first);
    let change = |present: &str| {
        Ask::ChangePassword(ChangePassword {
            user: "app".to_owned(),
            role: Role::CryptoUser.number(),
            password: "of the thief".to_owned(),
            present: present.to_owned(),
        })
    };
    for wrong in 1..limits::FREE_ATTEMPTS {
        let answer = here.ask(&mut first, change(&format!("wrong password {wrong}")));
        expect_error(answer, Error::PasswordIncorrect);
    }
    catch_up(&mut second, &first);
    let Begun::Proposed(late) = there.begin(&second, change(PASSWORD)) else {
        panic!("the attempt was not proposed")
    };
    let answer = here.ask(&mut first, change("another wrong one"));
    expect_error(answer, Error::PasswordIncorrect);
    catch_up(&mut second, &first);
    let answer = second.commit_proposal(late).reply.answer.unwrap();
    expect_error(answer, Error::LogInDelayed(1_000));
    second.now = second.now.after_ms(1_000);
    let answer = there.ask(&mut second, change(PASSWORD));
    assert!(matches!(answer, Answer::User(_)), "{}", describe(&answer));
}

/// A misconfigured application keeps sending an old password. A user with the correct one can still log in from the
/// same address.
#[test]
fn repeated_wrong_password_does_not_block_its_address() {
    let mut hsm = Hsm::active();
    for _ in 0..100 {
        let mut misconfigured = connect(&hsm, None);
        let answer = log_in(&mut hsm, &mut misconfigured, "an old password");
        expect_error(answer, Error::PasswordIncorrect);
        hsm.now = hsm.now.after_ms(1_000);
        let mut connection = connect(&hsm, None);
        if hsm.now.0.is_multiple_of(10_000) {
            let answer = log_in(&mut hsm, &mut connection, PASSWORD);
            assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
        }
    }
}

/// Nobody could unlock the last admin, so any registered machine could make the cluster permanently unmanageable.
#[test]
fn last_admin_is_delayed_but_never_locked() {
    let mut hsm = Hsm::active();
    let guess = |hsm: &mut Hsm, user| {
        for number in 0..limits::LOCK_AFTER_FAILURES * 2 {
            hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
            let mut connection = connect(hsm, REGISTERED);
            let guess = format!("wrong password {number}");
            let answer = log_in_as(hsm, &mut connection, (user, Role::Admin), &guess);
            expect_error(answer, Error::PasswordIncorrect);
        }
        let mut connection = connect(hsm, REGISTERED);
        let at_once = log_in_as(hsm, &mut connection, (user, Role::Admin), PASSWORD);
        expect_error(at_once, Error::LogInDelayed(limits::ATTEMPT_DELAY_MS_MAX));
        hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
        log_in_as(hsm, &mut connection, (user, Role::Admin), PASSWORD)
    };
    let answer = guess(&mut hsm, "admin");
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
    // With another admin to unlock them, an admin can be locked like any user.
    hsm.create_user("second", Role::Admin);
    expect_error(guess(&mut hsm, "admin"), Error::UserLocked);
    let answer = guess(&mut hsm, "second");
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
}
