//! The AES-GCM invocation limit. After too many encryptions two random IVs may collide, which reveals the hash key.

use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{
    Answer, Ask, Gcm, GenerateKey, MechanismUse, ObjectReference, Operation, Parameter,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use super::one_hsm::{Connection, Hsm, describe, expect_error};
use crate::limits;
use crate::runtime::key_use_counts::ReportScope;
use crate::state::objects::object::Object;
use crate::state::settings::Settings;

fn mechanism(mechanism: Mechanism, parameter: Option<Parameter>) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter })
}

/// A crypto user with one AES key.
struct Fixture {
    hsm: Hsm,
    user: Connection,
    key: ObjectReference,
}

impl Fixture {
    fn new(fips_mode: bool) -> Self {
        Self::with_key(fips_mode, true)
    }

    fn with_key(fips_mode: bool, token: bool) -> Self {
        let settings = Settings { fips_mode, password_rounds: 10, ..Settings::default() };
        let mut hsm = Hsm::active_with(settings);
        let mut user = hsm.log_in("app", Role::CryptoUser);
        let template = Template::default()
            .with(Attribute::flag(AttributeType::Token, token))
            .with(Attribute::number(AttributeType::ValueLen, 32));
        let (template, by) = (Some(template), mechanism(Mechanism::AesKeyGen, None));
        let made = user.ask(&mut hsm, Ask::GenerateKey(GenerateKey { mechanism: by, template }));
        let Answer::Made(made) = made else { panic!("{}", describe(&made)) };
        Self { hsm, user, key: made.object.unwrap() }
    }

    /// Adds to this HSM's uncommitted count.
    fn add_uncommitted(&self, count: u64) {
        let objects = &self.hsm.applier.state.objects;
        objects.get(ObjectNumber(self.key.number)).unwrap().gcm_count().add(count);
    }

    fn encrypt(&mut self) -> Answer {
        let gcm = Gcm { iv: vec![], aad: vec![], tag_bits: 128 };
        let encrypt = Operation {
            key: Some(self.key.clone()),
            mechanism: mechanism(Mechanism::AesGcm, Some(Parameter::Gcm(gcm))),
            data: vec![7; 16].into(),
            ..Operation::default()
        };
        self.user.ask(&mut self.hsm, Ask::Encrypt(encrypt))
    }

    #[track_caller]
    fn encrypts(&mut self) {
        let done = self.encrypt();
        assert!(matches!(done, Answer::Data(_)), "{}", describe(&done));
    }

    /// Commits the counts that are due.
    fn report(&mut self) {
        let now = self.hsm.now.after_ms(limits::TALLIES_MS);
        let proposal = self.hsm.reader.report_usage(now, ReportScope::Due).unwrap();
        self.hsm.commit_proposal(proposal);
    }

    /// Adds to the replicated count.
    fn add_committed(&mut self, count: u64) {
        let key = ObjectNumber(self.key.number);
        self.hsm.applier.state.objects.gcm_usage.add(key, count);
        self.hsm.applier.publish();
    }
}

#[test]
fn fips_mode_limits_gcm_invocations_per_key() {
    for fips_mode in [true, false] {
        let mut fixture = Fixture::new(fips_mode);
        fixture.add_committed(limits::GCM_INVOCATIONS_MAX - 1);
        fixture.encrypts();
        fixture.add_committed(1);
        if fips_mode {
            expect_error(fixture.encrypt(), Error::InvocationLimit);
        } else {
            fixture.encrypts();
        }
    }
}

/// Local counts are lost on a restart and unknown to other HSMs, so they must be replicated.
#[test]
fn gcm_count_is_replicated_and_survives_a_restart() {
    let mut fixture = Fixture::new(true);
    fixture.add_uncommitted(limits::GCM_STEP - 1);
    fixture.encrypts();
    fixture.report();
    assert!(fixture.hsm.reader.has_reported_usage());
    fixture.encrypts();
    for snapshot in [true, false] {
        let mut again = fixture.hsm.restart(snapshot);
        let (key, rest) =
            (ObjectNumber(fixture.key.number), limits::GCM_INVOCATIONS_MAX - limits::GCM_STEP);
        again.applier.state.objects.gcm_usage.add(key, rest);
        let (state, unreported) =
            (&again.applier.state, &again.reader.shared().unreported_gcm_keys);
        let count = unreported.count(state, state.objects.get(key).unwrap());
        assert_eq!(count, Err(Error::InvocationLimit));
    }
}

#[test]
fn hsm_that_cannot_commit_its_count_stops_encrypting() {
    let mut fixture = Fixture::new(true);
    fixture.add_uncommitted(limits::GCM_NOT_ENTERED_MAX - 1);
    fixture.encrypts();
    // Another HSM could still serve the key, and this one does again once it has committed its count.
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
    fixture.report();
    fixture.encrypts();
}

#[test]
fn a_session_key_that_was_wiped_while_idle_still_works_and_keeps_its_count() {
    let mut fixture = Fixture::with_key(true, false);
    fixture.encrypts();
    let sealed = fixture.key.session.to_vec();
    let id = Object::new(ObjectNumber(0), true, sealed.clone()).unwrap().header().id;
    let cached = fixture.hsm.reader.open_keys().session(id, &sealed).unwrap();
    cached.gcm_count().add(limits::GCM_ALONE_MAX - 2);
    for _ in 0..2 {
        fixture.hsm.reader.wipe_idle_keys(fixture.hsm.now);
    }
    assert!(cached.opened().is_none());
    fixture.encrypts();
    expect_error(fixture.encrypt(), Error::InvocationLimit);
}
