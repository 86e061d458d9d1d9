//! Every line of a key attestation is true, for each key type and each origin of a key.

use std::collections::BTreeMap;

use casemate_crypto::{Hash, Secret, aes, des3, digest};
use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{
    Answer, Ask, AttestKey, DeriveKey, GenerateKey, GenerateKeyPair, Hkdf, MechanismUse,
    ObjectAndTemplate, ObjectReference, Parameter, Pbkdf2, UnwrapKey, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Curve, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};

use super::one_hsm::{Connection, Hsm, describe, expect_error};
use crate::handlers::objects::access::seal_token;
use crate::sealing::purpose::Purpose;
use crate::state::objects::material::Draft;
use crate::state::objects::object::Object;

type Facts = BTreeMap<String, String>;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn by(mechanism: Mechanism, parameter: Option<Parameter>) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter })
}

fn token(flags: &[AttributeType]) -> Template {
    let flags = flags.iter().chain([&AttributeType::Token]);
    Template { attributes: flags.map(|flag| Attribute::flag(*flag, true)).collect() }
}

fn secret(key_type: KeyType, bytes: u64, flags: &[AttributeType]) -> Template {
    token(flags)
        .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number()))
        .with(Attribute::number(AttributeType::KeyType, key_type.number()))
        .with(Attribute::number(AttributeType::ValueLen, bytes))
}

fn generate(mechanism: Mechanism, template: Template) -> Ask {
    Ask::GenerateKey(GenerateKey { mechanism: by(mechanism, None), template: Some(template) })
}

struct Fixture {
    hsm: Hsm,
    user: Connection,
}

impl Fixture {
    /// A cluster at a feature level, whose keys are stored as the release of that level did.
    fn at(level: u32) -> Self {
        let mut hsm = Hsm::active();
        hsm.applier.state.level = level;
        hsm.applier.publish();
        Self { user: hsm.log_in("app", Role::CryptoUser), hsm }
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        self.user.ask(&mut self.hsm, ask)
    }

    #[track_caller]
    fn make(&mut self, ask: Ask) -> ObjectReference {
        match self.ask(ask) {
            Answer::Made(made) => made.object.unwrap(),
            answer => panic!("{}", describe(&answer)),
        }
    }

    fn attest(&mut self, key: &ObjectReference) -> Result<Facts, Error> {
        match self.ask(Ask::AttestKey(AttestKey { key: Some(key.clone()), nonce: vec![1] })) {
            Answer::KeyAttestation(attestation) => {
                let lines = attestation.statement.lines().skip(1);
                let facts = lines.map(|line| line.split_once(": ").unwrap());
                Ok(facts.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
            }
            Answer::Error(error) => Err(error.into()),
            _ => panic!("no attestation"),
        }
    }

    fn object(&self, key: &ObjectReference) -> &Object {
        self.hsm.applier.state.objects.get(ObjectNumber(key.number)).unwrap()
    }

    fn value(&self, key: &ObjectReference) -> Secret {
        self.hsm
            .reader
            .keyring()
            .open(Purpose::Token, self.object(key).bytes())
            .unwrap()
            .plaintext
    }
}

#[test]
fn every_kind_of_pair_is_attested_with_its_public_key() {
    let curve = |mechanism, curve: Curve, start| {
        let domain = Attribute::new(AttributeType::EcParams, curve.ec_params());
        (mechanism, domain, ("curve", curve.name()), start)
    };
    let set = |mechanism, number, name, start| {
        let domain = Attribute::number(AttributeType::ParameterSet, number);
        (mechanism, domain, ("parameter-set", name), start)
    };
    let (ec, dsa, kem) =
        (Mechanism::EcKeyPairGen, Mechanism::MlDsaKeyPairGen, Mechanism::MlKemKeyPairGen);
    let bits = Attribute::number(AttributeType::ModulusBits, 2_048);
    let pairs = [
        (Mechanism::RsaPkcsKeyPairGen, bits, ("modulus-size-bits", "2048"), "30820122"),
        curve(ec, Curve::P224, "304e"),
        curve(ec, Curve::P256, "3059"),
        curve(ec, Curve::P384, "3076"),
        curve(ec, Curve::P521, "30819b"),
        curve(ec, Curve::Secp256k1, "3056"),
        curve(Mechanism::EcEdwardsKeyPairGen, Curve::Ed25519, "302a300506032b6570032100"),
        curve(Mechanism::EcMontgomeryKeyPairGen, Curve::X25519, "302a300506032b656e032100"),
        set(dsa, 1, "ML-DSA-44", "30820532300b06096086480165030403110382052100"),
        set(dsa, 2, "ML-DSA-65", "308207b2300b0609608648016503040312038207a100"),
        set(dsa, 3, "ML-DSA-87", "30820a32300b060960864801650304031303820a2100"),
        set(kem, 1, "ML-KEM-512", "30820332300b06096086480165030404010382032100"),
        set(kem, 2, "ML-KEM-768", "308204b2300b0609608648016503040402038204a100"),
        set(kem, 3, "ML-KEM-1024", "30820632300b06096086480165030404030382062100"),
    ];
    for level in [0, 3] {
        let mut fixture = Fixture::at(level);
        for (mechanism, domain, (name, size), start) in pairs.clone() {
            let (public, private) = (Some(token(&[]).with(domain)), Some(token(&[])));
            let request = GenerateKeyPair { mechanism: by(mechanism, None), public, private };
            let Answer::PairMade(pair) = fixture.ask(Ask::GenerateKeyPair(request)) else {
                panic!()
            };
            let [public, private] =
                [pair.public, pair.private].map(|it| it.unwrap().object.unwrap());
            let facts = fixture.attest(&private).unwrap();
            let header = fixture.object(&public).header();
            let spki = header.visible(ObjectNumber(0), AttributeType::PublicKeyInfo).unwrap();
            assert_eq!(facts["public-key"], hex(&spki), "{size}");
            assert!(facts["public-key"].starts_with(start), "{size}");
            assert_eq!((&*facts[name], &*facts["key-gen-mechanism"]), (size, mechanism.row().name));
            assert_eq!(fixture.attest(&public), Err(Error::KeyNotAttestable));
        }
    }
}

#[test]
fn every_kind_of_secret_key_is_attested_with_the_check_value_of_its_material() {
    let mut fixture = Fixture::at(3);
    for key_type in KeyType::ALL.into_iter().filter(|it| it.is_secret()) {
        let mechanism = match key_type {
            KeyType::Aes => Mechanism::AesKeyGen,
            KeyType::Des3 => Mechanism::Des3KeyGen,
            KeyType::Hkdf => Mechanism::HkdfKeyGen,
            _ => Mechanism::GenericSecretKeyGen,
        };
        let chosen = Attribute::new(AttributeType::CheckValue, [1, 2, 3, 4]);
        let refused = fixture.ask(generate(mechanism, secret(key_type, 24, &[]).with(chosen)));
        expect_error(refused, Error::AttributeValueInvalid(AttributeType::CheckValue.number()));

        let key = fixture.make(generate(mechanism, secret(key_type, 24, &[])));
        let material = fixture.value(&key);
        let value = material.expose();
        let expected = match key_type {
            KeyType::Aes => hex(&aes::Key::new(value).unwrap().encrypt_block(&[0; 16])),
            KeyType::Des3 => {
                hex(&des3::Key::new(value).unwrap().encrypt(des3::Mode::Ecb, &[0; 8]).unwrap())
            }
            _ => hex(digest::hash(Hash::Sha1, value).as_ref()),
        };
        // Earlier releases stored any check value that the caller gave a generic secret.
        let mut header = fixture.object(&key).header();
        header.set(AttributeType::CheckValue, vec![1, 2, 3, 4]);
        let draft = Draft { header, material };
        let stored = seal_token(&fixture.hsm.applier.state, &fixture.hsm.reader.keyring(), &draft);
        let stored = Object::new(ObjectNumber(key.number), true, stored.unwrap().bytes).unwrap();
        fixture.hsm.applier.state.objects.insert(stored);
        fixture.hsm.applier.publish();

        let facts = fixture.attest(&key).unwrap();
        assert_eq!(facts["check-value"], expected.get(..6).unwrap(), "{key_type:?}");
        assert_eq!((&*facts["key-length-bytes"], &*facts["key-type"]), ("24", key_type.name()));
    }
    let short = generate(Mechanism::GenericSecretKeyGen, secret(KeyType::GenericSecret, 3, &[]));
    let short = fixture.make(short);
    assert!(!fixture.attest(&short).unwrap().contains_key("check-value"));
}

#[test]
fn only_keys_generated_at_random_and_their_copies_are_attested() {
    for level in [0, 2, 3] {
        let mut fixture = Fixture::at(level);
        let aes = |flags: &[AttributeType]| secret(KeyType::Aes, 32, flags);
        let usage = [AttributeType::Wrap, AttributeType::Unwrap, AttributeType::Derive];
        let base = fixture.make(generate(Mechanism::AesKeyGen, aes(&usage)));
        let extractable = generate(Mechanism::AesKeyGen, aes(&[AttributeType::Extractable]));
        let extractable = fixture.make(extractable);
        let (wrap, key) = (by(Mechanism::AesKeyWrap, None), Some(extractable.clone()));
        let request = WrapKey { wrapping_key: Some(base.clone()), mechanism: wrap.clone(), key };
        let Answer::Data(wrapped) = fixture.ask(Ask::WrapKey(request)) else { panic!() };
        let (hash, template) = (casemate_protocol::Hash::Sha256.number(), Some(aes(&[])));
        let password = b"known".to_vec();
        let pbkdf2 = Parameter::Pbkdf2(Pbkdf2 { hash, salt: vec![1; 16], iterations: 1, password });
        let hkdf = Parameter::Hkdf(Hkdf { extract: true, expand: true, hash, ..Hkdf::default() });
        let copy = |key: &ObjectReference| {
            let template = token(&[]).with(Attribute::flag(AttributeType::Extractable, false));
            Ask::CopyObject(ObjectAndTemplate {
                object: Some(key.clone()),
                template: Some(template),
            })
        };
        for ask in [
            Ask::GenerateKey(GenerateKey {
                mechanism: by(Mechanism::Pkcs5Pbkd2, Some(pbkdf2)),
                template: template.clone(),
            }),
            Ask::CreateObject(aes(&[]).with(Attribute::new(AttributeType::Value, [7; 32]))),
            Ask::DeriveKey(DeriveKey {
                base_key: Some(base.clone()),
                mechanism: by(Mechanism::HkdfDerive, Some(hkdf)),
                template: template.clone(),
            }),
            Ask::UnwrapKey(UnwrapKey {
                unwrapping_key: Some(base.clone()),
                mechanism: wrap,
                wrapped: wrapped.data,
                template,
            }),
            copy(&extractable),
        ] {
            let key = fixture.make(ask);
            for key in [fixture.make(copy(&key)), key] {
                assert_eq!(fixture.attest(&key), Err(Error::KeyNotAttestable));
            }
        }
        let copy = fixture.make(copy(&base));
        let [original, copy] = [base, copy].map(|key| fixture.attest(&key).unwrap());
        assert_eq!(original["check-value"], copy["check-value"]);
    }
}

#[test]
fn an_attestation_names_the_users_and_restrictions_of_its_key() {
    let mut fixture = Fixture::at(3);
    for user in ["bob", "carol"] {
        fixture.hsm.create_user(user, Role::CryptoUser);
    }
    let mechanisms = Mechanism::AesCmac.number().to_be_bytes();
    let template = secret(KeyType::Aes, 16, &[])
        .with(Attribute::flag(AttributeType::Private, false))
        .with(Attribute::new(AttributeType::Label, *b"a\nsign: false\xff\\xff"))
        .with(Attribute::new(AttributeType::SharedUsers, "bob"))
        .with(Attribute::number(AttributeType::UseQuorum, 2))
        .with(Attribute::new(AttributeType::EndDate, "20400101"))
        .with(Attribute::new(AttributeType::AllowedMechanisms, mechanisms));
    let key = fixture.make(generate(Mechanism::AesKeyGen, template));
    let facts = fixture.attest(&key).unwrap();
    for (name, value) in [
        ("label", r"a\nsign: false\xff\\xff"),
        ("sign", "true"),
        ("owner", "app"),
        ("shared-users", "bob"),
        ("manage-key-quorum-value", "0"),
        ("use-key-quorum-value", "2"),
        ("end-date", "20400101"),
        ("allowed-mechanisms", "CKM_AES_CMAC"),
    ] {
        assert_eq!(facts[name], value);
    }
    fixture.user = fixture.hsm.log_in("carol", Role::CryptoUser);
    assert_eq!(fixture.attest(&key), Err(Error::KeyHandleInvalid));
}
