//! A write is stuck on a partitioned HSM while its client retries on another. If the retry is rejected, the first
//! attempt must not take effect when it reaches the log later.

use casemate_protocol::messages::{Answer, Ask, CreateUser, Empty, NamedUser};
use casemate_protocol::{Error, Role};

use super::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_error};
use crate::state::features::NEWEST;

const SEQUENCE: u64 = 1_000;

fn create() -> Ask {
    let (user, role) = ("eve".to_owned(), Role::CryptoUser.number());
    Ask::CreateUser(CreateUser { user, role, password: PASSWORD.to_owned() })
}

fn user_exists(hsm: &mut Hsm, admin: &mut Connection) -> bool {
    let answer = admin.ask(hsm, Ask::ListUsers(Empty {}));
    let Answer::Users(users) = answer else { panic!("{}", describe(&answer)) };
    users.users.iter().any(|user| user.user == "eve")
}

/// Returns the retry's answer, and whether the delayed first attempt then creates the user.
fn retry_then_first_attempt(level: u32) -> (Answer, bool) {
    let mut hsm = Hsm::active();
    hsm.applier.state.level = level;
    hsm.applier.publish();
    let (mut other, admin) = (hsm.log_in("admin", Role::Admin), hsm.log_in("admin", Role::Admin));
    let Begun::Proposed(late) = admin.begin_as(&hsm, SEQUENCE, create()) else { panic!() };
    assert!(matches!(other.ask(&mut hsm, create()), Answer::User(_)));
    let refused = match admin.begin_again(&hsm, SEQUENCE, create()) {
        Begun::Answered(answered) => answered,
        Begun::Proposed(proposal) => hsm.commit_proposal(proposal),
    };
    let (user, role) = ("eve".to_owned(), Role::CryptoUser.number());
    other.ask(&mut hsm, Ask::DeleteUser(NamedUser { user, role }));
    assert!(!user_exists(&mut hsm, &mut other));
    hsm.commit(late.entry);
    (refused.reply.answer.unwrap(), user_exists(&mut hsm, &mut other))
}

#[test]
fn rejected_write_does_not_take_effect_later() {
    let (refused, created) = retry_then_first_attempt(NEWEST);
    expect_error(refused, Error::UserExists);
    assert!(!created, "a user that was deleted came back");
    // Control: level 0 does not replicate the rejection.
    let (refused, created) = retry_then_first_attempt(0);
    expect_error(refused, Error::UserExists);
    assert!(created);
}

/// If the first attempt commits before the rejection, the retry reports its success.
#[test]
fn retry_succeeds_if_the_first_attempt_committed() {
    let mut hsm = Hsm::active();
    let admin = hsm.log_in("admin", Role::Admin);
    let Begun::Proposed(first) = admin.begin_as(&hsm, SEQUENCE, create()) else { panic!() };
    // The retry is rejected for a reason that no longer holds when the rejection is committed.
    let mut other = hsm.log_in("admin", Role::Admin);
    other.ask(&mut hsm, create());
    let Begun::Proposed(refusal) = admin.begin_again(&hsm, SEQUENCE, create()) else { panic!() };
    let (user, role) = ("eve".to_owned(), Role::CryptoUser.number());
    other.ask(&mut hsm, Ask::DeleteUser(NamedUser { user, role }));
    hsm.commit(first.entry);
    let answer = hsm.commit_proposal(refusal).reply.answer.unwrap();
    assert!(matches!(answer, Answer::User(_)), "{}", describe(&answer));
    assert!(user_exists(&mut hsm, &mut other));
}
