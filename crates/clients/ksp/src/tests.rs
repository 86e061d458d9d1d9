//! The logic that needs neither Windows nor a cluster; `tests/clients/windows` covers the rest.

use std::sync::Arc;

use casemate_crypto::{ec, rsa};
use casemate_sdk::{AttributeType, Attributes, Curve, KeyType, MechanismType, Refusal};

use crate::algorithm::{Algorithm, usage};
use crate::blob::{Format, Material, decode, dword, encode};
use crate::error::{Error, Nte, Result};
use crate::flags::{self, PER_BOOT_KEY, PERSIST, PERSIST_ONLY, PREFER_VBS, REQUIRE_VBS};
use crate::handles::Handles;
use crate::key::Key;
use crate::padding::Padding;
use crate::properties::{of_key, set_on_key};
use crate::provider::Provider;
use crate::store::Description;
use crate::{kdf, text};

fn code<T>(result: Result<T>) -> Option<Nte> {
    result.err().map(|error| error.code)
}

fn draft(algorithm: &str) -> Key {
    let offline = Provider::new(String::new(), || Err(Nte::DeviceNotReady.into()));
    let description = Description::new(None, Algorithm::parse(algorithm).unwrap()).unwrap();
    Key::create(Arc::new(offline), description, false).unwrap()
}

fn rsa_key() -> Material {
    let key = rsa::PrivateKey::generate(2_048, rsa::PUBLIC_EXPONENT).unwrap();
    decode(Format::Pkcs8, key.to_pkcs8().unwrap().expose()).unwrap()
}

fn ec_key(curve: ec::Curve) -> Material {
    let key = ec::PrivateKey::generate(curve).unwrap();
    decode(Format::Pkcs8, key.to_pkcs8().unwrap().expose()).unwrap()
}

#[test]
fn blobs_have_the_documented_layout_and_round_trip() {
    let (rsa, p256, p521) = (rsa_key(), ec_key(ec::Curve::P256), ec_key(ec::Curve::P521));
    for (key, format, magic, length) in [
        (&rsa, Format::RsaPublic, b"RSA1", 283),
        (&rsa, Format::RsaPrivate, b"RSA2", 539),
        (&rsa, Format::RsaFullPrivate, b"RSA3", 1_179),
        (&p256, Format::Public, b"ECK1", 72),
        (&p521, Format::EccPrivate, b"ECK6", 206),
    ] {
        let blob = encode(format, key).unwrap();
        assert_eq!((&blob[..4], blob.len()), (&magic[..], length));
        assert_eq!(encode(format, &decode(format, &blob).unwrap()).unwrap(), blob);
    }
    assert_eq!(&encode(Format::CapiPublic, &rsa).unwrap()[8..20], b"RSA1\0\x08\0\0\x01\0\x01\0");
    assert_eq!(code(encode(Format::EccPublic, &rsa)), Some(Nte::BadType));
    let public = encode(Format::Public, &rsa).unwrap();
    assert_eq!(code(decode(Format::RsaPrivate, &public)), Some(Nte::BadData));
}

#[test]
fn a_truncated_or_mutated_private_blob_never_yields_another_key() {
    let (rsa, ec) = (rsa_key(), ec_key(ec::Curve::P256));
    for (key, format) in
        [(&rsa, Format::RsaPrivate), (&rsa, Format::RsaFullPrivate), (&ec, Format::EccPrivate)]
    {
        let blob = encode(format, key).unwrap();
        for index in (0..32).chain((32..blob.len()).step_by(7)) {
            assert_eq!(code(decode(format, &blob[..index])), Some(Nte::BadData));
            for mask in [1, 0x80] {
                let mut mutated = blob.clone();
                mutated[index] ^= mask;
                if let Ok(decoded) = decode(format, &mutated) {
                    assert_eq!(encode(format, &decoded).unwrap(), blob, "{format:?} {index}");
                }
            }
        }
    }
}

#[test]
fn points_reach_the_hsm_as_octet_strings() {
    for (curve, start) in
        [(ec::Curve::P256, &[4, 65, 4][..]), (ec::Curve::P521, &[4, 0x81, 133, 4])]
    {
        let template = ec_key(curve).public.template(Attributes::new());
        assert!(template.bytes(AttributeType::EcPoint).unwrap().starts_with(start));
    }
}

#[test]
fn a_draft_accepts_only_settings_that_will_be_honored() {
    let mut key = draft("RSA");
    set_on_key(&mut key, "Length", &dword(3_072), PERSIST).unwrap();
    assert_eq!(of_key(&key, "Block Length", 0).unwrap(), dword(384));
    for (name, value) in [
        ("Length", &dword(1_024)[..]),
        ("Export Policy", &dword(4)),
        ("Key Usage", &dword(usage::AGREE)),
        ("UI Policy", &[1, 0, 0, 0, 1, 0, 0, 0]),
        ("Security Descr", &[1]),
        ("Algorithm Name", &[0, 0]),
    ] {
        assert_eq!(code(set_on_key(&mut key, name, value, 0)), Some(Nte::NotSupported), "{name}");
    }
    assert_eq!(code(key.set_material(ec_key(ec::Curve::P256))), Some(Nte::BadData));
    assert_eq!(code(key.finalize()), Some(Nte::DeviceNotReady));
    assert_eq!(code(key.export(Format::Public)), Some(Nte::BadKeyState));
}

#[test]
fn persist_only_bypasses_built_in_properties() {
    let mut key = draft("RSA");
    assert_eq!(code(of_key(&key, "Length", PERSIST_ONLY)), Some(Nte::NotFound));
    set_on_key(&mut key, "Length", &dword(4_096), PERSIST_ONLY).unwrap();
    assert_eq!(of_key(&key, "Length", PERSIST_ONLY).unwrap(), dword(4_096));
    assert_eq!(of_key(&key, "Length", 0).unwrap(), dword(2_048));
    key.description.name = Some("stored".to_owned());
    assert_eq!(code(set_on_key(&mut key, "Length", &[1], PERSIST_ONLY)), Some(Nte::NotSupported));
}

#[test]
fn flags_are_valid_only_in_their_documented_combinations() {
    const DACL: u32 = 4;
    for (flags, expected) in [
        (PREFER_VBS | PER_BOOT_KEY, None),
        (REQUIRE_VBS, Some(Nte::NotSupported)),
        (PER_BOOT_KEY, Some(Nte::BadFlags)),
    ] {
        assert_eq!(code(flags::check_new_key(flags, 0)), expected, "{flags:#x}");
    }
    for (name, flags, expected) in [
        ("Security Descr", DACL, None),
        ("Security Descr", 0, Some(Nte::BadFlags)),
        ("Security Descr", DACL | PERSIST_ONLY, Some(Nte::BadFlags)),
        ("Length", PERSIST_ONLY, None),
        ("Length", DACL, Some(Nte::BadFlags)),
    ] {
        assert_eq!(code(flags::check_property(name, flags, 0)), expected, "{name} {flags:#x}");
    }
}

#[test]
fn a_public_key_refuses_each_private_operation_with_its_documented_code() {
    let mut key = draft("RSA");
    key.set_material(Material { private: None, ..rsa_key() }).unwrap();
    key.finalize().unwrap();
    assert_eq!(code(key.sign(Padding::Pkcs1(None), &[1])), Some(Nte::BadAlgId));
    assert_eq!(code(key.decrypt(Padding::None, &[1])), Some(Nte::Perm));
    assert_eq!(code(key.export(Format::Private)), Some(Nte::BadType));
}

#[test]
fn refusals_map_to_codes() {
    for (refusal, expected) in [
        (Refusal::KeyFunctionNotPermitted(AttributeType::Sign.number()), Nte::BadAlgId),
        (Refusal::KeyFunctionNotPermitted(AttributeType::Decrypt.number()), Nte::Perm),
        (Refusal::QuorumRequired, Nte::Perm),
        (Refusal::QuorumKeyConfined, Nte::Perm),
        (Refusal::MfaRequired, Nte::IncorrectPassword),
        (Refusal::ClientCertificateRequired, Nte::ProviderDllFail),
    ] {
        let error = Error::from(casemate_sdk::Error::from(refusal));
        assert_eq!((error.code, error.cause), (expected, Some(refusal.to_string())));
    }
}

#[test]
fn a_generic_ec_key_needs_a_curve() {
    let mut key = draft("ECDSA");
    assert_eq!(code(key.finalize()), Some(Nte::InvalidParameter));
    set_on_key(&mut key, "ECCCurveName", &text::to_bytes("nistP384"), PERSIST).unwrap();
    assert_eq!(of_key(&key, "Algorithm Name", 0).unwrap(), text::to_bytes("ECDSA_P384"));
}

#[test]
fn keys_from_other_interfaces_are_classified_by_curve_and_usage() {
    let algorithm = |curve: Curve, usage| {
        let key = Attributes::new().label("k").key_type(KeyType::Ec).with_flag(usage, true);
        Description::of(&key.with_bytes(AttributeType::EcParams, curve.ec_params()))
            .map(|it| it.algorithm.name())
    };
    assert_eq!(algorithm(Curve::P256, AttributeType::Sign).unwrap(), "ECDSA_P256");
    assert_eq!(algorithm(Curve::P521, AttributeType::Derive).unwrap(), "ECDH_P521");
    assert_eq!(algorithm(Curve::Secp256k1, AttributeType::Sign), None);
}

#[test]
fn a_digest_must_have_the_length_of_its_hash() {
    let padding = || Padding::Pkcs1(Some("SHA384".to_owned()));
    assert_eq!(padding().for_signature(&[0; 48]).unwrap().kind(), MechanismType::Sha384RsaPkcs);
    assert_eq!(code(padding().for_signature(&[0; 32])), Some(Nte::InvalidParameter));
}

#[test]
fn kdfs_match_published_vectors() {
    // FIPS 180: SHA-1("abc").
    let hash = kdf::derive("HASH", b"b", &[(2, b"c"), (1, b"a")], false).unwrap();
    assert_eq!(hash[..4], [0xa9, 0x99, 0x3e, 0x36]);
    // RFC 4231, test case 2.
    let sha256 = text::to_bytes("SHA256");
    let mac =
        kdf::derive("HMAC", b"what do ya want for nothing?", &[(0, &sha256), (3, b"Jefe")], false);
    assert_eq!(mac.unwrap()[..4], [0x5b, 0xdc, 0xc1, 0x46]);
}

#[test]
fn stale_and_foreign_handles_are_invalid() {
    let (first, second) = (Handles::new(), Handles::new());
    let (stale, foreign) = (first.insert(()), second.insert(()));
    first.remove(stale).unwrap();
    first.insert(());
    for handle in [0, stale, foreign] {
        assert_eq!(code(first.get(handle)), Some(Nte::InvalidHandle));
    }
}

#[test]
fn stored_passwords_are_utf16_or_utf8() {
    for password in ["password", "пароль", "pässwörd🔑"] {
        let utf16: Vec<u8> = password.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(*text::password(&utf16).unwrap(), password);
        assert_eq!(*text::password(password.as_bytes()).unwrap(), password);
    }
}
