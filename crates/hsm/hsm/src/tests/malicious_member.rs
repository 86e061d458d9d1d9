//! A malicious member tries to change the membership on its own.
//!
//! A compromised member, or a removed one that still has the masking key, seals commands that no request led to.

use casemate_protocol::identity::{CommandId, HsmId};
use casemate_protocol::messages::{
    AddHsm, Answer, Ask, ChangeSettings, CreateUser, Evidence, JoinPolicy, JoinRequest, Joining,
    Measurements, Register, Registers, RemoveHsm, Reply,
};
use casemate_protocol::{Error, Role};
use prost::Message as _;

use super::one_hsm::{Begun, Hsm, PASSWORD, describe, expect_done};
use super::{Bench, random};
use crate::commands::author::Author;
use crate::commands::members::MemberChange;
use crate::commands::{Change, Command};
use crate::handlers::members::join::Joiner;
use crate::handlers::members::witness::Witness;
use crate::runtime::identity::{self, ThisHsm};
use crate::sealing::secrets::HsmKeys;
use crate::state::settings::Settings;

/// A cluster of two, and a third HSM that is not admitted.
struct Fixture {
    hsm: Hsm,
    second: Hsm,
    third: Joiner,
    ids: [HsmId; 2],
}

const FIRST: usize = 0;
const SECOND: usize = 1;

impl Fixture {
    fn new() -> Self {
        Self::with(Hsm::active())
    }

    fn with(mut hsm: Hsm) -> Self {
        let joiner = hsm.new_joiner(2);
        let second = hsm.admit_and_start(&joiner);
        let third = hsm.new_joiner(3);
        let ids = [hsm.reader.this().id, joiner.id()];
        Self { hsm, second, third, ids }
    }

    fn admin(&mut self) -> Author {
        let connection = self.hsm.log_in("admin", Role::Admin);
        let log_in = connection.caller.log_in.unwrap();
        let (user, role, epoch) = (log_in.user, log_in.role, log_in.epoch);
        Author { user, role, epoch, log_in: log_in.id }
    }

    /// Commits a command that a malicious member sealed, and returns its error.
    fn forge(&mut self, proposer: usize, author: Option<Author>, change: MemberChange) -> Verdict {
        let proposer = self.ids[proposer];
        let before = Bench::effective_hash_of(&self.hsm.applier);
        let time = self.hsm.now;
        let id = CommandId::from_bytes(random());
        let change = Change::Member(change);
        let command = Command { id, proposer, time, author, request: None, change };
        let entry = command.seal(&self.hsm.reader.keyring());
        let reply = Reply::decode(self.hsm.commit(entry).as_slice()).unwrap();
        let refused = match reply.answer.unwrap() {
            Answer::Error(error) => Some(error.into()),
            _ => None,
        };
        let changed = Bench::effective_hash_of(&self.hsm.applier) != before;
        assert_eq!(
            changed,
            refused.is_none(),
            "the state changes exactly if the command is accepted"
        );
        refused
    }

    fn remove_second(&mut self) {
        let mut admin = self.hsm.log_in("admin", Role::Admin);
        let remove = RemoveHsm { hsm: self.ids[SECOND].as_bytes().to_vec() };
        expect_done(admin.ask(&mut self.hsm, Ask::RemoveHsm(remove)));
    }

    fn request(&self) -> JoinRequest {
        self.third.request().unwrap()
    }
}

type Verdict = Option<Error>;

fn admit(admission: AddHsm) -> MemberChange {
    MemberChange::Admit(Box::new(admission))
}

#[test]
fn member_cannot_admit_an_hsm_on_its_own() {
    let mut fixture = Fixture::new();
    let (admin, valid) = (fixture.admin(), fixture.hsm.admission(&fixture.request(), 60));
    let unsigned = AddHsm { request: valid.request.clone(), ..AddHsm::default() };
    let user = Author { role: Role::CryptoUser, ..admin };
    for (author, admission, error) in [
        // The customer's signature without an admin, and an admin without the signature.
        (None, valid.clone(), Error::LogInRequired),
        (Some(user), valid.clone(), Error::TicketInvalid),
        (Some(admin), unsigned.clone(), Error::AdmissionRefused),
        (None, unsigned, Error::LogInRequired),
    ] {
        assert_eq!(fixture.forge(SECOND, author, admit(admission)), Some(error));
    }
    // Control.
    assert_eq!(fixture.forge(SECOND, Some(admin), admit(valid)), None);
    assert_eq!(fixture.hsm.reader.members().len(), 3);
}

/// A compromised member skips the attestation check, but `apply` does not.
#[test]
fn member_cannot_admit_an_hsm_without_attestation() {
    let mut fixture = Fixture::new();
    let mut admin = fixture.hsm.log_in("admin", Role::Admin);
    let register = Register { index: 0, value: vec![1; 32] };
    let good = vec![Registers { registers: vec![register] }];
    let measurements = Some(Measurements { authority: fixture.hsm.ca.der().to_vec(), good });
    let join_policy = Some(JoinPolicy::Attested as u32);
    let change = ChangeSettings { join_policy, measurements, ..Default::default() };
    let change = fixture.hsm.signed_policy(change);
    assert!(matches!(admin.ask(&mut fixture.hsm, change), Answer::Settings(_)));
    let valid = fixture.hsm.admission(&fixture.request(), 60);
    let forged_evidence =
        Evidence { nonce: vec![1; 32], quoted: vec![2; 100], ..Evidence::default() };
    let shown = JoinRequest { evidence: Some(forged_evidence), ..fixture.request() };
    let forged_evidence = AddHsm { request: Some(shown), ..valid.clone() };
    for admission in [valid, forged_evidence] {
        let refused = Some(Error::EvidenceRefused);
        assert_eq!(fixture.forge(SECOND, None, admit(admission)), refused);
    }
    assert_eq!(fixture.hsm.reader.members().len(), 2);
}

/// The request's signature binds the keys to the joining HSM, so the proposer cannot substitute its own.
#[test]
fn member_cannot_modify_a_join_request() {
    let mut fixture = Fixture::new();
    let admin = fixture.admin();
    let foreign = fixture.hsm.new_joiner(3).request().unwrap();
    let changes: [fn(&mut JoinRequest, &JoinRequest); 4] = [
        |request, foreign| request.receiving_key.clone_from(&foreign.receiving_key),
        |request, foreign| request.identity.clone_from(&foreign.identity),
        |request, foreign| request.signature.clone_from(&foreign.signature),
        |request, _| request.peer_address = "127.0.9.9:1".to_owned(),
    ];
    for change in changes {
        let mut request = fixture.request();
        change(&mut request, &foreign);
        // Even with the customer's signature on the modified request.
        let admission = fixture.hsm.admission(&request, 60);
        assert_eq!(fixture.forge(SECOND, Some(admin), admit(admission)), Some(Error::JoinInvalid));
    }
}

/// A man in the middle reads a join request, and submits it with the same id and other keys. The admin sees the
/// expected id, and the customer signs.
#[test]
fn join_request_with_another_hsms_id_is_rejected() {
    let mut fixture = Fixture::new();
    let admin = fixture.admin();
    let read = fixture.request();
    let this = ThisHsm {
        id: fixture.third.id(),
        address: read.address.clone(),
        peer_address: read.peer_address.clone(),
        zone: read.zone.clone(),
        ..fixture.hsm.reader.this().clone()
    };
    let as_hsm = identity::request(&this, &HsmKeys::generate().unwrap()).unwrap();
    let as_witness = Witness::new().unwrap().renamed(this.id).request(&this).unwrap();
    for thief in [as_hsm, as_witness] {
        assert_eq!((&thief.hsm, &thief.peer_address), (&read.hsm, &read.peer_address));
        let joining = fixture.hsm.consider(&thief).answer.joining;
        assert!(joining == Some(Joining::Refused(Error::JoinInvalid.into())));
        let admission = fixture.hsm.admission(&thief, 60);
        let verdict = fixture.forge(SECOND, Some(admin), admit(admission));
        assert_eq!(verdict, Some(Error::JoinInvalid));
    }
    // Control.
    let admission = fixture.hsm.admission(&read, 60);
    assert_eq!(fixture.forge(SECOND, Some(admin), admit(admission)), None);
}

#[test]
fn commands_of_a_removed_hsm_are_rejected() {
    let mut fixture = Fixture::new();
    let admin = fixture.admin();
    let mut lagging = fixture.second.log_in("admin", Role::Admin);
    fixture.remove_second();
    // The removed HSM does not know of its removal, and keeps serving its client.
    let user = CreateUser {
        user: "eve".to_owned(),
        role: Role::Admin.number(),
        password: PASSWORD.to_owned(),
    };
    let Begun::Proposed(proposal) = lagging.begin(&fixture.second, Ask::CreateUser(user)) else {
        panic!("the removed HSM did not propose")
    };
    let reply = Reply::decode(fixture.hsm.commit(proposal.entry).as_slice()).unwrap();
    let refused = Reply::error(Error::HsmRemoved);
    assert!(reply == refused, "{}", describe(&reply.answer.unwrap()));
    assert_eq!(Error::HsmRemoved.retry(), casemate_protocol::Retry::Elsewhere);
    // It cannot admit an HSM either.
    let admission = fixture.hsm.admission(&fixture.request(), 60);
    let forged = admit(admission.clone());
    assert_eq!(fixture.forge(SECOND, Some(admin), forged), Some(Error::HsmRemoved));
    // Control: a current member can.
    assert_eq!(fixture.forge(FIRST, Some(admin), admit(admission)), None);
}

/// Reusing any one of the id, the identity key and the receiving key is enough to be rejected.
#[test]
fn removed_hsm_cannot_rejoin_with_its_id_or_either_key() {
    for (own_id, own_identity, own_receiving) in
        [(true, false, false), (false, true, false), (false, false, true)]
    {
        let mut fixture = Fixture::new();
        let admin = fixture.admin();
        let (old, new) = (fixture.second.reader.shared().secrets(), HsmKeys::generate().unwrap());
        let mixed = HsmKeys::mixed(
            if own_identity { old.own() } else { &new },
            if own_receiving { old.own() } else { &new },
        );
        let id = if own_id { fixture.ids[SECOND] } else { HsmId::from_bytes([3; 10]) };
        let this = ThisHsm { id, ..fixture.second.reader.this().clone() };
        let request = identity::request(&this, &mixed).unwrap();
        for removed in [false, true] {
            if removed {
                fixture.remove_second();
            }
            let joining = fixture.hsm.consider(&request).answer.joining;
            let refused = Joining::Refused(Error::HsmKnown.into());
            assert!(joining == Some(refused), "{own_id} {own_identity} {own_receiving}");
            let admission = fixture.hsm.admission(&request, 60);
            let verdict = fixture.forge(FIRST, Some(admin), admit(admission));
            assert_eq!(verdict, Some(Error::HsmKnown));
        }
    }
}

#[test]
fn member_cannot_remove_another_on_its_own() {
    let mut fixture = Fixture::new();
    let admin = fixture.admin();
    let [first, last] = fixture.ids;
    let remove = || MemberChange::Remove(first);
    assert_eq!(fixture.forge(SECOND, None, remove()), Some(Error::LogInRequired));
    let user = Author { role: Role::CryptoUser, ..admin };
    assert_eq!(fixture.forge(SECOND, Some(user), remove()), Some(Error::TicketInvalid));
    assert_eq!(fixture.forge(SECOND, Some(admin), remove()), None);
    // Not even an admin can remove the last HSM.
    let last = MemberChange::Remove(last);
    assert_eq!(fixture.forge(SECOND, Some(admin), last), Some(Error::LastHsm));
}

/// Otherwise a member could redirect another's traffic.
#[test]
fn member_can_update_only_its_own_descriptor() {
    let mut fixture = Fixture::new();
    let admin = fixture.admin();
    let moved = fixture.second.moved("127.0.7.7:2224");
    let descriptor = identity::request(moved.reader.this(), moved.reader.shared().secrets().own());
    let descriptor = descriptor.unwrap();
    let update = |descriptor: &JoinRequest| MemberChange::Update(Box::new(descriptor.clone()));
    let mut forged = descriptor.clone();
    forged.peer_address = "127.0.8.8:2224".to_owned();
    for (proposer, author, descriptor) in [
        (FIRST, None, &descriptor),
        (SECOND, Some(admin), &descriptor),
        (SECOND, None, &forged),
        // A validly signed descriptor, but with other keys.
        (SECOND, None, &fixture.request()),
    ] {
        assert_eq!(fixture.forge(proposer, author, update(descriptor)), Some(Error::JoinInvalid));
    }
    assert_eq!(fixture.forge(SECOND, None, update(&descriptor)), None);
}

/// The `installation` policy allows admissions without an author, but not by an unauthorized one, and no removals.
#[test]
fn installation_policy_allows_only_admissions_without_an_author() {
    let settings = Settings {
        dev: true,
        join_policy: JoinPolicy::Installation,
        password_rounds: 10,
        ..Settings::default()
    };
    let mut hsm = Hsm::active_with(settings);
    let app = hsm.log_in("app", Role::CryptoUser).caller.log_in.unwrap();
    let author = Author { user: app.user, role: app.role, epoch: app.epoch, log_in: app.id };
    let mut fixture = Fixture::with(hsm);
    let admission = AddHsm { request: Some(fixture.request()), ..AddHsm::default() };
    let forged = admit(admission.clone());
    assert_eq!(fixture.forge(SECOND, Some(author), forged), Some(Error::RoleRefused));
    let remove = MemberChange::Remove(fixture.ids[FIRST]);
    assert_eq!(fixture.forge(SECOND, None, remove), Some(Error::LogInRequired));
    assert_eq!(fixture.forge(SECOND, None, admit(admission)), None);
}
