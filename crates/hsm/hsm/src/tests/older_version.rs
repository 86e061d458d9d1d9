//! Mixed versions: an older HSM must never receive a format that it cannot read, and must not hold back the feature
//! level after its upgrade.

use casemate_protocol::canonical::Writer;
use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{
    Answer, Ask, Attributes, ChangePassword, ChangeSettings, Empty, FollowUp, GenerateKey,
    GenerateKeyPair, GetAttributes, JoinPolicy, Joining, LogIn, Measurements, MechanismUse,
    ObjectAndTemplate, ObjectReference, QuorumAsk, QuorumRequest, Register, Registers, RemoveHsm,
    ShareObject, Status,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use super::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_done, expect_error};
use super::swapped_key::{by, token};
use crate::handlers::members::join::Joiner;
use crate::handlers::members::witness::Witness;
use crate::limits;
use crate::runtime::identity::ThisHsm;
use crate::sealing::purpose::Purpose;
use crate::state::features::NEWEST;

/// A cluster at level 0, as the first release created it.
fn old_cluster() -> Hsm {
    let mut hsm = Hsm::active();
    hsm.applier.state.level = 0;
    hsm.applier.publish();
    hsm
}

fn joiner(hsm: &Hsm, number: u8, version: &str) -> Joiner {
    let like = hsm.new_joiner(number).request().unwrap();
    let this = ThisHsm {
        address: like.address,
        peer_address: like.peer_address,
        version: version.to_owned(),
        ..hsm.reader.this().clone()
    };
    Joiner::new(this).unwrap()
}

/// A joining HSM of the first release, whose id is not derived from its keys.
fn old_joiner(hsm: &Hsm, number: u8) -> Joiner {
    let new = joiner(hsm, number, "0.1.0");
    let mut stored = new.export().expose().to_vec();
    let place = stored.windows(10).position(|bytes| bytes == new.id().as_bytes()).unwrap();
    stored[place..place + 10].copy_from_slice(&[number; 10]);
    let descriptor = new.request().unwrap();
    let this = ThisHsm {
        address: descriptor.address,
        peer_address: descriptor.peer_address,
        version: descriptor.version,
        ..hsm.reader.this().clone()
    };
    Joiner::import(&stored, this).unwrap()
}

fn ask(hsm: &mut Hsm, ask: Ask) -> Answer {
    let mut admin = hsm.log_in("admin", Role::Admin);
    admin.ask(hsm, ask)
}

fn raise(hsm: &mut Hsm) -> Answer {
    ask(hsm, Ask::RaiseFeatureLevel(Empty {}))
}

fn status(hsm: &mut Hsm) -> Status {
    match ask(hsm, Ask::Status(Empty {})) {
        Answer::Status(status) => *status,
        answer => panic!("{}", describe(&answer)),
    }
}

#[test]
fn triple_des_keys_need_level_2() {
    let mut hsm = old_cluster();
    hsm.applier.state.level = 1;
    hsm.applier.publish();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let mechanism = MechanismUse { mechanism: Mechanism::Des3KeyGen.number(), parameter: None };
    let generate = Ask::GenerateKey(GenerateKey { mechanism: Some(mechanism), template: None });
    expect_error(user.ask(&mut hsm, generate.clone()), Error::FeatureLevel);
    expect_done(raise(&mut hsm));
    assert!(matches!(user.ask(&mut hsm, generate), Answer::Made(_)));
}

#[test]
fn deferred_revocations_need_level_8() {
    let mut hsm = Hsm::active();
    hsm.applier.state.level = 7;
    hsm.applier.publish();
    let mut user = hsm.connect();
    let logged_in = user.log_in(&mut hsm, "app", Role::CryptoUser);
    assert!(matches!(logged_in, Answer::LoggedIn(it) if !it.may_suspend));

    let template = Template::default()
        .with(Attribute::flag(AttributeType::Sensitive, true))
        .with(Attribute::number(AttributeType::ValueLen, 32));
    let mechanism = MechanismUse { mechanism: Mechanism::AesKeyGen.number(), parameter: None };
    let generate = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
    let Answer::Made(made) = user.ask(&mut hsm, Ask::GenerateKey(generate)) else { panic!() };

    let discarded = user.ask(&mut hsm, Ask::DiscardObject(made.object.unwrap()));
    assert!(discarded == Answer::Number(FollowUp::Write as u64));
    assert!(matches!(user.begin(&hsm, Ask::SuspendLogIn(Empty {})), Begun::Proposed(_)));
    assert!(hsm.reader.has_committed_revocations());
}

#[test]
fn quorums_and_sharing_need_level_2() {
    let mut hsm = Hsm::active();
    hsm.create_user("bob", Role::CryptoUser);
    hsm.applier.state.level = 1;
    hsm.applier.publish();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let template = Template::default()
        .with(Attribute::flag(AttributeType::Token, true))
        .with(Attribute::number(AttributeType::ValueLen, 32))
        .with(Attribute::new(AttributeType::SharedUsers, "bob"));
    let mechanism = MechanismUse { mechanism: Mechanism::AesKeyGen.number(), parameter: None };
    let generate = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
    let delete = QuorumRequest { ask: Some(QuorumAsk::DeleteTokens(false)) };
    let share = ShareObject { object: 1, user: "bob".to_owned(), shared: true };
    let asks = [Ask::GenerateKey(generate), Ask::Quorum(delete), Ask::ShareObject(share)];
    for ask in asks.clone() {
        expect_error(user.ask(&mut hsm, ask), Error::FeatureLevel);
    }
    expect_done(raise(&mut hsm));
    for ask in asks {
        assert!(!matches!(user.ask(&mut hsm, ask), Answer::Error(_)));
    }
}

/// An HSM of the first release would not know that the login survives.
#[test]
fn at_level_0_a_password_change_ends_its_own_login() {
    let mut hsm = old_cluster();
    let mut own = hsm.log_in("app", Role::CryptoUser);
    let change = ChangePassword {
        user: "app".to_owned(),
        role: Role::CryptoUser.number(),
        password: "another one".to_owned(),
        present: PASSWORD.to_owned(),
    };
    let changed = own.ask(&mut hsm, Ask::ChangePassword(change));
    let Answer::User(user) = changed else { panic!("{}", describe(&changed)) };
    assert!(user.log_in.is_none());
    expect_error(own.ask(&mut hsm, Ask::ListUsers(Empty {})), Error::TicketInvalid);
}

#[test]
fn level_is_raised_only_when_every_hsm_reports_support() {
    let mut hsm = old_cluster();
    let old = old_joiner(&hsm, 2);
    hsm.admit_and_start(&old);
    let found = status(&mut hsm);
    assert_eq!((found.feature_level, found.possible_feature_level), (0, 0));
    expect_error(raise(&mut hsm), Error::HsmTooOld);
    // It is upgraded, and reports its new version.
    let this = ThisHsm { id: old.id(), ..hsm.reader.this().clone() };
    let new = Joiner::import(old.export().expose(), this).unwrap();
    let mut upgraded = hsm.second(&new);
    // The log starts with a current cluster's first entry, so copy the level 0 state instead.
    upgraded.applier.state = hsm.applier.state.clone();
    upgraded.applier.publish();
    let descriptor = upgraded.reader.update(upgraded.now).unwrap().unwrap();
    hsm.commit(descriptor.entry);
    assert_eq!(status(&mut hsm).possible_feature_level, NEWEST);
    let mut user = hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut hsm, Ask::RaiseFeatureLevel(Empty {})), Error::RoleRefused);
    expect_done(raise(&mut hsm));
    expect_done(raise(&mut hsm));
    assert_eq!(status(&mut hsm).feature_level, NEWEST);
    // From now on a joining HSM must support the level.
    let late = old_joiner(&hsm, 3);
    let upgraded = Joiner::import(late.export().expose(), hsm.reader.this().clone()).unwrap();
    for (late, error) in [(late, Error::HsmTooOld), (upgraded, Error::JoinInvalid)] {
        let late = late.request().unwrap();
        let refused = Some(Joining::Refused(error.into()));
        assert!(hsm.consider(&late).answer.joining == refused, "{error}");
        let admission = hsm.admission(&late, 60);
        expect_error(ask(&mut hsm, Ask::AddHsm(admission)), error);
    }
}

/// The HSM must halt and say why: continuing would lose the write.
#[test]
fn command_of_a_newer_version_is_reported_as_such() {
    let mut hsm = Hsm::active();
    let newer = Writer::new("casemate/command/v99").u64(7).finish();
    let entry = hsm.reader.keyring().seal(Purpose::Log, &[1; 16], &newer);
    assert!(!hsm.applier.met_newer());
    hsm.commit(entry);
    assert_eq!((hsm.applier.unreadable(), hsm.applier.met_newer()), (1, true));
}

/// At level 0, snapshots and the state hash must match those of the first release.
#[test]
fn new_state_parts_appear_only_from_their_level() {
    let mut hsm = old_cluster();
    let two = joiner(&hsm, 2, env!("CARGO_PKG_VERSION"));
    hsm.admit_and_start(&two);
    let remove = RemoveHsm { hsm: two.id().as_bytes().to_vec() };
    expect_done(ask(&mut hsm, Ask::RemoveHsm(remove)));
    assert!(!hsm.applier.state.masking.wanted);
    assert_eq!(hsm.restart(true).state_hash(), hsm.state_hash());
    expect_done(raise(&mut hsm));
    // The removal's rotation was not possible at level 0.
    assert!(hsm.applier.state.masking.wanted);
    let restarted = hsm.restart(true);
    assert_eq!(restarted.applier.state.level, NEWEST);
    assert!(restarted.applier.state.masking.wanted);
}

/// Returns an object's stored header, and its total stored size.
fn stored_form(hsm: &Hsm, object: &ObjectReference) -> (Vec<u8>, usize) {
    let object = hsm.applier.state.objects.get(ObjectNumber(object.number)).unwrap();
    (object.header_bytes().to_vec(), object.bytes().len())
}

/// Returns all non-secret attributes, and the secret ones of a private RSA key.
fn all_attributes(
    hsm: &mut Hsm,
    user: &mut Connection,
    object: &ObjectReference,
) -> Vec<Attributes> {
    let secret = (0x123..=0x128).collect();
    let ask = |attributes| GetAttributes { object: Some(object.clone()), attributes };
    let answers = [vec![], secret].map(|some| user.ask(hsm, Ask::GetAttributes(ask(some))));
    let attributes = answers.into_iter().map(|answer| match answer {
        Answer::Attributes(attributes) => attributes,
        answer => panic!("{}", describe(&answer)),
    });
    attributes.collect()
}

/// The first release reads only long headers and full PKCS#8 keys. Re-encoding a key in the short form does not change
/// it.
#[test]
fn at_level_0_keys_are_stored_in_the_legacy_form() {
    let mut hsm = old_cluster();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let readable = [(AttributeType::Sensitive, false), (AttributeType::Extractable, true)];
    let readable = readable
        .into_iter()
        .fold(token(), |template, (flag, value)| template.with(Attribute::flag(flag, value)));
    let ask = GenerateKeyPair {
        mechanism: by(Mechanism::RsaPkcsKeyPairGen),
        public: Some(token().with(Attribute::number(AttributeType::ModulusBits, 2_048))),
        private: Some(readable),
    };
    let made = user.ask(&mut hsm, Ask::GenerateKeyPair(ask));
    let Answer::PairMade(pair) = made else { panic!("{}", describe(&made)) };
    for half in [pair.public, pair.private].map(|half| half.unwrap().object.unwrap()) {
        let (old_header, old_bytes) = stored_form(&hsm, &half);
        assert!(old_header.starts_with(&[0, 0, 0, 18]));
        let before = all_attributes(&mut hsm, &mut user, &half);
        hsm.applier.state.level = NEWEST;
        hsm.applier.publish();
        let template = Some(Template::default().with(Attribute::new(AttributeType::Label, [])));
        let change = ObjectAndTemplate { object: Some(half.clone()), template };
        expect_done(user.ask(&mut hsm, Ask::SetAttributes(change)));
        let (header, bytes) = stored_form(&hsm, &half);
        assert!(!header.starts_with(&[0]) && bytes < old_bytes);
        assert!(all_attributes(&mut hsm, &mut user, &half) == before);
        hsm.applier.state.level = 0;
        hsm.applier.publish();
    }
}

/// Without a replicated count, each HSM locks by its local one, and never the last admin.
#[test]
fn at_level_0_each_hsm_counts_failed_logins_locally() {
    let mut hsm = old_cluster();
    let mut guess = |user: &str, role: Role| {
        let mut connection = hsm.connect();
        connection.caller.certificate = Some([5; 32]);
        let mut log_in = |password: &str| {
            hsm.now = hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
            let (user, password) = (user.to_owned(), password.to_owned());
            let ask = LogIn { user, password, role: role.number(), client: vec![7; 16] };
            connection.ask(&mut hsm, Ask::LogIn(ask))
        };
        for _ in 0..limits::LOCK_AFTER_FAILURES {
            expect_error(log_in("wrong password"), Error::PasswordIncorrect);
        }
        log_in(PASSWORD)
    };
    expect_error(guess("app", Role::CryptoUser), Error::UserLocked);
    let answer = guess("admin", Role::Admin);
    assert!(matches!(answer, Answer::LoggedIn(_)), "{}", describe(&answer));
    assert_eq!(hsm.restart(true).state_hash(), hsm.state_hash());
}

/// At level 0 an admin alone can set the join policy. Raising the level reverts it, and rejects such a change that is
/// still in flight.
#[test]
fn unsigned_join_policy_is_reverted_when_the_level_is_raised() {
    let mut hsm = old_cluster();
    let register = Register { index: 0, value: vec![1; 32] };
    let good = vec![Registers { registers: vec![register] }];
    let measurements = Some(Measurements { authority: hsm.ca.der().to_vec(), good });
    let join_policy = Some(JoinPolicy::Attested as u32);
    let unsigned = ChangeSettings { join_policy, measurements, ..ChangeSettings::default() };
    let policy = |hsm: &Hsm| hsm.applier.state.settings().join_policy;
    let set = ask(&mut hsm, Ask::ChangeSettings(unsigned.clone()));
    assert!(matches!(set, Answer::Settings(_)), "{}", describe(&set));
    assert_eq!(policy(&hsm), JoinPolicy::Attested);
    let mut admin = hsm.log_in("admin", Role::Admin);
    let Begun::Proposed(late) = admin.begin(&hsm, Ask::ChangeSettings(unsigned.clone())) else {
        panic!("the change was not proposed")
    };
    expect_done(raise(&mut hsm));
    assert_eq!(policy(&hsm), JoinPolicy::Approved);
    expect_error(hsm.commit_proposal(late).reply.answer.unwrap(), Error::WordRefused);
    let signed = hsm.signed_policy(unsigned);
    assert!(matches!(ask(&mut hsm, signed), Answer::Settings(_)));
    assert_eq!(policy(&hsm), JoinPolicy::Attested);
}

#[test]
fn levels_are_raised_step_by_step_and_a_witness_holds_none_back() {
    let mut hsm = old_cluster();
    let second = joiner(&hsm, 2, "0.2.0");
    hsm.admit_and_start(&second);
    expect_done(raise(&mut hsm));
    assert_eq!(hsm.restart(true).applier.state.level, 1);
    expect_error(raise(&mut hsm), Error::HsmTooOld);

    let this = ThisHsm { version: "0.2.0".to_owned(), ..hsm.hsm_numbered(3) };
    let witness = hsm.admission(&Witness::new().unwrap().request(&this).unwrap(), 60);
    expect_done(ask(&mut hsm, Ask::AddHsm(witness)));
    expect_done(ask(&mut hsm, Ask::RemoveHsm(RemoveHsm { hsm: second.id().as_bytes().to_vec() })));
    let rotation = hsm.reader.new_masking_key(hsm.now).unwrap().unwrap();
    hsm.commit_proposal(rotation);

    expect_done(raise(&mut hsm));
    assert_eq!(hsm.restart(true).applier.state.level, NEWEST);
    assert!(!hsm.applier.wants_masking_key(), "the removal already rotated it");
}
