//! Trusted keys (`CKA_TRUSTED`, `CKA_WRAP_WITH_TRUSTED`): which keys can be trusted, and that they never reveal what
//! they wrapped.

use casemate_protocol::messages::{
    Answer, Ask, Gcm, MechanismUse, ObjectAndTemplate, ObjectReference, Parameter, UnwrapKey,
    WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};

use crate::keys::{User, flags, plain};
use crate::one_hsm::{describe, expect_done, expect_error};

/// The attribute values that a trusted key must not have.
const BARRED: [(AttributeType, bool); 5] = [
    (AttributeType::Decrypt, true),
    (AttributeType::Encrypt, true),
    (AttributeType::Derive, true),
    (AttributeType::Extractable, true),
    (AttributeType::Sensitive, false),
];

/// Generates a wrapping key with one of the [`BARRED`] values, or none.
fn wrapping(user: &mut User, barred: Option<AttributeType>) -> ObjectReference {
    let allowed = [AttributeType::Token, AttributeType::Wrap, AttributeType::Unwrap];
    let allowed = allowed.map(|flag| (flag, true)).into_iter();
    let rest = BARRED.map(|(flag, value)| (flag, value == (barred == Some(flag)))).into_iter();
    user.aes(flags(&allowed.chain(rest).collect::<Vec<_>>()))
}

fn changed(object: &ObjectReference, flag: AttributeType) -> ObjectAndTemplate {
    ObjectAndTemplate { object: Some(object.clone()), template: Some(flags(&[(flag, true)])) }
}

fn set_trust(user: &mut User, key: &ObjectReference, trusted: bool) -> Answer {
    let mut admin = user.hsm.log_in("admin", Role::Admin);
    let template = Some(flags(&[(AttributeType::Trusted, trusted)]));
    let change = ObjectAndTemplate { object: Some(key.clone()), template };
    admin.ask(&mut user.hsm, Ask::SetAttributes(change))
}

fn trust(user: &mut User, key: &ObjectReference) -> Answer {
    set_trust(user, key, true)
}

#[test]
fn key_that_could_reveal_what_it_wraps_cannot_be_trusted() {
    let mut user = User::new();
    for (flag, _) in BARRED {
        let key = wrapping(&mut user, Some(flag));
        expect_error(trust(&mut user, &key), Error::TemplateInconsistent(flag.number()));
    }
    let key = wrapping(&mut user, None);
    expect_done(trust(&mut user, &key));
    // It cannot gain them later either, or in a copy, which is also trusted.
    for flag in [AttributeType::Decrypt, AttributeType::Encrypt, AttributeType::Derive] {
        let inconsistent = Error::TemplateInconsistent(flag.number());
        expect_error(user.ask(Ask::SetAttributes(changed(&key, flag))), inconsistent);
        expect_error(user.ask(Ask::CopyObject(changed(&key, flag))), inconsistent);
    }
}

#[test]
fn key_unwrapped_by_a_trusted_key_is_sensitive_and_wrap_with_trusted() {
    let mut user = User::new();
    let key = wrapping(&mut user, None);
    expect_done(trust(&mut user, &key));
    let exportable =
        [AttributeType::Token, AttributeType::Extractable, AttributeType::WrapWithTrusted];
    let guarded = user.aes(flags(&exportable.map(|flag| (flag, true))));
    let wrap = |by: &ObjectReference| {
        Ask::WrapKey(WrapKey {
            wrapping_key: Some(by.clone()),
            mechanism: plain(Mechanism::AesKeyWrap),
            key: Some(guarded.clone()),
        })
    };
    let untrusted = wrapping(&mut user, None);
    expect_error(user.ask(wrap(&untrusted)), Error::KeyNotWrappable);
    let Answer::Data(wrapped) = user.ask(wrap(&key)) else { panic!() };
    // Withdrawing the trust lifts no restriction.
    expect_done(set_trust(&mut user, &key, false));
    expect_error(user.ask(wrap(&key)), Error::KeyNotWrappable);
    for flag in [AttributeType::Decrypt, AttributeType::Encrypt, AttributeType::Derive] {
        let inconsistent = Error::TemplateInconsistent(flag.number());
        expect_error(user.ask(Ask::SetAttributes(changed(&key, flag))), inconsistent);
        expect_error(user.ask(Ask::CopyObject(changed(&key, flag))), inconsistent);
    }
    assert_eq!(user.attribute(&key, AttributeType::WasTrusted), Ok(vec![1]));
    let mut unwrap = |template: Template| {
        let template = template
            .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number()))
            .with(Attribute::number(AttributeType::KeyType, KeyType::Aes.number()));
        user.ask(Ask::UnwrapKey(UnwrapKey {
            unwrapping_key: Some(key.clone()),
            mechanism: plain(Mechanism::AesKeyWrap),
            wrapped: wrapped.data.clone(),
            template: Some(template),
        }))
    };
    let forced = [AttributeType::Sensitive, AttributeType::WrapWithTrusted];
    for flag in forced {
        let inconsistent = Error::TemplateInconsistent(flag.number());
        expect_error(unwrap(flags(&[(flag, false)])), inconsistent);
    }
    let extractable = flags(&[(AttributeType::Extractable, true)]);
    let Answer::Made(back) = unwrap(extractable) else { panic!() };
    let back = back.object.unwrap();
    for flag in forced {
        assert_eq!(user.attribute(&back, flag), Ok(vec![1]), "{flag:?}");
    }
}

fn with(mechanism: Mechanism, parameter: Parameter) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter: Some(parameter) })
}

/// Other AES modes leak the wrapped key: two GCM wrappings with one IV differ exactly as their keys do, and CBC is a
/// padding oracle.
#[test]
fn a_trusted_key_wraps_and_unwraps_by_aes_key_wrap_alone() {
    let mut user = User::new();
    let key = wrapping(&mut user, None);
    let exportable =
        flags(&[AttributeType::Token, AttributeType::Extractable].map(|it| (it, true)));
    let free = user.aes(exportable);
    let gcm = Gcm { iv: vec![1; 12], tag_bits: 128, ..Gcm::default() };
    let others = [
        with(Mechanism::AesGcm, Parameter::Gcm(gcm)),
        with(Mechanism::AesCbc, Parameter::Iv(vec![0; 16])),
        with(Mechanism::AesCbcPad, Parameter::Iv(vec![0; 16])),
        plain(Mechanism::AesEcb),
        with(Mechanism::CloudHsmAesGcm, Parameter::Gcm(Gcm { tag_bits: 128, ..Gcm::default() })),
    ];
    let allowed = [
        Mechanism::AesKeyWrap,
        Mechanism::AesKeyWrapPad,
        Mechanism::AesKeyWrapKwp,
        Mechanism::CloudHsmAesKeyWrapNoPad,
        Mechanism::CloudHsmAesKeyWrapZeroPad,
    ];
    let wrap = |mechanism: &Option<MechanismUse>| {
        let (wrapping_key, key) = (Some(key.clone()), Some(free.clone()));
        Ask::WrapKey(WrapKey { wrapping_key, mechanism: mechanism.clone(), key })
    };
    let unwrap = |mechanism: &Option<MechanismUse>, wrapped: &[u8]| {
        Ask::UnwrapKey(UnwrapKey {
            unwrapping_key: Some(key.clone()),
            mechanism: mechanism.clone(),
            wrapped: wrapped.to_vec().into(),
            template: Some(
                Template::default()
                    .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number()))
                    .with(Attribute::number(AttributeType::KeyType, KeyType::Aes.number())),
            ),
        })
    };
    // Before an admin trusts the key, all modes work.
    let wrapped = others.clone().map(|mechanism| match user.ask(wrap(&mechanism)) {
        Answer::Data(data) => data.data,
        answer => panic!("{}", describe(&answer)),
    });
    for trusted in [true, false] {
        expect_done(set_trust(&mut user, &key, trusted));
        for (mechanism, wrapped) in others.iter().zip(&wrapped) {
            let invalid = Error::MechanismInvalid(mechanism.as_ref().unwrap().mechanism);
            expect_error(user.ask(wrap(mechanism)), invalid);
            expect_error(user.ask(unwrap(mechanism, wrapped)), invalid);
        }
        for mechanism in allowed.map(plain) {
            let Answer::Data(wrapped) = user.ask(wrap(&mechanism)) else { panic!() };
            let back = user.ask(unwrap(&mechanism, &wrapped.data));
            assert!(matches!(back, Answer::Made(_)), "{}", describe(&back));
        }
    }
}

#[test]
fn unpadded_output_of_a_trusted_key_cannot_be_unwrapped_as_padded() {
    let mut user = User::new();
    let key = wrapping(&mut user, None);
    expect_done(trust(&mut user, &key));
    let payload = user.aes(flags(&[(AttributeType::Extractable, true)]));
    let wrap = |mechanism| {
        let (wrapping_key, key) = (Some(key.clone()), Some(payload.clone()));
        Ask::WrapKey(WrapKey { wrapping_key, mechanism, key })
    };
    let kwp_header = Parameter::Iv(vec![0xa6, 0x59, 0x59, 0xa6, 0, 0, 0, 31]);
    let refused = Error::MechanismParameterInvalid(Mechanism::AesKeyWrap.number());
    expect_error(user.ask(wrap(with(Mechanism::AesKeyWrap, kwp_header))), refused);

    let pkcs5 = Mechanism::CloudHsmAesKeyWrapPkcs5Pad;
    let Answer::Data(wrapped) = user.ask(wrap(plain(pkcs5))) else { panic!() };
    let unwrap = UnwrapKey {
        unwrapping_key: Some(key),
        mechanism: plain(pkcs5),
        wrapped: wrapped.data,
        template: None,
    };
    expect_error(user.ask(Ask::UnwrapKey(unwrap)), Error::MechanismInvalid(pkcs5.number()));
}
