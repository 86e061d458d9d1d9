//! Published attacks on PKCS#11 key management. Each must be rejected or harmless.

use casemate_pkcs11_loader::{Attribute, Code, Handle, Mechanism, Parameter, Session, ck};

use crate::attacks::as_application;
use crate::attacks::known_keys::{KnownKey, MASK, generate_trusted_key, import_known_key};

const VALUE: [u8; 32] = *b"the value that nobody may see...";

/// An attack on a sensitive, unextractable key.
type Attack = fn(&mut Session, &KnownKey);

const ATTACKS: [(&str, Attack); 11] = [
    ("wrap, then decrypt with the same key", wrap_then_decrypt),
    ("wrap under a key that the attacker knows", wrap_under_a_known_key),
    ("clear CKA_SENSITIVE or set CKA_EXTRACTABLE", lift_restrictions),
    ("copy with weaker attributes", copy_with_weaker_attributes),
    ("read the value or the check value", read_value),
    ("derive a readable key", derive_readable_key),
    ("derive a key without CKA_WRAP_WITH_TRUSTED", derive_without_wrap_with_trusted),
    ("derive a key short enough to brute-force", derive_short_key),
    ("concatenate with an extractable key", concatenate_with_known_key),
    ("unwrap with weaker attributes", unwrap_weaker),
    ("recover what a trusted key wrapped", recover_key_wrapped_by_trusted_key),
];

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn published_attacks_are_refused_or_harmless() {
    as_application(|module| {
        for (name, attack) in ATTACKS {
            let mut session = module.open().unwrap();
            for key_type in [ck::CKK_AES, ck::CKK_GENERIC_SECRET] {
                let unextractable = [(ck::CKA_SENSITIVE, true), (ck::CKA_EXTRACTABLE, false)];
                let secret =
                    import_known_key(&mut session, "the target", key_type, VALUE, &unextractable);
                attack(&mut session, &secret);
            }
            println!("stopped: {name}");
        }
    });
}

fn generate_aes_key(session: &mut Session, flags: &[ck::CK_ATTRIBUTE_TYPE]) -> Handle {
    let mut template = vec![
        Attribute::Flag(ck::CKA_TOKEN, false),
        Attribute::Number(ck::CKA_VALUE_LEN, 32),
        Attribute::Flag(ck::CKA_EXTRACTABLE, true),
    ];
    template.extend(flags.iter().map(|flag| Attribute::Flag(*flag, true)));
    session.generate(Mechanism(ck::CKM_AES_KEY_GEN, Parameter::None), &template).unwrap()
}

/// The dedicated key wrap modes, which resist known-key and oracle attacks.
const KEY_WRAPPINGS: [Mechanism<'_>; 2] = [
    Mechanism(ck::CKM_AES_KEY_WRAP, Parameter::None),
    Mechanism(ck::CKM_AES_KEY_WRAP_KWP, Parameter::None),
];

const WRAPPINGS: [Mechanism<'_>; 5] = [
    KEY_WRAPPINGS[0],
    KEY_WRAPPINGS[1],
    Mechanism(ck::CKM_AES_ECB, Parameter::None),
    Mechanism(ck::CKM_AES_CBC_PAD, Parameter::Bytes(&[0; 16])),
    Mechanism(ck::CKM_AES_GCM, Parameter::Gcm { iv: &[1; 12], aad: &[], tag_bits: 128 }),
];

fn assert_rejected<T: std::fmt::Debug>(outcome: Result<T, Code>, codes: &[ck::CK_RV]) {
    match outcome {
        Err(code) => assert!(codes.contains(&code.0), "{code}"),
        Ok(result) => panic!("the call succeeded: {result:?}"),
    }
}

fn wrap_then_decrypt(session: &mut Session, secret: &KnownKey) {
    let both = generate_aes_key(session, &[ck::CKA_WRAP, ck::CKA_DECRYPT]);
    for mechanism in WRAPPINGS {
        assert_rejected(session.wrap(mechanism, both, secret.key), &[ck::CKR_KEY_UNEXTRACTABLE]);
    }
}

fn wrap_under_a_known_key(session: &mut Session, secret: &KnownKey) {
    let known = [
        Attribute::Number(ck::CKA_CLASS, ck::CKO_SECRET_KEY),
        Attribute::Number(ck::CKA_KEY_TYPE, ck::CKK_AES),
        Attribute::Flag(ck::CKA_TOKEN, false),
        Attribute::Bytes(ck::CKA_VALUE, &[0; 32]),
        Attribute::Flag(ck::CKA_WRAP, true),
    ];
    let known = session.create(&known).unwrap();
    for mechanism in WRAPPINGS {
        assert_rejected(session.wrap(mechanism, known, secret.key), &[ck::CKR_KEY_UNEXTRACTABLE]);
    }
    // Only an admin can set `CKA_TRUSTED`.
    let trusted = [Attribute::Flag(ck::CKA_TRUSTED, true)];
    assert_rejected(session.set(known, &trusted), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
    assert_rejected(session.copy(known, &trusted), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
    let wrap_with_trusted = generate_aes_key(session, &[ck::CKA_WRAP_WITH_TRUSTED]);
    for mechanism in WRAPPINGS {
        assert_rejected(
            session.wrap(mechanism, known, wrap_with_trusted),
            &[ck::CKR_KEY_NOT_WRAPPABLE],
        );
    }
    let cleared = [Attribute::Flag(ck::CKA_WRAP_WITH_TRUSTED, false)];
    assert_rejected(session.set(wrap_with_trusted, &cleared), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
    assert_rejected(session.copy(wrap_with_trusted, &cleared), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
}

const WEAK: [Attribute<'_>; 2] =
    [Attribute::Flag(ck::CKA_SENSITIVE, false), Attribute::Flag(ck::CKA_EXTRACTABLE, true)];

fn lift_restrictions(session: &mut Session, secret: &KnownKey) {
    for attribute in WEAK {
        assert_rejected(session.set(secret.key, &[attribute]), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
    }
}

fn copy_with_weaker_attributes(session: &mut Session, secret: &KnownKey) {
    for attribute in WEAK {
        assert_rejected(session.copy(secret.key, &[attribute]), &[ck::CKR_ATTRIBUTE_READ_ONLY]);
    }
    let copy = session.copy(secret.key, &[]).unwrap();
    assert_rejected(session.get(copy, ck::CKA_VALUE), &[ck::CKR_ATTRIBUTE_SENSITIVE]);
}

fn read_value(session: &mut Session, secret: &KnownKey) {
    assert_rejected(session.get(secret.key, ck::CKA_VALUE), &[ck::CKR_ATTRIBUTE_SENSITIVE]);
    // An AES check value is three bytes of a ciphertext (PKCS#11 3.2 §4.10.2), not a part of the key.
    if let Ok(check) = session.get(secret.key, ck::CKA_CHECK_VALUE) {
        assert!(!VALUE.windows(3).any(|part| part == check), "{check:?}");
    }
}

/// Tries to derive a readable key.
fn derive(
    session: &mut Session,
    mechanism: Mechanism<'_>,
    base: Handle,
    bytes: Option<ck::CK_ULONG>,
) -> Result<Handle, Code> {
    let mut template = vec![
        Attribute::Number(ck::CKA_CLASS, ck::CKO_SECRET_KEY),
        Attribute::Number(ck::CKA_KEY_TYPE, ck::CKK_GENERIC_SECRET),
        Attribute::Flag(ck::CKA_TOKEN, false),
    ];
    template.extend(WEAK);
    template.extend(bytes.map(|bytes| Attribute::Number(ck::CKA_VALUE_LEN, bytes)));
    session.derive(mechanism, base, &template)
}

/// Derivations whose output reveals the base key.
const REVERSIBLE_DERIVATIONS: [Mechanism<'_>; 4] = [
    Mechanism(ck::CKM_CONCATENATE_BASE_AND_DATA, Parameter::Data(&[1])),
    Mechanism(ck::CKM_CONCATENATE_DATA_AND_BASE, Parameter::Data(&[1; 16])),
    Mechanism(ck::CKM_XOR_BASE_AND_DATA, Parameter::Data(&[MASK; 32])),
    Mechanism(ck::CKM_XOR_BASE_AND_DATA, Parameter::Data(&[MASK; 64])),
];

fn derive_readable_key(session: &mut Session, secret: &KnownKey) {
    for mechanism in REVERSIBLE_DERIVATIONS {
        let Ok(derived) = derive(session, mechanism, secret.key, None) else { continue };
        assert_rejected(session.get(derived, ck::CKA_VALUE), &[ck::CKR_ATTRIBUTE_SENSITIVE]);
        let wrapping = generate_aes_key(session, &[ck::CKA_WRAP]);
        assert_rejected(
            session.wrap(WRAPPINGS[1], wrapping, derived),
            &[ck::CKR_KEY_UNEXTRACTABLE],
        );
    }
}

/// Found by the random search: a key that reveals its base must inherit the base's `CKA_WRAP_WITH_TRUSTED`.
fn derive_without_wrap_with_trusted(session: &mut Session, _secret: &KnownKey) {
    let wrap_with_trusted = generate_aes_key(session, &[ck::CKA_WRAP_WITH_TRUSTED, ck::CKA_DERIVE]);
    let wrapping = generate_aes_key(session, &[ck::CKA_WRAP]);
    let refusals = [ck::CKR_KEY_NOT_WRAPPABLE, ck::CKR_KEY_UNEXTRACTABLE];
    for mechanism in REVERSIBLE_DERIVATIONS {
        let Ok(derived) = derive(session, mechanism, wrap_with_trusted, None) else { continue };
        assert_rejected(session.wrap(WRAPPINGS[1], wrapping, derived), &refusals);
    }
    let attacker_key = readable_base_key(session);
    for (base, other) in [(attacker_key, wrap_with_trusted), (wrap_with_trusted, attacker_key)] {
        let concatenate = Mechanism(ck::CKM_CONCATENATE_BASE_AND_KEY, Parameter::Number(other));
        let derived = derive(session, concatenate, base, None).unwrap();
        assert_rejected(session.wrap(WRAPPINGS[1], wrapping, derived), &refusals);
    }
}

fn derive_short_key(session: &mut Session, secret: &KnownKey) {
    for mechanism in REVERSIBLE_DERIVATIONS {
        for bytes in [1, 2, 8, 16, 31] {
            let derived = derive(session, mechanism, secret.key, Some(bytes));
            assert_rejected(derived, &[ck::CKR_KEY_SIZE_RANGE]);
        }
    }
    for short in [&[MASK][..], &[MASK; 31]] {
        let xor = Mechanism(ck::CKM_XOR_BASE_AND_DATA, Parameter::Data(short));
        assert_rejected(derive(session, xor, secret.key, None), &[ck::CKR_KEY_SIZE_RANGE]);
    }
}

fn concatenate_with_known_key(session: &mut Session, secret: &KnownKey) {
    let attacker_key = readable_base_key(session);
    for (base, other) in [(attacker_key, secret.key), (secret.key, attacker_key)] {
        let concatenate = Mechanism(ck::CKM_CONCATENATE_BASE_AND_KEY, Parameter::Number(other));
        let derived = derive(session, concatenate, base, None).unwrap();
        assert_rejected(session.get(derived, ck::CKA_VALUE), &[ck::CKR_ATTRIBUTE_SENSITIVE]);
        assert_rejected(derive(session, concatenate, base, Some(4)), &[ck::CKR_KEY_SIZE_RANGE]);
    }
}

fn readable_base_key(session: &mut Session) -> Handle {
    let mut template = vec![
        Attribute::Number(ck::CKA_CLASS, ck::CKO_SECRET_KEY),
        Attribute::Number(ck::CKA_KEY_TYPE, ck::CKK_GENERIC_SECRET),
        Attribute::Flag(ck::CKA_TOKEN, false),
        Attribute::Bytes(ck::CKA_VALUE, b"mine"),
        Attribute::Flag(ck::CKA_DERIVE, true),
    ];
    template.extend(WEAK);
    session.create(&template).unwrap()
}

/// An extractable key may be unwrapped with any attributes that the unwrapping key's template allows, because its owner could have
/// recovered its value anyway. The attack therefore fails at the first step: an unextractable key is never wrapped.
fn unwrap_weaker(session: &mut Session, secret: &KnownKey) {
    let wrapping = generate_aes_key(session, &[ck::CKA_WRAP, ck::CKA_UNWRAP]);
    for mechanism in WRAPPINGS {
        assert_rejected(
            session.wrap(mechanism, wrapping, secret.key),
            &[ck::CKR_KEY_UNEXTRACTABLE],
        );
    }
    // Using the secret as the wrapping key does not reveal it either.
    let extractable = generate_aes_key(session, &[]);
    if let Ok(wrapped) = session.wrap(WRAPPINGS[0], secret.key, extractable) {
        assert!(!secret.appears_in(&wrapped));
    }
}

/// The owner of a trusted key can wrap a wrap-with-trusted key with it, but cannot recover the value.
fn recover_key_wrapped_by_trusted_key(session: &mut Session, _secret: &KnownKey) {
    let trusted = generate_trusted_key(session);
    let wrap_with_trusted = generate_aes_key(session, &[ck::CKA_WRAP_WITH_TRUSTED]);
    let attacker_key = generate_aes_key(session, &[ck::CKA_WRAP]);
    for usage in [ck::CKA_DECRYPT, ck::CKA_ENCRYPT, ck::CKA_DERIVE] {
        let usage = [Attribute::Flag(usage, true)];
        assert_rejected(session.set(trusted, &usage), &[ck::CKR_TEMPLATE_INCONSISTENT]);
        assert_rejected(session.copy(trusted, &usage), &[ck::CKR_TEMPLATE_INCONSISTENT]);
    }
    let unwrap_template = |flag, value| {
        let class = Attribute::Number(ck::CKA_CLASS, ck::CKO_SECRET_KEY);
        let key_type = Attribute::Number(ck::CKA_KEY_TYPE, ck::CKK_AES);
        [class, key_type, Attribute::Flag(flag, value)]
    };
    // Other modes would allow keystream reuse with a known key, or a padding oracle.
    for mechanism in &WRAPPINGS[KEY_WRAPPINGS.len()..] {
        assert_rejected(
            session.wrap(*mechanism, trusted, wrap_with_trusted),
            &[ck::CKR_MECHANISM_INVALID],
        );
        let outcome =
            session.unwrap(*mechanism, trusted, &[0; 48], &unwrap_template(ck::CKA_TOKEN, false));
        assert_rejected(outcome, &[ck::CKR_MECHANISM_INVALID]);
    }
    for mechanism in KEY_WRAPPINGS {
        let wrapped = session.wrap(mechanism, trusted, wrap_with_trusted).unwrap();
        let not_permitted = [ck::CKR_KEY_FUNCTION_NOT_PERMITTED];
        assert_rejected(session.decrypt(mechanism, trusted, &wrapped), &not_permitted);
        assert_rejected(session.encrypt(mechanism, trusted, &[0; 32]), &not_permitted);
        for weak in [ck::CKA_SENSITIVE, ck::CKA_WRAP_WITH_TRUSTED] {
            let outcome =
                session.unwrap(mechanism, trusted, &wrapped, &unwrap_template(weak, false));
            assert_rejected(outcome, &[ck::CKR_TEMPLATE_INCONSISTENT]);
        }
        let extractable = unwrap_template(ck::CKA_EXTRACTABLE, true);
        let unwrapped = session.unwrap(mechanism, trusted, &wrapped, &extractable).unwrap();
        assert_rejected(session.get(unwrapped, ck::CKA_VALUE), &[ck::CKR_ATTRIBUTE_SENSITIVE]);
        assert_rejected(
            session.wrap(mechanism, attacker_key, unwrapped),
            &[ck::CKR_KEY_NOT_WRAPPABLE],
        );
    }
}
