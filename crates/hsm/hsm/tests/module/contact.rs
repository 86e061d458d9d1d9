//! An HSM that has lost contact with the majority may still hold revoked keys and logins. Nothing may extend their
//! life.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use casemate_hsm::{Contact, Leaves, Outcome, Reader, limits};
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ChangeSettings, CreateUser, DeriveKey, Empty, GenerateKey,
    LoggedIn, Majority, MechanismUse, NamedUser, ObjectAndTemplate, ObjectReference, Operation,
    Parameter, WrapKey,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Retry, Role, Template};

use crate::keys::{flags, plain};
use crate::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

/// Controls the contact that an HSM sees: the milliseconds since it was lost, or 0 while it is held.
struct ContactSwitch(Arc<AtomicU64>);

impl ContactSwitch {
    fn of(reader: &Reader) -> Self {
        let lost = Arc::new(AtomicU64::new(0));
        let asked = Arc::clone(&lost);
        reader.ask_contact(move || match asked.load(Ordering::Relaxed) {
            0 => Contact::Held,
            ms => Contact::Lost { ms },
        });
        Self(lost)
    }

    fn lost_for(&self, ms: u64) {
        self.0.store(ms, Ordering::Relaxed);
    }
}

/// Two HSMs with one key, whose owner is logged in to both.
struct Fixture {
    first: Hsm,
    second: Hsm,
    at_first: Connection,
    at_second: Connection,
    key: ObjectReference,
}

impl Fixture {
    fn new() -> Self {
        let mut first = Hsm::active();
        let joiner = first.new_joiner(2);
        let mut at_first = first.log_in("app", Role::CryptoUser);
        let template = flags(&[
            (AttributeType::Token, true),
            (AttributeType::Extractable, true),
            (AttributeType::Derive, true),
            (AttributeType::Wrap, true),
        ]);
        let template = template.with(Attribute::number(AttributeType::ValueLen, 32));
        let ask = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
        let Answer::Made(made) = at_first.ask(&mut first, Ask::GenerateKey(ask)) else {
            panic!("no key")
        };
        let mut second = first.admit_and_start(&joiner);
        let at_second = second.log_in("app", Role::CryptoUser);
        // The login is a log entry too.
        let entry = second.log.last().cloned().unwrap();
        first.commit(entry);
        Self { first, second, at_first, at_second, key: made.object.unwrap() }
    }

    /// Brings the second member up to date.
    fn catch_up(&mut self) {
        let behind: Vec<_> = self.first.log.iter().skip(self.second.log.len()).cloned().collect();
        for entry in behind {
            self.second.commit(entry);
        }
    }

    /// Logs in again on the second HSM. Also returns the ticket.
    fn begin(&mut self) -> (Connection, LoggedIn) {
        let mut connection = self.second.connect();
        let logged_in = connection.log_in(&mut self.second, "app", Role::CryptoUser);
        let Answer::LoggedIn(begun) = logged_in else { panic!("{}", describe(&logged_in)) };
        (connection, begun)
    }

    fn encryption(&self) -> Ask {
        let operation = Operation {
            key: Some(self.key.clone()),
            mechanism: plain(Mechanism::AesEcb),
            data: vec![7; 16].into(),
            ..Operation::default()
        };
        Ask::Encrypt(operation)
    }

    fn encrypt(&mut self) -> Answer {
        let ask = self.encryption();
        self.at_second.ask(&mut self.second, ask)
    }

    /// The requests whose results would outlive the key.
    fn copies(&self) -> [Ask; 3] {
        let key = Some(self.key.clone());
        let session = Some(flags(&[(AttributeType::Token, false)]));
        let mechanism = MechanismUse {
            mechanism: Mechanism::ConcatenateBaseAndData.number(),
            parameter: Some(Parameter::Data(vec![1])),
        };
        [
            Ask::CopyObject(ObjectAndTemplate { object: key.clone(), template: session.clone() }),
            Ask::DeriveKey(DeriveKey {
                base_key: key.clone(),
                mechanism: Some(mechanism),
                template: session,
            }),
            Ask::WrapKey(WrapKey {
                wrapping_key: key.clone(),
                mechanism: plain(Mechanism::AesKeyWrapKwp),
                key,
            }),
        ]
    }
}

#[test]
fn key_destroyed_elsewhere_cannot_be_copied_without_contact() {
    let mut fixture = Fixture::new();
    let ended = fixture.at_first.ask(&mut fixture.first, Ask::DestroyObject(fixture.key.clone()));
    assert!(matches!(ended, Answer::Done(_)), "{}", describe(&ended));
    // The key stays usable until this HSM applies its destruction.
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
    fixture.second.reader.ask_contact(|| Contact::Lost { ms: 5_000 });
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
    for ask in fixture.copies() {
        let outcome = fixture.at_second.outcome(&fixture.second, ask);
        let Outcome::ConfirmThen(job) = outcome else { panic!("no ReadIndex was requested") };
        // The ReadIndex makes the HSM catch up.
        fixture.catch_up();
        let Outcome::Reply(answered) = job() else {
            panic!("the request continued without the key")
        };
        let Some(Answer::Error(error)) = answered.reply.answer else {
            panic!("the key was copied")
        };
        assert!(matches!(error.into(), Error::ObjectNotFound | Error::KeyHandleInvalid));
    }
}

#[test]
fn copy_in_contact_needs_no_read_index() {
    let mut fixture = Fixture::new();
    fixture.second.reader.ask_contact(|| Contact::Held);
    for ask in fixture.copies() {
        assert!(!matches!(
            fixture.at_second.outcome(&fixture.second, ask),
            Outcome::ConfirmThen(_)
        ));
    }
}

/// Returns when a request's reply may be sent.
fn release_of(connection: &mut Connection, hsm: &mut Hsm, ask: Ask) -> Leaves {
    let answered = match connection.begin(hsm, ask) {
        Begun::Answered(answered) => answered,
        Begun::Proposed(proposal) => hsm.commit_proposal(proposal),
    };
    answered.leaves
}

#[test]
fn revocation_is_answered_after_it_has_propagated() {
    let mut fixture = Fixture::new();
    let mut admin = fixture.first.log_in("admin", Role::Admin);
    fixture.first.create_user("leaver", Role::CryptoUser);
    let user = |user: &str| (user.to_owned(), Role::CryptoUser.number());
    let (name, role) = user("leaver");
    let password = PASSWORD.to_owned();
    let change = {
        let (user, password) = (name.clone(), password.clone());
        ChangePassword { user, role, password, ..ChangePassword::default() }
    };
    let (other, _) = user("comer");
    let create = CreateUser { user: other, role, password };
    let label = Template::default().with(Attribute::new(AttributeType::Label, b"new".to_vec()));
    let key = fixture.key.clone();
    let set = ObjectAndTemplate { object: Some(key.clone()), template: Some(label) };
    let hsm = &mut fixture.first;
    for (ask, expected) in [
        (Ask::CreateUser(create), Leaves::AtOnce),
        (Ask::ChangePassword(change), Leaves::Settled),
        (Ask::DeleteUser(NamedUser { user: name.clone(), role }), Leaves::Settled),
        // A failed deletion revokes nothing.
        (Ask::DeleteUser(NamedUser { user: name, role }), Leaves::AtOnce),
        (Ask::Settle(Empty {}), Leaves::Settled),
        (Ask::Ping(Empty {}), Leaves::AtOnce),
    ] {
        assert_eq!(release_of(&mut admin, hsm, ask), expected);
    }
    let user = &mut fixture.at_first;
    assert_eq!(release_of(user, hsm, Ask::SetAttributes(set)), Leaves::Settled);
    assert_eq!(release_of(user, hsm, Ask::DestroyObject(key.clone())), Leaves::Settled);
    expect_error(user.ask(hsm, Ask::DestroyObject(key)), Error::ObjectNotFound);
    assert_eq!(release_of(user, hsm, Ask::LogOut(Empty {})), Leaves::Settled);
}

#[test]
fn retried_revocation_waits_for_propagation_again() {
    let mut fixture = Fixture::new();
    let ask = Ask::DestroyObject(fixture.key.clone());
    let answer = fixture.at_first.ask_as(&mut fixture.first, 500, ask.clone());
    assert!(matches!(answer, Answer::Done(_)));
    let Begun::Answered(again) = fixture.at_first.begin_again(&fixture.first, 500, ask) else {
        panic!("the retry was proposed again")
    };
    assert_eq!(again.leaves, Leaves::Settled);
}

/// Changes settings on the first HSM, and applies that on the second.
fn change(fixture: &mut Fixture, change: ChangeSettings) {
    let mut admin = fixture.first.log_in("admin", Role::Admin);
    let answer = admin.ask(&mut fixture.first, Ask::ChangeSettings(change));
    assert!(matches!(answer, Answer::Settings(_)), "{}", describe(&answer));
    fixture.catch_up();
}

fn strict() -> ChangeSettings {
    ChangeSettings { majority: Some(Majority::Strict as u32), ..ChangeSettings::default() }
}

#[test]
fn a_strict_cluster_uses_keys_only_in_contact_with_the_majority() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    change(&mut fixture, strict());
    let ask = fixture.encryption();
    let Begun::Answered(answered) = fixture.at_second.begin(&fixture.second, ask) else {
        panic!("a read must not be proposed")
    };
    // Contact is checked again when the reply is sent.
    assert_eq!(answered.leaves, Leaves::InContact);
    contact.lost_for(1);
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
    assert_eq!(Error::MajorityNeeded.retry(), Retry::Elsewhere);
    contact.lost_for(0);
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
}

#[test]
fn single_key_can_be_made_permanently_strict() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    contact.lost_for(60_000);
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
    let needs = |value| {
        let template = Some(flags(&[(AttributeType::NeedsMajority, value)]));
        Ask::SetAttributes(ObjectAndTemplate { object: Some(fixture.key.clone()), template })
    };
    let (needs, does_not) = (needs(true), needs(false));
    expect_done(fixture.at_first.ask(&mut fixture.first, needs));
    let back = fixture.at_first.ask(&mut fixture.first, does_not);
    expect_error(back, Error::AttributeReadOnly(AttributeType::NeedsMajority.number()));
    fixture.catch_up();
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
    contact.lost_for(0);
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
}

#[test]
fn only_an_admin_can_exempt_a_key_from_a_strict_cluster() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    change(&mut fixture, strict());
    contact.lost_for(60_000);
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
    let set = |flag, value| {
        let template = Some(flags(&[(flag, value)]));
        Ask::SetAttributes(ObjectAndTemplate { object: Some(fixture.key.clone()), template })
    };
    let without = set(AttributeType::WithoutMajority, true);
    let needs = set(AttributeType::NeedsMajority, true);
    let refused = fixture.at_first.ask(&mut fixture.first, without.clone());
    expect_error(refused, Error::AttributeReadOnly(AttributeType::WithoutMajority.number()));
    let mut admin = fixture.first.log_in("admin", Role::Admin);
    expect_done(admin.ask(&mut fixture.first, without));
    fixture.catch_up();
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
    let object = Some(fixture.key.clone());
    let template = Some(flags(&[(AttributeType::Token, true)]));
    let copy = Ask::CopyObject(ObjectAndTemplate { object, template });
    let Answer::Made(copy) = fixture.at_first.ask(&mut fixture.first, copy) else {
        panic!("no copy")
    };
    fixture.catch_up();
    let excepted = std::mem::replace(&mut fixture.key, copy.object.unwrap());
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
    fixture.key = excepted;
    // The owner's own strictness overrides the exemption.
    expect_done(fixture.at_first.ask(&mut fixture.first, needs));
    fixture.catch_up();
    expect_error(fixture.encrypt(), Error::MajorityNeeded);
}

#[test]
fn isolated_hsm_serves_existing_logins_until_the_isolation_limit() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    let limit = ChangeSettings { isolation_limit_seconds: Some(60), ..ChangeSettings::default() };
    change(&mut fixture, limit);
    contact.lost_for(60_000);
    assert!(matches!(fixture.encrypt(), Answer::Data(_)));
    contact.lost_for(60_001);
    expect_error(fixture.encrypt(), Error::IsolatedTooLong);
    let beyond = limits::ISOLATION_SECONDS_MAX + 1;
    let beyond = ChangeSettings { isolation_limit_seconds: Some(beyond), ..Default::default() };
    let mut admin = fixture.first.log_in("admin", Role::Admin);
    let refused = admin.ask(&mut fixture.first, Ask::ChangeSettings(beyond));
    expect_error(refused, Error::SettingInvalid);
}

#[test]
fn isolated_hsm_accepts_tickets_unless_the_cluster_is_strict() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    let Answer::LoggedIn(ticket) = fixture.first.log_in_for_ticket("app") else {
        panic!("no ticket")
    };
    let answer = |fixture: &Fixture| {
        let mut connection = fixture.second.connect();
        let ask = connection.ticket(&ticket.ticket, &ticket.secret);
        match connection.outcome(&fixture.second, ask) {
            Outcome::Reply(answered) => answered.reply.answer,
            _ => None,
        }
    };
    let accepts = |fixture: &Fixture| matches!(answer(fixture), Some(Answer::LoggedIn(_)));
    let is_refused = |fixture: &Fixture| matches!(answer(fixture), Some(Answer::Error(_)));
    // In contact, or within an election's duration of losing it, a ticket needs a ReadIndex.
    assert!(!accepts(&fixture));
    contact.lost_for(limits::ISOLATED_MS - 1);
    assert!(!accepts(&fixture));
    contact.lost_for(limits::ISOLATED_MS);
    // The login began after contact was lost, so this HSM cannot know whether it was revoked.
    assert!(is_refused(&fixture));
    fixture.second.now = fixture.second.now.after_ms(limits::ISOLATED_MS);
    assert!(accepts(&fixture));
    change(&mut fixture, strict());
    assert!(!accepts(&fixture));
}

/// An isolated HSM sees no logouts, and the others forget one after an hour. So it expires no login, but extends no
/// ticket either.
#[test]
fn isolated_hsm_neither_expires_nor_extends_logins() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    let (mut connection, begun) = fixture.begin();
    // A destroyed session key leaves a floor, so that renewing the ticket would normally need a write.
    let key = flags(&[(AttributeType::Token, false), (AttributeType::Sensitive, true)]);
    let key = key.with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(key) };
    let made = connection.ask(&mut fixture.second, Ask::GenerateKey(ask));
    let Answer::Made(made) = made else { panic!("{}", describe(&made)) };
    expect_done(connection.ask(&mut fixture.second, Ask::DestroyObject(made.object.unwrap())));

    let hours = 5 * limits::TICKET_MS;
    fixture.second.now = fixture.second.now.after_ms(hours);
    contact.lost_for(hours - 1_000);
    let encryption = fixture.encryption();
    let used = connection.ask(&mut fixture.second, encryption);
    assert!(matches!(used, Answer::Data(_)), "{}", describe(&used));
    // Destroying a session key does not wait for a majority.
    let template = flags(&[(AttributeType::Token, false), (AttributeType::Sensitive, true)]);
    let template = template.with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
    let made = connection.ask(&mut fixture.second, Ask::GenerateKey(ask));
    let Answer::Made(made) = made else { panic!("{}", describe(&made)) };
    let destroy = Ask::DestroyObject(made.object.unwrap());
    let Begun::Answered(destroyed) = connection.begin(&fixture.second, destroy) else {
        panic!("the destruction was proposed")
    };
    expect_done(destroyed.reply.answer.unwrap());
    let mut other = fixture.second.connect();
    let resumed = other.use_ticket(&mut fixture.second, &begun.ticket, &begun.secret);
    let Answer::LoggedIn(renewed) = resumed else { panic!("{}", describe(&resumed)) };
    assert!(renewed.seconds >= 60);

    contact.lost_for(0);
    let encryption = fixture.encryption();
    expect_error(connection.ask(&mut fixture.second, encryption), Error::TicketInvalid);
    let mut late = fixture.second.connect();
    let refused = late.use_ticket(&mut fixture.second, &renewed.ticket, &renewed.secret);
    expect_error(refused, Error::TicketInvalid);
}

/// The frozen expiry clock does not apply to the grace period after a password change.
#[test]
fn old_ticket_expires_a_minute_after_a_password_change_even_when_isolated() {
    let mut fixture = Fixture::new();
    let contact = ContactSwitch::of(&fixture.second.reader);
    let (mut connection, old) = fixture.begin();
    let change = ChangePassword {
        user: "app".to_owned(),
        role: Role::CryptoUser.number(),
        password: "another one".to_owned(),
        present: PASSWORD.to_owned(),
    };
    let changed = connection.ask(&mut fixture.second, Ask::ChangePassword(change));
    let Answer::User(user) = changed else { panic!("{}", describe(&changed)) };
    let new = user.log_in.unwrap();
    fixture.second.now = fixture.second.now.after_ms(2 * limits::KEPT_LOG_IN_MS);
    contact.lost_for(2 * limits::KEPT_LOG_IN_MS - 1_000);
    let mut take = |ticket: &LoggedIn| {
        let mut other = fixture.second.connect();
        other.use_ticket(&mut fixture.second, &ticket.ticket, &ticket.secret)
    };
    expect_error(take(&old), Error::TicketInvalid);
    let resumed = take(&new);
    assert!(matches!(resumed, Answer::LoggedIn(_)), "{}", describe(&resumed));
}

#[test]
fn majority_settings_are_in_the_state_hash_and_snapshots() {
    let mut fixture = Fixture::new();
    let before = fixture.first.state_hash();
    change(&mut fixture, strict());
    let hash = fixture.first.state_hash();
    assert_ne!(hash, before);
    assert_eq!(fixture.first.restart(true).state_hash(), hash);
    let back = ChangeSettings { majority: Some(Majority::Available as u32), ..Default::default() };
    change(&mut fixture, back);
    assert_eq!(fixture.first.restart(true).state_hash(), fixture.first.state_hash());
}
