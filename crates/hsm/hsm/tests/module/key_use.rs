//! The optional audit log of key use: similar uses are aggregated, and each is counted once with its result.

use casemate_hsm::{Proposal, ReportScope, Time, limits};
use casemate_protocol::messages::{
    Answer, Ask, AuditEntry, AuditOperation, ChangeSettings, MechanismUse, ObjectAndTemplate,
    ObjectReference, UnwrapKey, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};

use crate::keys::{User, flags, plain};
use crate::one_hsm::{Hsm, describe, expect_error};

const AFTER_A_SECOND: u64 = limits::TALLIES_MS;

fn set(hsm: &mut Hsm, on: bool) {
    let change = ChangeSettings { audit_key_use: Some(on), ..ChangeSettings::default() };
    let answer = hsm.log_in("admin", Role::Admin).ask(hsm, Ask::ChangeSettings(change));
    assert!(matches!(answer, Answer::Settings(it) if it.audit_key_use == on));
}

/// A crypto user on a cluster that audits key use.
fn audited_user() -> User {
    let mut user = User::new();
    set(&mut user.hsm, true);
    user
}

/// Advances the clock, and returns the report that is then due.
fn due(hsm: &mut Hsm, ms: u64) -> Option<Proposal> {
    hsm.now = hsm.now.after_ms(ms);
    hsm.reader.report_usage(hsm.now, ReportScope::Due)
}

fn report(hsm: &mut Hsm, ms: u64) {
    let proposal = due(hsm, ms).unwrap();
    hsm.commit_proposal(proposal);
}

fn log(hsm: &mut Hsm) -> Vec<AuditEntry> {
    match hsm.log_in("admin", Role::Admin).ask(hsm, Ask::ReadKeyUse(0)) {
        Answer::AuditLog(page) => page.entries,
        answer => panic!("{}", describe(&answer)),
    }
}

/// Operation, target, mechanism, uses and error of each entry, in order.
fn uses(hsm: &mut Hsm) -> Vec<(u32, String, u64, u64, u32)> {
    let entries = log(hsm).into_iter();
    let mut uses: Vec<_> =
        entries.map(|it| (it.operation, it.target, it.mechanism, it.uses, it.error)).collect();
    uses.sort();
    uses
}

fn aes(user: &mut User, label: &str) -> ObjectReference {
    let may = [AttributeType::Token, AttributeType::Extractable, AttributeType::Wrap];
    let may = [&may[..], &[AttributeType::Unwrap, AttributeType::Encrypt]].concat();
    let template = flags(&may.into_iter().map(|flag| (flag, true)).collect::<Vec<_>>());
    user.aes(template.with(Attribute::new(AttributeType::Label, label)))
}

fn kwp() -> Option<MechanismUse> {
    plain(Mechanism::AesKeyWrapKwp)
}

fn named(key: &ObjectReference, label: &str) -> String {
    format!("0x{:016x} {label}", key.number)
}

#[test]
fn each_use_is_logged_with_user_operation_and_count() {
    let mut user = audited_user();
    let (by, key) = (aes(&mut user, "by"), aes(&mut user, "payroll"));
    let wrap = || {
        let (wrapping_key, key) = (Some(by.clone()), Some(key.clone()));
        Ask::WrapKey(WrapKey { wrapping_key, mechanism: kwp(), key })
    };
    let Answer::Data(wrapped) = user.ask(wrap()) else { panic!() };
    assert!(matches!(user.ask(wrap()), Answer::Data(_)));
    let unwrap = Ask::UnwrapKey(UnwrapKey {
        unwrapping_key: Some(by.clone()),
        mechanism: kwp(),
        wrapped: wrapped.data,
        template: Some(
            flags(&[(AttributeType::Token, true)])
                .with(Attribute::number(AttributeType::KeyType, KeyType::Aes.number()))
                .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number())),
        ),
    });
    // An unwrap is a write, and also a key use.
    assert!(matches!(user.ask(unwrap), Answer::Made(_)));
    let none = ObjectReference { number: 4_711, ..ObjectReference::default() };
    for key in [&key, &none, &ObjectReference { number: 4_712, ..none.clone() }] {
        let refused = user.operate(Ask::Sign, key, plain(Mechanism::Ecdsa), b"message");
        assert!(matches!(refused, Answer::Error(_)));
    }
    report(&mut user.hsm, AFTER_A_SECOND);
    let number = |error: Error| error.to_wire().0;
    let ecdsa = Mechanism::Ecdsa.number();
    let kwp = Mechanism::AesKeyWrapKwp.number();
    let mut wanted = [
        (AuditOperation::WrapKey, named(&by, "by"), kwp, 2, 0),
        (AuditOperation::ExportKey, named(&key, "payroll"), kwp, 2, 0),
        (AuditOperation::UnwrapKey, named(&by, "by"), kwp, 1, 0),
        (
            AuditOperation::Sign,
            named(&key, "payroll"),
            ecdsa,
            1,
            number(Error::KeyTypeInconsistent(ecdsa)),
        ),
        (
            AuditOperation::Sign,
            "no key that the user may see".to_owned(),
            ecdsa,
            2,
            number(Error::KeyHandleInvalid),
        ),
    ]
    .map(|(operation, target, mechanism, uses, error)| {
        (operation.number(), target, mechanism, uses, error)
    });
    wanted.sort();
    assert_eq!(uses(&mut user.hsm), wanted);
    let first = log(&mut user.hsm).remove(0);
    assert_eq!((first.user.as_str(), first.role), ("app", Role::CryptoUser.number()));
    assert_eq!((first.source.as_str(), first.hsm.len()), ("127.0.0.1", 10));
}

#[test]
fn reading_or_copying_a_key_is_logged() {
    let mut user = audited_user();
    let template = flags(&[
        (AttributeType::Token, true),
        (AttributeType::Sensitive, false),
        (AttributeType::Extractable, true),
    ]);
    let key = user.aes(template);
    assert!(user.attribute(&key, AttributeType::Value).is_ok());
    assert!(user.attribute(&key, AttributeType::Label).is_ok());
    let copy = ObjectAndTemplate { object: Some(key), template: Some(Template::default()) };
    assert!(matches!(user.ask(Ask::CopyObject(copy)), Answer::Made(_)));
    report(&mut user.hsm, AFTER_A_SECOND);
    let entries = log(&mut user.hsm);
    let operations: Vec<u32> = entries.iter().map(|entry| entry.operation).collect();
    let wanted = [AuditOperation::ReadKey, AuditOperation::CopyKey].map(AuditOperation::number);
    assert_eq!(operations, wanted);
}

fn encrypt(user: &mut User, key: &ObjectReference) {
    let done = user.operate(Ask::Encrypt, key, plain(Mechanism::AesEcb), &[7; 16]);
    assert!(matches!(done, Answer::Data(_)), "{}", describe(&done));
}

fn counts(hsm: &mut Hsm) -> Vec<u64> {
    log(hsm).iter().map(|entry| entry.uses).collect()
}

#[test]
fn continuing_use_is_logged_every_ten_seconds_and_at_shutdown() {
    let mut user = audited_user();
    let key = aes(&mut user, "busy");
    encrypt(&mut user, &key);
    report(&mut user.hsm, AFTER_A_SECOND);
    for _ in 0..9 {
        encrypt(&mut user, &key);
        assert!(due(&mut user.hsm, AFTER_A_SECOND).is_none(), "the same use was just reported");
    }
    encrypt(&mut user, &key);
    report(&mut user.hsm, AFTER_A_SECOND);
    encrypt(&mut user, &key);
    assert!(!user.hsm.reader.has_reported_usage());
    let last = user.hsm.reader.report_usage(user.hsm.now, ReportScope::All).unwrap();
    user.hsm.commit_proposal(last);
    assert!(user.hsm.reader.has_reported_usage());
    assert_eq!(counts(&mut user.hsm), [1, 10, 1]);
}

#[test]
fn lost_reply_counts_nothing_twice_and_rejection_loses_nothing() {
    let mut user = audited_user();
    let key = aes(&mut user, "");
    encrypt(&mut user, &key);
    let first = due(&mut user.hsm, AFTER_A_SECOND).unwrap();
    encrypt(&mut user, &key);
    assert!(due(&mut user.hsm, AFTER_A_SECOND).is_none(), "a report is in flight");
    // The report commits, but its proposer does not learn that.
    user.hsm.commit(first.entry.clone());
    drop((first.finish)(Err(Error::NoMajority(0))));
    let again = due(&mut user.hsm, AFTER_A_SECOND).unwrap();
    assert!(again.entry == first.entry, "the same command is proposed again");
    user.hsm.commit_proposal(again);
    assert_eq!(counts(&mut user.hsm), [1]);
    // This report waits for a majority until it is too old to deduplicate.
    let late = due(&mut user.hsm, limits::KEY_USE_AGAIN_MS).unwrap();
    user.hsm.now = user.hsm.now.after_ms(limits::RETRY_WINDOW_MS + 1);
    user.hsm.create_user("later", Role::CryptoUser);
    user.hsm.commit_proposal(late);
    assert_eq!(counts(&mut user.hsm), [1]);
    report(&mut user.hsm, limits::KEY_USE_AGAIN_MS);
    assert_eq!(counts(&mut user.hsm), [1, 1]);
}

/// A user tries to displace others' entries by using very many keys.
#[test]
fn uses_beyond_the_per_user_limit_are_aggregated() {
    let mut user = audited_user();
    let quiet = aes(&mut user, "quiet");
    let keys = limits::KEY_USE_KINDS_OF_USER_MAX + 100;
    let keys: Vec<_> = (0..keys).map(|_| aes(&mut user, "busy")).collect();
    keys.iter().for_each(|key| encrypt(&mut user, key));
    let unknown = Some(MechanismUse { mechanism: 1 << 40, parameter: None });
    assert!(matches!(user.operate(Ask::Sign, &quiet, unknown, b""), Answer::Error(_)));
    let now = user.hsm.now.after_ms(AFTER_A_SECOND);
    while let Some(proposal) = user.hsm.reader.report_usage(now, ReportScope::Due) {
        user.hsm.commit_proposal(proposal);
    }
    let entries = log(&mut user.hsm);
    let all: u64 = entries.iter().map(|entry| entry.uses).sum();
    assert_eq!(all, u64::try_from(keys.len()).unwrap() + 1, "each use is counted");
    let together = entries.iter().filter(|entry| entry.target == "other keys");
    assert_eq!(together.map(|entry| entry.uses).collect::<Vec<_>>(), [100]);
    assert_eq!(entries.len(), limits::KEY_USE_KINDS_OF_USER_MAX + 2);
}

#[test]
fn log_survives_a_snapshot_and_a_clock_that_is_set_back() {
    let mut user = audited_user();
    let key = aes(&mut user, "");
    encrypt(&mut user, &key);
    report(&mut user.hsm, AFTER_A_SECOND);
    let mut again = user.hsm.restart(true);
    assert_eq!(again.state_hash(), user.hsm.state_hash());
    assert_eq!(counts(&mut again), [1]);
    encrypt(&mut user, &key);
    let an_hour_ago = Time(user.hsm.now.0 - 3_600_000);
    assert!(user.hsm.reader.report_usage(an_hour_ago, ReportScope::Due).is_some());
}

#[test]
fn key_use_is_logged_only_if_enabled_and_read_only_by_admins() {
    let mut user = User::new();
    let key = aes(&mut user, "");
    encrypt(&mut user, &key);
    assert!(due(&mut user.hsm, AFTER_A_SECOND).is_none());
    expect_error(user.ask(Ask::ReadKeyUse(0)), Error::RoleRefused);
    set(&mut user.hsm, true);
    encrypt(&mut user, &key);
    set(&mut user.hsm, false);
    encrypt(&mut user, &key);
    // Uses counted before auditing was switched off are still logged.
    report(&mut user.hsm, AFTER_A_SECOND);
    assert_eq!(counts(&mut user.hsm), [1]);
}
