//! `CKA_START_DATE` and `CKA_END_DATE`, in a new cluster and in one that enforces them.

use casemate_protocol::messages::{
    Answer, Ask, ChangeSettings, Empty, GenerateKey, MechanismUse, Operation,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use super::one_hsm::{Hsm, expect_error};

const OUTSIDE: [(AttributeType, &str); 2] =
    [(AttributeType::EndDate, "19991231"), (AttributeType::StartDate, "99990101")];

/// Returns the errors of an encryption and of a decryption with a key that has this date.
fn errors(hsm: &mut Hsm, (attribute, date): (AttributeType, &str)) -> [Option<Error>; 2] {
    let by = |it: Mechanism| Some(MechanismUse { mechanism: it.number(), parameter: None });
    let template = Template::default()
        .with(Attribute::number(AttributeType::ValueLen, 16))
        .with(Attribute::new(attribute, date));
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let request = GenerateKey { mechanism: by(Mechanism::AesKeyGen), template: Some(template) };
    let Answer::Made(made) = user.ask(hsm, Ask::GenerateKey(request)) else { panic!() };
    let (key, mechanism, data) = (made.object, by(Mechanism::AesEcb), vec![0; 16].into());
    let operation = Operation { key, mechanism, data, ..Operation::default() };
    [Ask::Encrypt, Ask::Decrypt].map(|ask| match user.ask(hsm, ask(operation.clone())) {
        Answer::Error(error) => Some(error.into()),
        _ => None,
    })
}

fn change(hsm: &mut Hsm, for_reference: bool) -> Answer {
    let change =
        ChangeSettings { dates_for_reference: Some(for_reference), ..ChangeSettings::default() };
    hsm.log_in("admin", Role::Admin).ask(hsm, Ask::ChangeSettings(change))
}

#[test]
fn dates_are_for_reference_until_an_admin_has_them_enforced() {
    let mut hsm = Hsm::active();
    assert!(hsm.restart(true).applier.state.dates_for_reference);
    for date in OUTSIDE {
        assert_eq!(errors(&mut hsm, date), [None, None]);
    }
    assert!(matches!(change(&mut hsm, false), Answer::Settings(it) if !it.dates_for_reference));
    for date in OUTSIDE {
        assert_eq!(errors(&mut hsm, date), [Some(Error::KeyExpired), None]);
    }
    for date in ["99990101", "00000000", ""] {
        assert_eq!(errors(&mut hsm, (AttributeType::EndDate, date)), [None, None], "{date}");
    }
}

#[test]
fn an_existing_cluster_keeps_enforcing_dates() {
    let mut hsm = Hsm::active();
    (hsm.applier.state.level, hsm.applier.state.dates_for_reference) = (6, false);
    hsm.applier.publish();
    expect_error(change(&mut hsm, true), Error::FeatureLevel);
    hsm.log_in("admin", Role::Admin).ask(&mut hsm, Ask::RaiseFeatureLevel(Empty {}));
    assert_eq!(errors(&mut hsm, OUTSIDE[0]), [Some(Error::KeyExpired), None]);
    assert!(matches!(change(&mut hsm, true), Answer::Settings(_)));
    assert_eq!(errors(&mut hsm, OUTSIDE[0]), [None, None]);
}
