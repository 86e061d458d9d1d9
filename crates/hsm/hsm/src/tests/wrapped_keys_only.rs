//! The `wrapped_keys_only` setting. Below feature level 5 nobody changes it, or the replicas of release 0.5 would diverge.

use std::sync::Arc;

use casemate_protocol::messages::{
    Answer, Ask, ChangeSettings, Envelope, GetAttributes, MechanismUse, ObjectReference, Operation,
    Parameter, UnwrapKey, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Curve, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};

use super::one_hsm::{Connection, Hsm, describe, expect_error};
use crate::state::provider::Binding;

fn set(hsm: &mut Hsm, role: Role, on: bool) -> Answer {
    let change = ChangeSettings { wrapped_keys_only: Some(on), ..ChangeSettings::default() };
    let user = if role == Role::Admin { "admin" } else { "app" };
    hsm.log_in(user, role).ask(hsm, Ask::ChangeSettings(change))
}

fn readable(class: ObjectClass, key_type: KeyType) -> Template {
    Template::default()
        .with(Attribute::number(AttributeType::Class, class.number()))
        .with(Attribute::number(AttributeType::KeyType, key_type.number()))
        .with(Attribute::flag(AttributeType::Sensitive, false))
        .with(Attribute::flag(AttributeType::Extractable, true))
}

fn aes(uses: &[AttributeType]) -> Template {
    let key = readable(ObjectClass::SecretKey, KeyType::Aes);
    uses.iter().fold(key, |key, &flag| key.with(Attribute::flag(flag, true)))
}

fn import(template: Template) -> Ask {
    Ask::CreateObject(template.with(Attribute::new(AttributeType::Value, [7; 32])))
}

fn import_private() -> Ask {
    let curve = Attribute::new(AttributeType::EcParams, Curve::P256.ec_params());
    import(readable(ObjectClass::PrivateKey, KeyType::Ec).with(curve))
}

fn made(answer: Answer) -> ObjectReference {
    let Answer::Made(made) = answer else { panic!("{}", describe(&answer)) };
    made.object.unwrap()
}

fn value(hsm: &mut Hsm, user: &mut Connection, key: &ObjectReference) -> Result<Vec<u8>, Error> {
    let (object, attributes) = (Some(key.clone()), vec![AttributeType::Value.number()]);
    let request = Ask::GetAttributes(GetAttributes { object, attributes });
    let Answer::Attributes(mut found) = user.ask(hsm, request) else { panic!() };
    let found = found.attributes.remove(0);
    found.error.map_or(Ok(found.value), |error| Err(error.into()))
}

#[test]
fn keys_enter_and_leave_only_wrapped() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let by = made(user.ask(&mut hsm, import(aes(&[AttributeType::Wrap, AttributeType::Unwrap]))));
    let secret = made(user.ask(&mut hsm, import(aes(&[AttributeType::Encrypt]))));
    let private = made(user.ask(&mut hsm, import_private()));
    set(&mut hsm, Role::Admin, true);

    expect_error(user.ask(&mut hsm, import(aes(&[]))), Error::ActionProhibited);
    expect_error(user.ask(&mut hsm, import_private()), Error::ActionProhibited);
    let data = Attribute::number(AttributeType::Class, ObjectClass::Data.number());
    made(user.ask(&mut hsm, import(Template::default().with(data))));

    let data_key = |omit_plaintext| {
        let envelope = Envelope { data_key_bytes: 32, omit_plaintext, ..Envelope::default() };
        let parameter = Some(Parameter::Envelope(envelope));
        let mechanism =
            Some(MechanismUse { mechanism: Mechanism::AesEnvelope.number(), parameter });
        Ask::Encrypt(Operation { key: Some(secret.clone()), mechanism, ..Operation::default() })
    };
    expect_error(user.ask(&mut hsm, data_key(false)), Error::ActionProhibited);
    assert!(matches!(user.ask(&mut hsm, data_key(true)), Answer::Data(_)));

    let kwp =
        || Some(MechanismUse { mechanism: Mechanism::AesKeyWrapKwp.number(), parameter: None });
    let wrap =
        WrapKey { wrapping_key: Some(by.clone()), key: Some(secret.clone()), mechanism: kwp() };
    let Answer::Data(wrapped) = user.ask(&mut hsm, Ask::WrapKey(wrap)) else { panic!() };
    let unwrap = UnwrapKey {
        unwrapping_key: Some(by),
        mechanism: kwp(),
        wrapped: wrapped.data,
        template: Some(aes(&[])),
    };
    let keys = [made(user.ask(&mut hsm, Ask::UnwrapKey(unwrap))), secret, private];
    let sensitive = Error::AttributeSensitive(AttributeType::Value.number());
    for (on, expected) in [(true, Err(sensitive)), (false, Ok(vec![7; 32]))] {
        set(&mut hsm, Role::Admin, on);
        for key in &keys {
            assert_eq!(value(&mut hsm, &mut user, key), expected);
        }
    }
}

#[test]
fn an_admin_changes_the_setting_from_level_5() {
    let mut hsm = Hsm::active();
    assert!(!hsm.applier.state.wrapped_keys_only);
    expect_error(set(&mut hsm, Role::CryptoUser, true), Error::RoleRefused);
    for on in [true, false] {
        let Answer::Settings(settings) = set(&mut hsm, Role::Admin, on) else { panic!() };
        let restarted = hsm.restart(true).applier.state.wrapped_keys_only;
        assert_eq!([settings.wrapped_keys_only, restarted], [on; 2]);
    }
    hsm.applier.state.level = 4;
    hsm.applier.publish();
    expect_error(set(&mut hsm, Role::Admin, true), Error::FeatureLevel);
}

#[test]
fn a_service_cluster_refuses_the_setting() {
    for service in [false, true] {
        let mut hsm = Hsm::active();
        hsm.applier.state.provider = Some(Arc::new(Binding {
            authority: Vec::new(),
            escrow_key: Vec::new(),
            escrow_seeds: Vec::new(),
            service,
            closed: false,
            paused: false,
        }));
        hsm.applier.publish();
        let answer = set(&mut hsm, Role::Admin, true);
        assert_eq!(hsm.applier.state.wrapped_keys_only, !service);
        if service {
            expect_error(answer, Error::SettingInvalid);
        }
    }
}
