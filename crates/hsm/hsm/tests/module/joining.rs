//! Joining a cluster: which authorization admits an HSM, and what is refused.

use casemate_crypto::{Hash, ec};
use casemate_hsm::{Joiner, Notice, Settings, ThisHsm, limits};
use casemate_protocol::messages::{
    AddHsm, Answer, Ask, ChangeSettings, Empty, Handover, JoinPolicy, JoinRequest, Joining,
    Lifecycle, RemoveHsm,
};
use casemate_protocol::{Error, Role, statements};

use crate::one_hsm::{Connection, Hsm, describe, expect_done, expect_error};

fn ask(hsm: &Hsm, request: &JoinRequest) -> Joining {
    hsm.consider(request).answer.joining.unwrap()
}

/// Submits a request, and returns whether it is newly pending.
fn waits(hsm: &Hsm, request: &JoinRequest) -> bool {
    hsm.consider(request).notice == Some(Notice::Waits)
}

fn expect_refused(joining: Joining, error: Error) {
    let Joining::Refused(found) = joining else { panic!("not refused") };
    assert_eq!(Error::from(found), error);
}

fn handed_over(hsm: &Hsm, request: &JoinRequest) -> Handover {
    match ask(hsm, request) {
        Joining::Handover(handover) => handover,
        Joining::Refused(error) => panic!("{}", Error::from(error)),
        _ => panic!("pending"),
    }
}

/// Returns a request with another HSM's id, signed with the impostor's own key.
fn impersonating(read: &JoinRequest, thief: &Joiner) -> JoinRequest {
    let mut request = JoinRequest { hsm: read.hsm.clone(), ..thief.request().unwrap() };
    let key = ec::PrivateKey::from_pkcs8(thief.identity().expose()).unwrap();
    request.signature = key.sign_der(Hash::Sha256, &statements::join(&request)).unwrap();
    request
}

struct Fixture {
    hsm: Hsm,
    admin: Connection,
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let admin = hsm.log_in("admin", Role::Admin);
        Self { hsm, admin }
    }

    fn add(&mut self, admission: AddHsm) -> Answer {
        self.admin.ask(&mut self.hsm, Ask::AddHsm(admission))
    }

    fn listed(&mut self) -> Vec<JoinRequest> {
        match self.admin.ask(&mut self.hsm, Ask::ListJoining(Empty {})) {
            Answer::JoinRequests(list) => list.requests,
            answer => panic!("{}", describe(&answer)),
        }
    }

    fn remove(&mut self, request: &JoinRequest) -> Answer {
        let remove = RemoveHsm { hsm: request.hsm.clone() };
        self.admin.ask(&mut self.hsm, Ask::RemoveHsm(remove))
    }
}

#[test]
fn admitted_hsm_holds_the_same_state() {
    let mut fixture = Fixture::new();
    let joiner = fixture.hsm.new_joiner(2);
    let request = joiner.request().unwrap();
    assert!(waits(&fixture.hsm, &request));
    assert!(!waits(&fixture.hsm, &request));
    assert_eq!(fixture.listed(), std::slice::from_ref(&request));
    let admission = fixture.hsm.admission(&request, 60);
    expect_done(fixture.add(admission));
    let (secrets, members) = joiner.take(&handed_over(&fixture.hsm, &request)).unwrap();
    assert_eq!((secrets.node(), members), (2, fixture.hsm.reader.members()));
    assert_eq!(secrets.hsm(), joiner.id());
    // An admitted HSM is no longer pending.
    assert_eq!(fixture.listed(), []);
    let mut second = fixture.hsm.second(&joiner);
    assert_eq!(second.applier.unreadable(), 0);
    assert_eq!(second.reader.hello([0; 32]).head, fixture.hsm.reader.hello([0; 32]).head);
    assert_eq!(second.reader.members(), fixture.hsm.reader.members());
    assert_eq!(second.state_hash(), fixture.hsm.state_hash());
}

#[test]
fn joining_hsm_survives_a_restart_and_an_upgrade() {
    let mut fixture = Fixture::new();
    let joiner = fixture.hsm.new_joiner(2);
    let admission = fixture.hsm.admission(&joiner.request().unwrap(), 60);
    expect_done(fixture.add(admission));
    // Its keys identify it, even with another address and version.
    let this = ThisHsm {
        address: "127.0.9.9:2223".to_owned(),
        version: "1".to_owned(),
        ..fixture.hsm.reader.this().clone()
    };
    let again = Joiner::import(joiner.export().expose(), this).unwrap();
    let request = again.request().unwrap();
    assert!(again.take(&handed_over(&fixture.hsm, &request)).is_ok());
    // A member can ask for the secrets again.
    assert!(joiner.take(&handed_over(&fixture.hsm, &joiner.request().unwrap())).is_ok());
}

#[test]
fn member_reports_its_new_address() {
    let mut hsm = Hsm::active();
    let joiner = hsm.new_joiner(2);
    let second = hsm.admit_and_start(&joiner);
    assert!(second.reader.update(second.now).unwrap().is_none());
    let moved = second.moved("127.0.7.7:2224");
    let proposal = moved.reader.update(moved.now).unwrap().unwrap();
    hsm.commit(proposal.entry);
    let members = hsm.reader.members();
    assert_eq!((members[1].node, members[1].peer_address.as_str()), (2, "127.0.7.7:2224"));
    assert_eq!(members[1].identity, second.reader.members()[1].identity);
}

#[test]
fn nobody_gets_the_secrets_without_an_admission() {
    let mut fixture = Fixture::new();
    let request = fixture.hsm.new_joiner(2).request().unwrap();
    assert!(matches!(ask(&fixture.hsm, &request), Joining::Pending(_)));
    // The key on the connection differs from the one in the request.
    let answer = fixture
        .hsm
        .reader
        .consider(request.clone(), (&[7; 32], [192, 0, 2, 1].into()), fixture.hsm.now)
        .answer
        .joining
        .unwrap();
    expect_refused(answer, Error::JoinInvalid);
    // The request was modified in transit.
    let changes: [fn(&mut JoinRequest); 5] = [
        |request| request.peer_address = "127.0.9.9:2224".to_owned(),
        |request| request.receiving_key[0] ^= 1,
        |request| request.hsm[0] ^= 1,
        |request| request.zone = "elsewhere".to_owned(),
        |request| request.signature.clear(),
    ];
    for change in changes {
        let mut changed = request.clone();
        change(&mut changed);
        expect_refused(ask(&fixture.hsm, &changed), Error::JoinInvalid);
    }
    // Only an admin can admit an HSM, and only with the customer's signature.
    let valid = fixture.hsm.admission(&request, 60);
    let mut user = fixture.hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut fixture.hsm, Ask::AddHsm(valid.clone())), Error::RoleRefused);
    let mut nobody = fixture.hsm.connect();
    expect_error(nobody.ask(&mut fixture.hsm, Ask::AddHsm(valid.clone())), Error::LogInRequired);
    expect_error(
        fixture.add(AddHsm { signature: vec![1; 70], ..valid.clone() }),
        Error::AdmissionRefused,
    );
    expect_error(fixture.add(AddHsm { ends: valid.ends + 1, ..valid }), Error::AdmissionRefused);
    assert!(matches!(ask(&fixture.hsm, &request), Joining::Pending(_)));
}

#[test]
fn admission_is_bound_to_hsm_cluster_incarnation_and_time() {
    let mut fixture = Fixture::new();
    let request = fixture.hsm.new_joiner(2).request().unwrap();
    let other = fixture.hsm.new_joiner(3).request().unwrap();
    let hsm = &fixture.hsm;
    let ends = hsm.now.seconds() + 60;
    let of_other_module = AddHsm { request: Some(request.clone()), ..hsm.admission(&other, 60) };
    let another = Hsm::active();
    let statement = |hsm: &Hsm, of: &Hsm| {
        statements::admission(hsm.cluster(), of.incarnation(), &request, ends)
    };
    let of_other_cluster = hsm.signed_admission(&request, ends, &statement(&another, hsm));
    let of_other_incarnation = hsm.signed_admission(&request, ends, &statement(hsm, &another));
    let expired = hsm.admission(&request, 0);
    for wrong in [of_other_module, of_other_cluster, of_other_incarnation, expired] {
        expect_error(fixture.add(wrong), Error::AdmissionRefused);
    }
    // Signed by another CA.
    let foreign = another.admission(&request, 60);
    expect_error(fixture.add(foreign), Error::AdmissionRefused);
}

#[test]
fn handover_decrypts_only_for_its_hsm() {
    let mut fixture = Fixture::new();
    let (valid, other) = (fixture.hsm.new_joiner(2), fixture.hsm.new_joiner(3));
    for joiner in [&valid, &other] {
        let admission = fixture.hsm.admission(&joiner.request().unwrap(), 60);
        expect_done(fixture.add(admission));
    }
    let handover = handed_over(&fixture.hsm, &valid.request().unwrap());
    assert!(valid.take(&handover).is_ok());
    assert!(other.take(&handover).is_err());
    let changes: [fn(&mut Handover); 4] = [
        |handover| handover.cluster[0] ^= 1,
        |handover| handover.incarnation[0] ^= 1,
        |handover| handover.giver[0] ^= 1,
        |handover| handover.sealed[0] ^= 1,
    ];
    for change in changes {
        let mut changed = handover.clone();
        change(&mut changed);
        assert!(valid.take(&changed).is_err());
    }
}

#[test]
fn removed_hsm_cannot_rejoin() {
    let mut fixture = Fixture::new();
    let first = fixture.hsm.reader.members();
    let joiner = fixture.hsm.new_joiner(2);
    let request = joiner.request().unwrap();
    expect_error(fixture.remove(&request), Error::HsmNotFound);
    let again = fixture.hsm.admission(&request, 60);
    expect_done(fixture.add(again.clone()));
    expect_error(fixture.add(again.clone()), Error::HsmKnown);
    // Other keys under the same id.
    let impostor = impersonating(&request, &fixture.hsm.new_joiner(2));
    expect_refused(ask(&fixture.hsm, &impostor), Error::HsmKnown);
    expect_done(fixture.remove(&request));
    assert_eq!(fixture.hsm.reader.members(), first);
    expect_refused(ask(&fixture.hsm, &request), Error::HsmKnown);
    expect_error(fixture.add(again), Error::HsmKnown);
    // Node ids are not reused.
    let new = fixture.hsm.new_joiner(3).request().unwrap();
    let admission = fixture.hsm.admission(&new, 60);
    expect_done(fixture.add(admission));
    assert_eq!(fixture.hsm.reader.members().last().unwrap().node, 3);
    // The last HSM cannot be removed.
    let Answer::Status(status) = fixture.admin.ask(&mut fixture.hsm, Ask::Status(Empty {})) else {
        panic!()
    };
    assert_eq!(status.hsms.len(), 2);
    expect_done(fixture.remove(&new));
    let mut last = new;
    last.hsm = status.hsms[0].hsm.clone();
    expect_error(fixture.remove(&last), Error::LastHsm);
    // Tombstones survive a snapshot.
    let mut restarted = fixture.hsm.restart(true);
    assert_eq!(restarted.state_hash(), fixture.hsm.state_hash());
    expect_refused(ask(&restarted, &request), Error::HsmKnown);
}

#[test]
fn pending_requests_are_bounded_and_expire() {
    let mut fixture = Fixture::new();
    let requests = (0..limits::JOINING_MAX + 2).map(|number| {
        let number = u8::try_from(number + 2).unwrap();
        fixture.hsm.new_joiner(number).request().unwrap()
    });
    let requests: Vec<_> = requests.collect();
    for (number, request) in requests.iter().enumerate() {
        let first = waits(&fixture.hsm, request);
        assert_eq!(first, number < limits::JOINING_MAX, "{number}");
    }
    // A request from another address still gets a slot, and keeps it.
    let [.., genuine, last] = requests.as_slice() else { panic!("no requests") };
    let from_elsewhere = fixture.hsm.consider_from([192, 0, 2, 2], genuine);
    assert_eq!(from_elsewhere.notice, Some(Notice::Waits));
    assert!(!waits(&fixture.hsm, last));
    assert!(fixture.listed().iter().any(|waiting| waiting.hsm == genuine.hsm));
    // Requests that are not repeated expire.
    fixture.hsm.now = fixture.hsm.now.after_ms(limits::JOINING_MS);
    assert_eq!(fixture.listed().len(), limits::JOINING_MAX);
    fixture.hsm.now = fixture.hsm.now.after_ms(1);
    assert!(fixture.listed().is_empty());
    assert!(waits(&fixture.hsm, &requests[limits::JOINING_MAX]));
}

/// Anyone can claim an id, but it will not match their keys.
#[test]
fn impostor_cannot_replace_a_pending_request() {
    let mut fixture = Fixture::new();
    let valid = fixture.hsm.new_joiner(2).request().unwrap();
    let impostor = impersonating(&valid, &fixture.hsm.new_joiner(2));
    assert!(waits(&fixture.hsm, &valid));
    expect_refused(ask(&fixture.hsm, &impostor), Error::JoinInvalid);
    assert_eq!(fixture.listed(), [valid]);
}

#[test]
fn no_request_is_pending_before_activation() {
    let mut hsm = Hsm::new();
    let request = hsm.new_joiner(2).request().unwrap();
    for () in [(), ()] {
        let considered = hsm.consider(&request);
        assert!(matches!(considered.answer.joining, Some(Joining::Pending(_))));
        assert!(considered.notice.is_none() && considered.proposal.is_none());
        if hsm.reader.lifecycle() == Some(Lifecycle::Uninitialized) {
            hsm.initialize();
        }
    }
    hsm.activate();
    assert!(waits(&hsm, &request));
}

#[test]
fn retried_membership_change_gets_its_first_reply() {
    let mut fixture = Fixture::new();
    let request = fixture.hsm.new_joiner(2).request().unwrap();
    let admission = fixture.hsm.admission(&request, 60);
    let remove = Ask::RemoveHsm(RemoveHsm { hsm: request.hsm });
    for (sequence, ask) in [(100, Ask::AddHsm(admission)), (101, remove)] {
        for _ in 0..2 {
            let answer = fixture.admin.ask_as(&mut fixture.hsm, sequence, ask.clone());
            expect_done(answer);
        }
    }
}

#[test]
fn the_cluster_has_at_most_28_hsms() {
    let mut fixture = Fixture::new();
    for number in 0..limits::HSMS_MAX {
        let request = fixture.hsm.new_joiner(u8::try_from(number + 2).unwrap()).request().unwrap();
        let admission = fixture.hsm.admission(&request, 60);
        let answer = fixture.add(admission);
        if number < limits::HSMS_MAX - 1 {
            expect_done(answer);
        } else {
            expect_error(answer, Error::HsmLimit);
        }
    }
}

fn development() -> Fixture {
    let settings = Settings { dev: true, password_rounds: 10, ..Settings::default() };
    let mut hsm = Hsm::active_with(settings);
    let admin = hsm.log_in("admin", Role::Admin);
    Fixture { hsm, admin }
}

fn policy(policy: JoinPolicy) -> Ask {
    Ask::ChangeSettings(ChangeSettings {
        join_policy: Some(policy as u32),
        ..ChangeSettings::default()
    })
}

#[test]
fn installation_policy_admits_any_hsm() {
    let mut fixture = development();
    let joiner = fixture.hsm.new_joiner(2);
    let request = joiner.request().unwrap();
    assert!(fixture.hsm.consider(&request).proposal.is_none());
    let changed = fixture.admin.ask(&mut fixture.hsm, policy(JoinPolicy::Installation));
    let Answer::Settings(settings) = changed else { panic!("{}", describe(&changed)) };
    assert_eq!(settings.join_policy, JoinPolicy::Installation as u32);
    let considered = fixture.hsm.consider(&request);
    assert!(matches!(considered.answer.joining, Some(Joining::Pending(_))));
    let proposal = considered.proposal.unwrap();
    let repeated = fixture.hsm.consider(&request).proposal.unwrap();
    fixture.hsm.commit_proposal(proposal);
    let twice = fixture.hsm.commit_proposal(repeated).reply.answer.unwrap();
    expect_error(twice, Error::HsmKnown);
    let mut second = fixture.hsm.second(&joiner);
    assert_eq!(second.state_hash(), fixture.hsm.state_hash());
    // After switching back, the next HSM waits for an admin.
    let changed = fixture.admin.ask(&mut fixture.hsm, policy(JoinPolicy::Approved));
    assert!(matches!(changed, Answer::Settings(_)));
    let next = fixture.hsm.new_joiner(3).request().unwrap();
    let considered = fixture.hsm.consider(&next);
    assert!(considered.notice == Some(Notice::Waits) && considered.proposal.is_none());
}

#[test]
fn only_admins_change_the_policy_and_only_dev_clusters_can_open_it() {
    let mut fixture = Fixture::new();
    let open = policy(JoinPolicy::Installation);
    expect_error(fixture.admin.ask(&mut fixture.hsm, open.clone()), Error::SettingInvalid);
    let unknown = ChangeSettings { join_policy: Some(77), ..ChangeSettings::default() };
    let unknown = Ask::ChangeSettings(unknown);
    expect_error(fixture.admin.ask(&mut fixture.hsm, unknown), Error::SettingInvalid);
    let mut fixture = development();
    let mut user = fixture.hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut fixture.hsm, open.clone()), Error::RoleRefused);
    expect_error(fixture.hsm.connect().ask(&mut fixture.hsm, open), Error::LogInRequired);
}
