//! Invalid and weak keys, corrupt ciphertexts and signatures, and restrictions on wrapping.

use casemate_crypto::{ec, rsa};
use casemate_protocol::messages::{
    Answer, Ask, DeriveKey, Ecdh, Gcm, GenerateKeyPair, MechanismUse, Oaep, ObjectReference,
    Operation, Parameter, UnwrapKey, Verify, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Curve, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};
use casemate_tests::{ADMIN_PASSWORD, USER_PASSWORD};

use crate::robustness::connection::Connection;
use crate::robustness::fixture::Fixture;
use crate::robustness::objects::{generate_aes_key, token_template, without_parameter};

fn with_parameter(mechanism: Mechanism, parameter: Parameter) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter: Some(parameter) })
}

fn key_template(class: ObjectClass, kind: KeyType) -> Template {
    token_template()
        .with(Attribute::number(AttributeType::Class, class.number()))
        .with(Attribute::number(AttributeType::KeyType, kind.number()))
}

fn generate_pair(
    connection: &mut Connection,
    mechanism: Mechanism,
    public: Template,
    private: Template,
) -> (ObjectReference, ObjectReference) {
    let ask = GenerateKeyPair {
        mechanism: without_parameter(mechanism),
        public: Some(public),
        private: Some(private),
    };
    match connection.ask(Ask::GenerateKeyPair(ask)) {
        Answer::PairMade(pair) => {
            (pair.public.unwrap().object.unwrap(), pair.private.unwrap().object.unwrap())
        }
        Answer::Error(error) => panic!("{mechanism:?}: {}", Error::from(error)),
        _ => panic!("no pair"),
    }
}

/// The daemon enforces `CKA_ALWAYS_AUTHENTICATE` itself, whatever the client omits, and an earlier use authorizes nothing.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn always_authenticate_key_needs_the_password_for_every_use() {
    let mut fixture = Fixture::start("");
    let mut connection = Connection::open(&fixture.address());
    let ticket = connection.log_in("app", USER_PASSWORD, Role::CryptoUser);
    let public =
        token_template().with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()));
    let private = token_template().with(Attribute::flag(AttributeType::AlwaysAuthenticate, true));
    let (_, key) = generate_pair(&mut connection, Mechanism::EcKeyPairGen, public, private);
    fixture.accept_changes();
    let sign = |password: &str| {
        let password = password.to_owned();
        let mechanism = without_parameter(Mechanism::Ecdsa);
        Ask::Sign(Operation { password, ..operation(&key, mechanism, &[7; 32]) })
    };
    let (none, wrong) = (Error::PasswordRequired, Error::PasswordIncorrect);
    assert_eq!(connection.expect_error("no password", sign("")), none);
    assert_eq!(connection.expect_error("a wrong password", sign("letmein-ape")), wrong);
    assert_eq!(expect_data(&mut connection, sign(USER_PASSWORD)).len(), 64);
    assert_eq!(connection.expect_error("the admin's password", sign(ADMIN_PASSWORD)), wrong);
    assert!(matches!(
        connection.ask(Ask::ConfirmPassword(USER_PASSWORD.to_owned())),
        Answer::Done(_)
    ));
    for case in ["after a use", "after a confirmation"] {
        assert_eq!(connection.expect_error(case, sign("")), none, "{case}");
    }
    // The same applies on another connection of the same login.
    let mut other = Connection::open(&fixture.address());
    let exporter = other.exporter();
    other.use_ticket(&ticket.ticket, &ticket.secret, &exporter).unwrap();
    assert_eq!(other.expect_error("by ticket", sign("")), none);
    fixture.assert_unharmed("uses without the password");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn invalid_ec_points_scalars_and_curves_are_rejected() {
    let fixture = Fixture::start("");
    let mut connection = Connection::user(&fixture.address());
    let create = |curve: Curve, kind: KeyType, point: &[u8]| {
        let template = key_template(ObjectClass::PublicKey, kind)
            .with(Attribute::new(AttributeType::EcParams, curve.ec_params()))
            .with(Attribute::new(AttributeType::EcPoint, point));
        Ask::CreateObject(template)
    };
    let good =
        ec::PrivateKey::generate(ec::Curve::P256).unwrap().public_key().unwrap().point().unwrap();
    let (x, y) = good[1..].split_at(32);
    let mut off = good.clone();
    off[64] ^= 1;
    let hybrid = [&[6 | (y[31] & 1)][..], x, y].concat();
    let wrong_sign = [&[6 | (1 ^ y[31] & 1)][..], x, y].concat();
    let not_reduced = [&[4][..], &[0xff; 32], y].concat();
    let long = [&good[..], &[0]].concat();
    let p384 =
        ec::PrivateKey::generate(ec::Curve::P384).unwrap().public_key().unwrap().point().unwrap();
    for (case, point) in [
        ("empty", &[][..]),
        ("infinity", &[0]),
        ("zeros", &[0; 65]),
        ("the origin", &[&[4][..], &[0; 64]].concat()),
        ("off the curve", &off),
        ("hybrid", &hybrid),
        ("hybrid of the wrong sign", &wrong_sign),
        ("not reduced", &not_reduced),
        ("one byte more", &long),
        ("one byte less", &good[..64]),
        ("of another curve", &p384),
        ("huge", &[4; 60_000]),
    ] {
        let error = connection.expect_error(case, create(Curve::P256, KeyType::Ec, point));
        let value = Error::AttributeValueInvalid(AttributeType::EcPoint.number());
        assert!(error == Error::PublicKeyInvalid || error == value, "{case}: {error:?}");
    }
    let error = connection
        .expect_error("a curve of another type", create(Curve::P256, KeyType::EcEdwards, &good));
    assert_eq!(error, Error::TemplateInconsistent(AttributeType::EcParams.number()));
    // The last is brainpoolP256t1.
    for params in [&[][..], &[6, 1, 0], &[0x30, 0], &[6, 9, 0x2b, 0x24, 3, 3, 2, 8, 1, 1, 8]] {
        let template = key_template(ObjectClass::PublicKey, KeyType::Ec)
            .with(Attribute::new(AttributeType::EcParams, params))
            .with(Attribute::new(AttributeType::EcPoint, good.clone()));
        assert_eq!(
            connection.expect_error("a curve", Ask::CreateObject(template)),
            Error::CurveNotSupported
        );
    }
    // Scalars that are empty, zero, above the group order, and too long.
    for scalar in [&[][..], &[0; 32], &[0xff; 32], &[1; 33]] {
        let template = key_template(ObjectClass::PrivateKey, KeyType::Ec)
            .with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()))
            .with(Attribute::new(AttributeType::Value, scalar));
        let error = connection.expect_error("a scalar", Ask::CreateObject(template));
        assert!(
            matches!(error, Error::KeyWeak | Error::KeySizeRange | Error::AttributeValueInvalid(_)),
            "{} bytes: {error:?}",
            scalar.len()
        );
    }
    // ECDH with invalid points, which would leak the private key, and low-order points, which yield a predictable secret.
    let derive = token_template().with(Attribute::flag(AttributeType::Derive, true));
    let curve = |curve: Curve| {
        Template::default().with(Attribute::new(AttributeType::EcParams, curve.ec_params()))
    };
    let session = || derive.clone().with(Attribute::flag(AttributeType::Token, false));
    let (_, p256) =
        generate_pair(&mut connection, Mechanism::EcKeyPairGen, curve(Curve::P256), session());
    let (_, x25519) = generate_pair(
        &mut connection,
        Mechanism::EcMontgomeryKeyPairGen,
        curve(Curve::X25519),
        session(),
    );
    let mut one = [0; 32];
    one[0] = 1;
    let low_order_8 = [
        0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3, 0xfa, 0xf1, 0x9f, 0xc4,
        0x6a, 0xda, 0x09, 0x8d, 0xeb, 0x9c, 0x32, 0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49,
        0xb8, 0x00,
    ];
    let mut minus_one = [0xff; 32];
    (minus_one[0], minus_one[31]) = (0xec, 0x7f);
    for (case, key, point) in [
        ("P-256, off the curve", &p256, &off[..]),
        ("P-256, infinity", &p256, &[0]),
        ("X25519, zero", &x25519, &[0; 32]),
        ("X25519, one", &x25519, &one),
        ("X25519, order 8", &x25519, &low_order_8),
        ("X25519, minus one", &x25519, &minus_one),
        ("X25519, 31 bytes", &x25519, &[9; 31]),
    ] {
        let ecdh = Ecdh { kdf: 1, shared: vec![], public: point.to_vec() };
        let template = Template::default().with(Attribute::number(AttributeType::ValueLen, 16));
        let ask = DeriveKey {
            base_key: Some(key.clone()),
            mechanism: with_parameter(Mechanism::Ecdh1Derive, Parameter::Ecdh(ecdh)),
            template: Some(template),
        };
        let error = connection.expect_error(case, Ask::DeriveKey(ask));
        assert!(
            matches!(error, Error::PublicKeyInvalid | Error::MechanismParameterInvalid(_)),
            "{case}: {error:?}"
        );
    }
    fixture.assert_unharmed("points");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn weak_or_inconsistent_rsa_keys_are_rejected() {
    let fixture = Fixture::start("");
    let mut connection = Connection::user(&fixture.address());
    let key = rsa::PrivateKey::generate(2_048, rsa::PUBLIC_EXPONENT).unwrap();
    let other = rsa::PrivateKey::generate(2_048, rsa::PUBLIC_EXPONENT).unwrap();
    let (parts, theirs) = (key.components().unwrap(), other.components().unwrap());
    let public = |modulus: &[u8], exponent: &[u8]| {
        Ask::CreateObject(
            key_template(ObjectClass::PublicKey, KeyType::Rsa)
                .with(Attribute::new(AttributeType::Modulus, modulus))
                .with(Attribute::new(AttributeType::PublicExponent, exponent)),
        )
    };
    let changed = |place: usize, to: u8| {
        let mut modulus = parts.modulus.clone();
        modulus[place] = to;
        modulus
    };
    let e = rsa::PUBLIC_EXPONENT;
    for (case, modulus, exponent) in [
        ("even", changed(255, parts.modulus[255] & 0xfe), e),
        ("of 2047 bits", changed(0, 0x7f), e),
        ("of 1024 bits", parts.modulus[128..].to_vec(), e),
        ("of 4104 bits", [&[1][..], &parts.modulus, &parts.modulus].concat(), e),
        ("empty", vec![], e),
        ("zero", vec![0; 256], e),
        ("with e = 0", parts.modulus.clone(), &[0][..]),
        ("with e = 1", parts.modulus.clone(), &[1]),
        ("with e = 3", parts.modulus.clone(), &[3]),
        ("with an even e", parts.modulus.clone(), &[1, 0, 0]),
        ("with an empty e", parts.modulus.clone(), &[]),
        ("with a huge e", parts.modulus.clone(), &[0xff; 64]),
    ] {
        let error = connection.expect_error(case, public(&modulus, exponent));
        assert!(matches!(error, Error::KeyWeak | Error::KeySizeRange), "{case}: {error:?}");
    }
    type Change<'a> = (&'a str, Box<dyn Fn(&mut Vec<Attribute>) + 'a>);
    let set = |attribute: AttributeType, value: &[u8]| {
        let entry = Attribute::new(attribute, value);
        Box::new(move |attributes: &mut Vec<Attribute>| {
            attributes.retain(|known| known.number != entry.number);
            attributes.push(entry.clone());
        })
    };
    let cases: Vec<Change<'_>> = vec![
        ("the modulus of another key", set(AttributeType::Modulus, &theirs.modulus)),
        ("p = q", set(AttributeType::Prime2, parts.prime_1.expose())),
        ("a prime of another key", set(AttributeType::Prime1, theirs.prime_1.expose())),
        (
            "the private exponent of another key",
            set(AttributeType::PrivateExponent, theirs.private_exponent.expose()),
        ),
        ("a coefficient of one", set(AttributeType::Coefficient, &[1])),
        ("a wrong exponent 1", set(AttributeType::Exponent1, &[3])),
        ("primes of one", set(AttributeType::Prime1, &[1])),
        ("a private exponent of zero", set(AttributeType::PrivateExponent, &[])),
        ("e = 1", set(AttributeType::PublicExponent, &[1])),
    ];
    for (case, change) in cases {
        let mut template = key_template(ObjectClass::PrivateKey, KeyType::Rsa)
            .with(Attribute::new(AttributeType::Modulus, parts.modulus.clone()))
            .with(Attribute::new(AttributeType::PublicExponent, parts.public_exponent.clone()))
            .with(Attribute::new(AttributeType::PrivateExponent, parts.private_exponent.expose()))
            .with(Attribute::new(AttributeType::Prime1, parts.prime_1.expose()))
            .with(Attribute::new(AttributeType::Prime2, parts.prime_2.expose()))
            .with(Attribute::new(AttributeType::Exponent1, parts.exponent_1.expose()))
            .with(Attribute::new(AttributeType::Exponent2, parts.exponent_2.expose()))
            .with(Attribute::new(AttributeType::Coefficient, parts.coefficient.expose()));
        change(&mut template.attributes);
        let error = connection.expect_error(case, Ask::CreateObject(template));
        assert_eq!(error, Error::KeyWeak, "{case}");
    }
    for (case, bits, exponent) in [
        ("no bits", 0, e),
        ("1024 bits", 1_024, e),
        ("2047 bits", 2_047, e),
        ("2049 bits", 2_049, e),
        ("16384 bits", 16_384, e),
        ("u64::MAX bits", u64::MAX, e),
        ("e = 1", 2_048, &[1][..]),
        ("e = 2", 2_048, &[2]),
        ("e of 100 bytes", 2_048, &[0xff; 100]),
    ] {
        let public = Template::default()
            .with(Attribute::number(AttributeType::ModulusBits, bits))
            .with(Attribute::new(AttributeType::PublicExponent, exponent));
        let mechanism = without_parameter(Mechanism::RsaPkcsKeyPairGen);
        let ask =
            GenerateKeyPair { mechanism, public: Some(public), private: Some(Template::default()) };
        let error = connection.expect_error(case, Ask::GenerateKeyPair(ask));
        let value = Error::AttributeValueInvalid(AttributeType::PublicExponent.number());
        assert!(error == Error::KeySizeRange || error == value, "{case}: {error:?}");
    }
    fixture.assert_unharmed("weak RSA keys");
}

fn operation(key: &ObjectReference, mechanism: Option<MechanismUse>, data: &[u8]) -> Operation {
    Operation {
        key: Some(key.clone()),
        mechanism,
        data: data.to_vec().into(),
        ..Operation::default()
    }
}

fn expect_data(connection: &mut Connection, ask: Ask) -> Vec<u8> {
    match connection.ask(ask) {
        Answer::Data(data) => data.data.to_vec(),
        Answer::Error(error) => panic!("{}", Error::from(error)),
        _ => panic!("unexpected answer"),
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn corrupt_ciphertexts_and_signatures_reveal_only_a_uniform_result() {
    let fixture = Fixture::start("");
    let mut connection = Connection::user(&fixture.address());
    let usage = Template::default()
        .with(Attribute::flag(AttributeType::Wrap, true))
        .with(Attribute::flag(AttributeType::Unwrap, true));
    let key = generate_aes_key(&mut connection, usage);
    let gcm = |bits| Parameter::Gcm(Gcm { iv: vec![7; 12], aad: vec![1], tag_bits: bits });
    for (mechanism, parameter) in [
        (Mechanism::AesGcm, Some(gcm(128))),
        (Mechanism::AesKeyWrap, None),
        (Mechanism::AesKeyWrapKwp, None),
    ] {
        let mechanism_use = Some(MechanismUse { mechanism: mechanism.number(), parameter });
        let whole = expect_data(
            &mut connection,
            Ask::Encrypt(operation(&key, mechanism_use.clone(), &[5; 32])),
        );
        for at in 0..whole.len() {
            let mut corrupt = whole.clone();
            corrupt[at] ^= 1;
            let error = connection.expect_error(
                "corrupt",
                Ask::Decrypt(operation(&key, mechanism_use.clone(), &corrupt)),
            );
            assert_eq!(error, Error::EncryptedDataInvalid, "{mechanism:?} at {at}");
        }
        for length in [0, 1, 7, 8, 12, whole.len() - 1] {
            let error = connection.expect_error(
                "truncated",
                Ask::Decrypt(operation(&key, mechanism_use.clone(), &whole[..length])),
            );
            assert!(
                matches!(
                    error,
                    Error::EncryptedDataInvalid | Error::EncryptedDataLength | Error::DataLength
                ),
                "{mechanism:?} of {length}: {error:?}"
            );
        }
    }
    let iv = || with_parameter(Mechanism::AesCbcPad, Parameter::Iv(vec![0; 16]));
    let whole = expect_data(&mut connection, Ask::Encrypt(operation(&key, iv(), &[5; 32])));
    let mut codes = std::collections::BTreeSet::new();
    for change in 0..=255 {
        let mut corrupt = whole.clone();
        corrupt[31] ^= change;
        if let Answer::Error(error) = connection.ask(Ask::Decrypt(operation(&key, iv(), &corrupt)))
        {
            codes.insert(Error::from(error).code());
        }
    }
    assert_eq!(codes.len(), 1, "all padding errors must be the same: {codes:?}");
    for length in [1, 15, 17, 31] {
        for mechanism in [Mechanism::AesEcb, Mechanism::AesCbc, Mechanism::AesCbcPad] {
            let parameter = (mechanism != Mechanism::AesEcb).then(|| Parameter::Iv(vec![0; 16]));
            let mechanism_use = Some(MechanismUse { mechanism: mechanism.number(), parameter });
            let error = connection.expect_error(
                "a partial block",
                Ask::Decrypt(operation(&key, mechanism_use, &vec![1; length])),
            );
            assert!(
                matches!(
                    error,
                    Error::EncryptedDataLength | Error::DataLength | Error::EncryptedDataInvalid
                ),
                "{mechanism:?} of {length}: {error:?}"
            );
        }
    }
    let bits = Template::default().with(Attribute::number(AttributeType::ModulusBits, 2_048));
    let (public, private) =
        generate_pair(&mut connection, Mechanism::RsaPkcsKeyPairGen, bits, Template::default());
    let oaep = || {
        with_parameter(
            Mechanism::RsaPkcsOaep,
            Parameter::Oaep(Oaep { hash: 3, mgf: 3, label: vec![] }),
        )
    };
    let whole = expect_data(&mut connection, Ask::Encrypt(operation(&public, oaep(), b"secret")));
    for at in (0..whole.len()).step_by(17) {
        let mut corrupt = whole.clone();
        corrupt[at] ^= 1;
        let error =
            connection.expect_error("OAEP", Ask::Decrypt(operation(&private, oaep(), &corrupt)));
        assert!(
            matches!(error, Error::EncryptedDataInvalid | Error::DataInvalid),
            "{at}: {error:?}"
        );
    }
    // Implicit rejection: a corrupt PKCS#1 v1.5 ciphertext decrypts to a deterministic pseudorandom message, so there is no oracle.
    let pkcs = || without_parameter(Mechanism::RsaPkcs);
    let whole = expect_data(&mut connection, Ask::Encrypt(operation(&public, pkcs(), b"secret")));
    for at in (1..whole.len()).step_by(17) {
        let mut corrupt = whole.clone();
        corrupt[at] ^= 1;
        let first =
            expect_data(&mut connection, Ask::Decrypt(operation(&private, pkcs(), &corrupt)));
        let second =
            expect_data(&mut connection, Ask::Decrypt(operation(&private, pkcs(), &corrupt)));
        assert_eq!(first, second, "{at}");
        assert_ne!(first, b"secret", "{at}");
    }
    let signature = expect_data(&mut connection, Ask::Sign(operation(&private, pkcs(), &[7; 32])));
    let verify = |data: &[u8], signature: &[u8]| {
        let operation = Some(operation(&public, pkcs(), data));
        Ask::Verify(Verify { operation, signature: signature.to_vec().into() })
    };
    assert!(matches!(connection.ask(verify(&[7; 32], &signature)), Answer::Done(_)));
    let mut corrupt = signature.clone();
    corrupt[100] ^= 1;
    assert_eq!(
        connection.expect_error("a signature", verify(&[7; 32], &corrupt)),
        Error::SignatureInvalid
    );
    assert_eq!(
        connection.expect_error("other data", verify(&[8; 32], &signature)),
        Error::SignatureInvalid
    );
    for length in [0, 1, 255, 257, 5_000] {
        let error = connection.expect_error("a length", verify(&[7; 32], &vec![1; length]));
        assert!(
            matches!(error, Error::SignatureLength | Error::SignatureInvalid),
            "{length}: {error:?}"
        );
    }
    let error = connection
        .expect_error("too long for RSA", Ask::Encrypt(operation(&public, pkcs(), &[1; 246])));
    assert_eq!(error, Error::DataLength);
    fixture.assert_unharmed("corrupt data");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn wrap_and_unwrap_enforce_key_attributes() {
    let fixture = Fixture::start("");
    let mut connection = Connection::user(&fixture.address());
    let usage = Template::default()
        .with(Attribute::flag(AttributeType::Wrap, true))
        .with(Attribute::flag(AttributeType::Unwrap, true));
    let wrapping = generate_aes_key(&mut connection, usage);
    let unextractable = generate_aes_key(&mut connection, Template::default());
    let extractable_template =
        Template::default().with(Attribute::flag(AttributeType::Extractable, true));
    let extractable = generate_aes_key(&mut connection, extractable_template.clone());
    let trusted_only = generate_aes_key(
        &mut connection,
        extractable_template.with(Attribute::flag(AttributeType::WrapWithTrusted, true)),
    );
    let wrap = |mechanism, key: &ObjectReference, by: &ObjectReference| {
        Ask::WrapKey(WrapKey {
            wrapping_key: Some(by.clone()),
            mechanism: without_parameter(mechanism),
            key: Some(key.clone()),
        })
    };
    let kwp = Mechanism::AesKeyWrapKwp;
    for mechanism in [Mechanism::AesKeyWrap, kwp, Mechanism::AesEcb, Mechanism::AesKeyWrapPad] {
        assert_eq!(
            connection.expect_error("unextractable", wrap(mechanism, &unextractable, &wrapping)),
            Error::KeyUnextractable
        );
        assert_eq!(
            connection.expect_error("trusted", wrap(mechanism, &trusted_only, &wrapping)),
            Error::KeyNotWrappable
        );
    }
    let error = connection
        .expect_error("by a key that may not wrap", wrap(kwp, &extractable, &unextractable));
    assert_eq!(error, Error::KeyFunctionNotPermitted(AttributeType::Wrap.number()));
    let wrapped = expect_data(&mut connection, wrap(kwp, &extractable, &wrapping));
    let unwrap = |wrapped: &[u8], template: Template| {
        Ask::UnwrapKey(UnwrapKey {
            unwrapping_key: Some(wrapping.clone()),
            mechanism: without_parameter(kwp),
            wrapped: wrapped.to_vec().into(),
            template: Some(template),
        })
    };
    let key = |class: ObjectClass, kind: KeyType| {
        Template::default()
            .with(Attribute::number(AttributeType::Class, class.number()))
            .with(Attribute::number(AttributeType::KeyType, kind.number()))
    };
    let aes_key = || key(ObjectClass::SecretKey, KeyType::Aes);
    assert!(matches!(connection.ask(unwrap(&wrapped, aes_key())), Answer::Made(_)));
    let value = Attribute::new(AttributeType::Value, [1; 32]);
    for (case, template) in [
        ("an empty template", Template::default()),
        ("a private key", key(ObjectClass::PrivateKey, KeyType::Ec)),
        ("a private RSA key", key(ObjectClass::PrivateKey, KeyType::Rsa)),
        ("a public key", key(ObjectClass::PublicKey, KeyType::Rsa)),
        ("a certificate", key(ObjectClass::Certificate, KeyType::Aes)),
        ("an AES private key", key(ObjectClass::PrivateKey, KeyType::Aes)),
        ("another length", aes_key().with(Attribute::number(AttributeType::ValueLen, 16))),
        ("a template with a value", aes_key().with(value)),
        (
            "never extractable",
            aes_key().with(Attribute::flag(AttributeType::NeverExtractable, true)),
        ),
        ("local", aes_key().with(Attribute::flag(AttributeType::Local, true))),
        ("trusted", aes_key().with(Attribute::flag(AttributeType::Trusted, true))),
    ] {
        let error = connection.expect_error(case, unwrap(&wrapped, template));
        assert!(!matches!(error, Error::Internal | Error::Malformed), "{case}: {error:?}");
    }
    for at in 0..wrapped.len() {
        let mut corrupt = wrapped.clone();
        corrupt[at] ^= 1;
        assert_eq!(
            connection.expect_error("corrupt", unwrap(&corrupt, aes_key())),
            Error::WrappedKeyInvalid
        );
    }
    for length in [0, 1, 8, 15, wrapped.len() - 1] {
        let error = connection.expect_error("truncated", unwrap(&wrapped[..length], aes_key()));
        assert!(
            matches!(error, Error::WrappedKeyInvalid | Error::WrappedKeyLength),
            "{length}: {error:?}"
        );
    }
    fixture.assert_unharmed("wrapping");
}
