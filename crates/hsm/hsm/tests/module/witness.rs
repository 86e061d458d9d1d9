//! A witness is admitted like an HSM, but receives the membership instead of secrets.

use casemate_hsm::{Notice, Settings, ThisHsm, Witness};
use casemate_protocol::messages::{
    Answer, Ask, Empty, JoinPolicy, JoinRequest, Joining, RemoveHsm, Seat, Status,
};
use casemate_protocol::{Error, Role};

use crate::one_hsm::{Hsm, describe, expect_done, expect_error};

fn witness(number: u8) -> (Witness, JoinRequest) {
    let witness = Witness::new().unwrap();
    let this = ThisHsm {
        id: witness.id(),
        address: "0.0.0.0:0".to_owned(),
        peer_address: format!("127.0.{number}.1:2224"),
        zone: number.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protection: "file".to_owned(),
        has_pool_key: false,
    };
    let request = witness.request(&this).unwrap();
    (witness, request)
}

fn ask(hsm: &Hsm, request: &JoinRequest) -> Joining {
    hsm.consider(request).answer.joining.unwrap()
}

fn refused(hsm: &Hsm, request: &JoinRequest) -> Option<Error> {
    match ask(hsm, request) {
        Joining::Refused(error) => Some(error.into()),
        _ => None,
    }
}

fn seat(hsm: &Hsm, request: &JoinRequest) -> Seat {
    let Joining::Seat(seat) = ask(hsm, request) else { panic!("no membership record") };
    seat
}

fn add(hsm: &mut Hsm, request: &JoinRequest) -> Answer {
    let mut admin = hsm.log_in("admin", Role::Admin);
    let admission = hsm.admission(request, 60);
    admin.ask(hsm, Ask::AddHsm(admission))
}

fn remove(hsm: &mut Hsm, id: &[u8]) -> Answer {
    let mut admin = hsm.log_in("admin", Role::Admin);
    admin.ask(hsm, Ask::RemoveHsm(RemoveHsm { hsm: id.to_vec() }))
}

fn status(hsm: &mut Hsm) -> Status {
    match hsm.connect().ask(hsm, Ask::Status(Empty {})) {
        Answer::Status(status) => *status,
        answer => panic!("{}", describe(&answer)),
    }
}

#[test]
fn admitted_witness_receives_the_membership() {
    let mut hsm = Hsm::active();
    let second = hsm.new_joiner(2);
    hsm.admit_and_start(&second);
    assert!(status(&mut hsm).warnings.iter().any(|warning| warning.contains("no witness")));
    let (mut witness, request) = witness(3);
    assert_eq!(hsm.consider(&request).notice, Some(Notice::Waits));
    assert!(matches!(ask(&hsm, &request), Joining::Pending(_)));
    expect_done(add(&mut hsm, &request));
    let seat = seat(&hsm, &request);
    assert_eq!((seat.node, seat.members.len()), (3, 3));
    assert_eq!(seat.cluster, hsm.cluster().as_bytes());
    witness.set_seat(seat.clone()).unwrap();
    let again = Witness::import(witness.export().expose()).unwrap();
    assert_eq!((again.id(), again.seat()), (witness.id(), Some(&seat)));
    let status = status(&mut hsm);
    assert!(status.hsms[2].witness && !status.hsms[1].witness);
    assert!(!status.warnings.iter().any(|warning| warning.contains("HSM")), "{status:?}");
}

#[test]
fn cluster_has_at_most_one_witness_and_at_least_one_hsm() {
    let mut hsm = Hsm::active();
    let (_, first) = witness(2);
    let (_, second) = witness(3);
    expect_done(add(&mut hsm, &first));
    assert_eq!(refused(&hsm, &second), Some(Error::WitnessKnown));
    expect_error(add(&mut hsm, &second), Error::WitnessKnown);
    let own = hsm.reader.this().id;
    expect_error(remove(&mut hsm, own.as_bytes()), Error::LastHsm);
    assert!(status(&mut hsm).warnings.iter().any(|warning| warning.contains("remove it")));
    // A new witness can replace it, but the removed one cannot return.
    expect_done(remove(&mut hsm, &first.hsm));
    assert_eq!(refused(&hsm, &first), Some(Error::HsmKnown));
    expect_done(add(&mut hsm, &second));
}

/// A witness's request cannot be turned into an HSM's, or the reverse.
#[test]
fn witness_and_hsm_requests_are_not_interchangeable() {
    let mut hsm = Hsm::active();
    let (_, request) = witness(2);
    let as_hsm = JoinRequest { witness: false, ..request.clone() };
    let module = hsm.new_joiner(3).request().unwrap();
    let as_witness = JoinRequest { witness: true, ..module.clone() };
    let without_key =
        JoinRequest { receiving_key: Vec::new(), address: String::new(), ..as_witness.clone() };
    for forged in [as_hsm, as_witness, without_key] {
        assert_eq!(refused(&hsm, &forged), Some(Error::JoinInvalid));
        expect_error(add(&mut hsm, &forged), Error::JoinInvalid);
    }
    expect_done(add(&mut hsm, &request));
    expect_done(add(&mut hsm, &module));
}

#[test]
fn installation_policy_admits_a_witness_automatically() {
    let settings = Settings {
        dev: true,
        join_policy: JoinPolicy::Installation,
        password_rounds: 10,
        ..Settings::default()
    };
    let mut hsm = Hsm::active_with(settings);
    let (_, request) = witness(2);
    let proposal = hsm.consider(&request).proposal.unwrap();
    hsm.commit_proposal(proposal);
    assert_eq!(seat(&hsm, &request).node, 2);
}
