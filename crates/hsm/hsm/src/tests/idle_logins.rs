//! An idle login continues only while the state would still show its logout, and the state stays bounded.

use casemate_crypto::Secret;
use casemate_protocol::Role;
use casemate_protocol::canonical::{Reader, Writer};
use casemate_protocol::identity::{ClientInstance, Epoch, Generation, LogInId, ObjectId};
use casemate_protocol::messages::Answer;

use super::one_hsm::Hsm;
use super::{ALICE, Bench, NOW, author, command};
use crate::commands::objects::ObjectCommand;
use crate::commands::{Change, feature_level};
use crate::entropy::Time;
use crate::limits;
use crate::state::State;
use crate::state::login::LogIn;

fn id(number: usize) -> LogInId {
    LogInId::from_bytes(u128::try_from(number).unwrap().to_be_bytes())
}

fn expired_at(expires: Time) -> LogIn {
    LogIn {
        id: id(0),
        user: ALICE,
        role: Role::CryptoUser,
        epoch: Epoch(1),
        client: ClientInstance::from_bytes([7; 16]),
        certificate: None,
        secret: Secret::random(32),
        expires,
        began: None,
        verifier: None,
    }
}

#[test]
fn a_forgotten_logout_still_ends_its_login() {
    let mut state = Bench::new().applier.state;
    for number in 0..=limits::LOGOUTS_KEPT {
        state.revoke(id(number), Time(1_000 + number as u64));
    }
    state.forget_log_ins();
    let mut writer = Writer::default();
    state.encode_front(&mut writer);
    let state = State::decode_front(&mut Reader::behind(&writer.finish()), true).unwrap();
    assert!(!state.is_revoked(id(0)) && state.is_revoked(id(1)));
    assert!(!expired_at(Time(1_000)).may_continue(&state));
    assert!(expired_at(Time(1_001)).may_continue(&state));
}

#[test]
fn a_login_whose_floors_are_dropped_is_logged_out() {
    let mut bench = Bench::new();
    let (object, floor) = (ObjectId::from_bytes([1; 16]), Generation(2));
    for number in 0..=limits::IDLE_LOG_INS_MAX {
        let floors = &mut bench.applier.state.objects.session_floors;
        floors.raise((id(number), object), floor, Time(1_000 + number as u64));
    }
    let idle = expired_at(Time(900));
    assert!(idle.may_continue(&bench.applier.state));
    let raise = ObjectCommand::SessionFloor { log_in: author(ALICE).log_in, object, floor };
    let entry = bench.seal(&command(Some(author(ALICE)), Change::Objects(raise)));
    bench.apply(&entry).unwrap();
    let state = &bench.applier.state;
    assert!(!idle.may_continue(state));
    assert!(!state.objects.session_floors.has(id(0)) && state.objects.session_floors.has(id(1)));
}

#[test]
fn a_login_whose_floors_cannot_be_joined_is_logged_out() {
    let mut bench = Bench::new();
    let (log_in, floor) = (author(ALICE).log_in, Generation(2));
    let alone = |number: u64| ObjectId::from_bytes((u128::from(number) << 64).to_be_bytes());
    for number in 1..=limits::SESSION_FLOORS_MAX {
        bench.applier.state.objects.session_floors.raise((log_in, alone(number)), floor, NOW);
    }

    let raise = ObjectCommand::SessionFloor { log_in, object: alone(0), floor };
    let entry = bench.seal(&command(Some(author(ALICE)), Change::Objects(raise)));
    bench.apply(&entry).unwrap();
    assert!(bench.applier.state.is_revoked(log_in));
}

#[test]
fn no_login_continues_that_expired_below_level_4() {
    let mut state = Hsm::active().applier.state;
    state.users = Bench::new().applier.state.users;
    (state.level, state.time) = (3, NOW);
    state.revoke(id(1), Time(1_000));
    state.forget_log_ins();
    assert!(!state.is_revoked(id(1)) && state.log_ins_forgotten_until == Time(0));
    let [earlier, later] = [NOW, NOW.after_ms(1)].map(expired_at);
    assert!(!later.may_continue(&state));
    assert!(feature_level::raise_to(&mut state, 4).is_ok());
    assert!(!earlier.may_continue(&state) && later.may_continue(&state));
}

/// An HSM of an earlier release could not read a ticket with a verifier.
#[test]
fn a_ticket_gains_its_verifier_when_it_is_renewed_at_level_8() {
    let mut hsm = Hsm::active();
    hsm.applier.state.level = 7;
    hsm.applier.publish();
    let Answer::LoggedIn(ticket) = hsm.log_in_for_ticket("app") else { panic!() };

    for level in [7, 8] {
        hsm.applier.state.level = level;
        hsm.applier.publish();
        let mut connection = hsm.connect();
        connection.use_ticket(&mut hsm, &ticket.ticket, &ticket.secret);
        assert_eq!(connection.caller.log_in.unwrap().verifier.is_some(), level == 8);
    }
    hsm.applier.state.level = 7;
    hsm.applier.publish();
    assert!(hsm.log_in("app", Role::CryptoUser).caller.log_in.unwrap().verifier.is_none());
}
