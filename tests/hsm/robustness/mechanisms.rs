//! Every mechanism, with valid and invalid parameters of every form, in every function, with a key of a matching type. The result is
//! success or a specific error, never an internal one.

use bytes::Bytes;
use casemate_protocol::mechanisms::{MECHANISMS, MechanismRow, ParameterForm};
use casemate_protocol::messages::{
    Answer, Ask, CbcData, Counter, CounterKdf, CounterKdfField, DeriveKey, Ecdh, Eddsa, Envelope,
    Gcm, GenerateKey, GenerateKeyPair, Hkdf, MechanismUse, MlDsa, Oaep, ObjectReference, Operation,
    Parameter, Pbkdf2, Pss, RsaAes, UnwrapKey, Verify, WrapKey,
};
use casemate_protocol::{Attribute, AttributeType, Curve, Error, KeyType, Mechanism, Template};

use crate::robustness::connection::Connection;
use crate::robustness::fixture::Fixture;
use crate::robustness::objects::without_parameter;

/// The parameters to test, each with its form. They include empty, oversized and extreme values.
fn parameters(other: &ObjectReference) -> Vec<(ParameterForm, Option<Parameter>)> {
    let mut all = vec![(ParameterForm::None, None)];
    let mut add = |form, parameter| all.push((form, Some(parameter)));
    for length in [0, 1, 8, 12, 16, 17, 5_000] {
        add(ParameterForm::Iv, Parameter::Iv(vec![7; length]));
        add(ParameterForm::Data, Parameter::Data(vec![7; length]));
        for bits in [0, 1, 8, 128, 129, u64::MAX] {
            add(
                ParameterForm::Counter,
                Parameter::Counter(Counter { bits, block: vec![7; length] }),
            );
            let gcm = Gcm { iv: vec![7; length], aad: vec![1; length], tag_bits: bits };
            add(ParameterForm::Gcm, Parameter::Gcm(gcm));
            let field = |kind| CounterKdfField {
                kind,
                little_endian: bits % 2 == 1,
                width_bits: bits,
                length_method: bits,
                bytes: vec![7; length],
            };
            let prf = if length < 9 { Mechanism::Sha256Hmac.number() } else { bits };
            let fields = vec![field(1), field(3), field(4)];
            add(ParameterForm::CounterKdf, Parameter::CounterKdf(CounterKdf { prf, fields }));
        }
        for kdf in [0, 1, 2, 6, 14, u64::MAX] {
            let ecdh = Ecdh { kdf, shared: vec![1; length], public: vec![4; length] };
            add(ParameterForm::Ecdh, Parameter::Ecdh(ecdh));
        }
        let context = vec![1; length];
        let eddsa = Eddsa { prehashed: length % 2 == 0, context: context.clone() };
        add(ParameterForm::Eddsa, Parameter::Eddsa(eddsa));
        add(ParameterForm::MlDsa, Parameter::MlDsa(MlDsa { hedge: length as u64, context }));
        let pbkdf2 =
            Pbkdf2 { hash: 3, salt: vec![1; length], iterations: 3, password: vec![2; length] };
        add(ParameterForm::Pbkdf2, Parameter::Pbkdf2(pbkdf2));
    }
    for iterations in [0, u64::from(u32::MAX) + 1, u64::MAX] {
        let pbkdf2 = Pbkdf2 { hash: 3, iterations, ..Pbkdf2::default() };
        add(ParameterForm::Pbkdf2, Parameter::Pbkdf2(pbkdf2));
    }
    for hash in [0, 1, 3, 5, 9, 10, u32::MAX] {
        let oaep = Oaep { hash, mgf: hash, label: vec![1; 40] };
        add(ParameterForm::Oaep, Parameter::Oaep(oaep.clone()));
        for aes_bits in [0, 7, 128, 256, u64::MAX] {
            let both = RsaAes { aes_bits, oaep: Some(oaep.clone()) };
            add(ParameterForm::RsaAes, Parameter::RsaAes(both));
        }
        for salt_bytes in [0, 32, 255, 4_096, u64::MAX] {
            add(ParameterForm::Pss, Parameter::Pss(Pss { hash, mgf: hash, salt_bytes }));
        }
        for (extract, expand) in [(false, false), (false, true), (true, false), (true, true)] {
            let salt_key = (hash == 3).then(|| other.clone());
            let hkdf = Hkdf { extract, expand, hash, salt: vec![1; 9], salt_key, info: vec![2; 9] };
            add(ParameterForm::Hkdf, Parameter::Hkdf(hkdf));
        }
    }
    add(ParameterForm::RsaAes, Parameter::RsaAes(RsaAes { aes_bits: 256, oaep: None }));
    for length in [0, 1, 16, 20, 64, 65, u64::MAX] {
        add(ParameterForm::MacLength, Parameter::MacLength(length));
        let envelope = Envelope { data_key_bytes: length, ..Envelope::default() };
        add(ParameterForm::Envelope, Parameter::Envelope(envelope));
    }
    for (iv, data) in [(16, 32), (16, 0), (16, 17), (16, 2048), (0, 16)] {
        let cbc = CbcData { iv: vec![1; iv], data: vec![2; data] };
        add(ParameterForm::CbcData, Parameter::CbcData(cbc));
    }
    add(ParameterForm::Key, Parameter::Key(other.clone()));
    add(ParameterForm::Key, Parameter::Key(ObjectReference::default()));
    add(
        ParameterForm::Key,
        Parameter::Key(ObjectReference { number: u64::MAX, session: Bytes::new() }),
    );
    all
}

/// Session keys of every type, with all the usage attributes that their class allows.
struct Keys {
    secret: Vec<(KeyType, ObjectReference)>,
    public: Vec<(KeyType, ObjectReference)>,
    private: Vec<(KeyType, ObjectReference)>,
}

fn usage(flags: &[AttributeType]) -> Template {
    flags
        .iter()
        .fold(Template::default(), |template, &flag| template.with(Attribute::flag(flag, true)))
}

fn generate_pair(
    connection: &mut Connection,
    mechanism: Mechanism,
    public: Template,
) -> (ObjectReference, ObjectReference) {
    let kind = mechanism.row().key_types[0];
    let mut private = Template::default();
    if matches!(kind, KeyType::Ec | KeyType::EcMontgomery) {
        private = usage(&[AttributeType::Derive]);
    }
    let mut public = public;
    if kind == KeyType::Rsa {
        public.set(Attribute::flag(AttributeType::Wrap, true));
        private = usage(&[AttributeType::Unwrap]);
    }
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

fn keys(connection: &mut Connection) -> Keys {
    let mut keys = Keys { secret: vec![], public: vec![], private: vec![] };
    for kind in KeyType::ALL.into_iter().filter(|kind| kind.is_secret()) {
        let value: Vec<u8> = (0..if kind == KeyType::Des3 { 24 } else { 32 }).collect();
        let mut template = Template::default()
            .with(Attribute::number(AttributeType::Class, 4))
            .with(Attribute::number(AttributeType::KeyType, kind.number()))
            .with(Attribute::new(AttributeType::Value, value))
            .with(Attribute::flag(AttributeType::Derive, true));
        if kind == KeyType::Aes {
            template = template
                .with(Attribute::flag(AttributeType::Wrap, true))
                .with(Attribute::flag(AttributeType::Unwrap, true));
        }
        match connection.ask(Ask::CreateObject(template)) {
            Answer::Made(made) => keys.secret.push((kind, made.object.unwrap())),
            Answer::Error(error) => panic!("{kind:?}: {}", Error::from(error)),
            _ => panic!("no key"),
        }
    }
    let curve = |curve: Curve| {
        Template::default().with(Attribute::new(AttributeType::EcParams, curve.ec_params()))
    };
    let set = Template::default().with(Attribute::number(AttributeType::ParameterSet, 1));
    let bits = Template::default().with(Attribute::number(AttributeType::ModulusBits, 2_048));
    for (mechanism, public) in [
        (Mechanism::RsaPkcsKeyPairGen, bits),
        (Mechanism::EcKeyPairGen, curve(Curve::P256)),
        (Mechanism::EcEdwardsKeyPairGen, curve(Curve::Ed25519)),
        (Mechanism::EcMontgomeryKeyPairGen, curve(Curve::X25519)),
        (Mechanism::MlDsaKeyPairGen, set.clone()),
        (Mechanism::MlKemKeyPairGen, set),
    ] {
        let (public, private) = generate_pair(connection, mechanism, public);
        let kind = mechanism.row().key_types[0];
        keys.public.push((kind, public));
        keys.private.push((kind, private));
    }
    keys
}

/// Every request that uses a mechanism, each with a name for failure messages.
fn requests(
    key: &ObjectReference,
    mechanism: &MechanismUse,
    wrapped: &ObjectReference,
) -> Vec<(&'static str, Ask)> {
    let operation = |data: Vec<u8>, part| Operation {
        key: Some(key.clone()),
        mechanism: Some(mechanism.clone()),
        data: data.into(),
        part,
        state: Bytes::new(),
        ..Operation::default()
    };
    let (key, mechanism) = (Some(key.clone()), Some(mechanism.clone()));
    let template = Some(Template::default().with(Attribute::number(AttributeType::ValueLen, 16)));
    let verify =
        Verify { operation: Some(operation(vec![1; 32], 0)), signature: vec![2; 64].into() };
    let unwrap = UnwrapKey {
        unwrapping_key: key.clone(),
        mechanism: mechanism.clone(),
        wrapped: vec![3; 40].into(),
        template: template.clone(),
    };
    let derive = DeriveKey {
        base_key: key.clone(),
        mechanism: mechanism.clone(),
        template: template.clone(),
    };
    let wrap =
        WrapKey { wrapping_key: key, mechanism: mechanism.clone(), key: Some(wrapped.clone()) };
    vec![
        ("sign", Ask::Sign(operation(vec![1; 32], 0))),
        ("sign a part", Ask::Sign(operation(vec![1; 32], 1))),
        ("sign in part 99", Ask::Sign(operation(vec![1; 32], 99))),
        ("verify", Ask::Verify(verify)),
        ("encrypt", Ask::Encrypt(operation(vec![1; 33], 0))),
        ("decrypt", Ask::Decrypt(operation(vec![1; 32], 0))),
        ("decrypt a middle part", Ask::Decrypt(operation(vec![1; 32], 2))),
        ("wrap", Ask::WrapKey(wrap)),
        ("unwrap", Ask::UnwrapKey(unwrap.clone())),
        ("decapsulate", Ask::Decapsulate(unwrap)),
        ("derive", Ask::DeriveKey(derive.clone())),
        ("encapsulate", Ask::Encapsulate(derive)),
        (
            "generate",
            Ask::GenerateKey(GenerateKey {
                mechanism: mechanism.clone(),
                template: template.clone(),
            }),
        ),
        (
            "generate a pair",
            Ask::GenerateKeyPair(GenerateKeyPair {
                mechanism,
                public: template.clone(),
                private: template,
            }),
        ),
    ]
}

fn matching_keys<'a>(
    keys: &'a Keys,
    row: &MechanismRow,
) -> impl Iterator<Item = &'a ObjectReference> {
    let kinds = row.key_types;
    let matches =
        move |(kind, _): &&(KeyType, ObjectReference)| kinds.is_empty() || kinds.contains(kind);
    let secret = keys.secret.iter().filter(matches).take(1);
    secret
        .chain(keys.public.iter().filter(matches).take(1))
        .chain(keys.private.iter().filter(matches).take(1))
        .map(|(_, key)| key)
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn every_mechanism_with_every_parameter_for_every_function() {
    let mut fixture = Fixture::start("");
    let mut connection = Connection::user(&fixture.address());
    let keys = keys(&mut connection);
    fixture.accept_changes();
    let other = keys.secret[0].1.clone();
    let (mut sent, mut succeeded) = (0_u32, 0_u32);
    let mut wrong_form_accepted = Vec::new();
    for row in MECHANISMS {
        let mut counts = std::collections::BTreeMap::new();
        for (form, parameter) in parameters(&other) {
            let form_matches = form == row.parameter;
            let counts = counts.entry(format!("{form:?}")).or_insert(0);
            *counts += 1;
            // For the parameter forms of other mechanisms, a sample is enough.
            if !form_matches && *counts % 24 != 1 {
                continue;
            }
            let mechanism = MechanismUse { mechanism: row.mechanism.number(), parameter };
            for key in matching_keys(&keys, row) {
                for (case, ask) in requests(key, &mechanism, &other) {
                    sent += 1;
                    match connection.ask(ask) {
                        Answer::Error(error) => {
                            let error = Error::from(error);
                            let fault = matches!(
                                error,
                                Error::Internal | Error::SelfTestFailed | Error::Unknown { .. }
                            );
                            assert!(!fault, "{} {case} {form:?}: {error:?}", row.name);
                        }
                        _ => {
                            succeeded += 1;
                            if form != ParameterForm::None && !form_matches {
                                wrong_form_accepted.push(format!("{} {case} {form:?}", row.name));
                            }
                        }
                    }
                }
            }
        }
        fixture.assert_alive(row.name);
    }
    wrong_form_accepted.dedup();
    assert!(
        wrong_form_accepted.is_empty(),
        "accepted a parameter of another mechanism: {wrong_form_accepted:?}"
    );
    assert!(sent > 50_000 && succeeded > 100, "{sent} sent, {succeeded} succeeded");
    // Unknown mechanism numbers.
    let key = &keys.secret[0].1;
    for number in [0x2, 0x4, 0x7fff_ffff, 0x8000_0002, u64::MAX] {
        let mechanism = MechanismUse { mechanism: number, parameter: None };
        for (case, ask) in requests(key, &mechanism, &other) {
            assert_eq!(
                connection.expect_error(case, ask),
                Error::MechanismInvalid(number),
                "{case}"
            );
        }
    }
    fixture.assert_unharmed("mechanisms");
}
