//! A crypto user who keeps their keys while the cluster's mode changes.

use std::sync::Arc;

use bytes::Bytes;
use casemate_protocol::mechanisms::{Functions, MechanismRow};
use casemate_protocol::messages::{
    Answer, Ask, DeriveKey, GenerateKey, GenerateKeyPair, GetAttributes, MechanismUse,
    ObjectReference, Operation, Parameter, UnwrapKey, Verify, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Error, KeyType, Mechanism, ObjectClass, Role, Template,
};

use super::values::Key;
use crate::tests::one_hsm::{Connection, Hsm, describe};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    NonFips,
    DenyList,
    AllowList,
}

/// One request.
#[derive(Clone)]
pub(super) struct Probe {
    pub(super) row: &'static MechanismRow,
    pub(super) function: Functions,
    pub(super) key: Key,
    pub(super) parameter: Option<Parameter>,
    pub(super) input: Vec<u8>,
    /// The type and length of a new secret key.
    pub(super) result: (Option<KeyType>, Option<u64>),
}

pub(super) struct User {
    hsm: Hsm,
    connection: Connection,
    /// The public and the private key, or a secret key twice.
    keys: Vec<(Key, [ObjectReference; 2])>,
}

fn flags(flags: &[AttributeType]) -> Template {
    Template { attributes: flags.iter().map(|&flag| Attribute::flag(flag, true)).collect() }
}

fn typed(template: Template, class: ObjectClass, key_type: KeyType) -> Template {
    template
        .with(Attribute::number(AttributeType::Class, class.number()))
        .with(Attribute::number(AttributeType::KeyType, key_type.number()))
}

fn generation(key: &Key, by: Option<Mechanism>) -> Ask {
    let (usual, size) = match key {
        Key::Rsa(bits) => {
            (Mechanism::RsaPkcsKeyPairGen, Attribute::number(AttributeType::ModulusBits, *bits))
        }
        Key::Curve(curve) => {
            let by = match curve.key_type() {
                KeyType::EcEdwards => Mechanism::EcEdwardsKeyPairGen,
                KeyType::EcMontgomery => Mechanism::EcMontgomeryKeyPairGen,
                _ => Mechanism::EcKeyPairGen,
            };
            (by, Attribute::new(AttributeType::EcParams, curve.ec_params()))
        }
        Key::ParameterSet(key_type, set) => {
            let is_kem = *key_type == KeyType::MlKem;
            let by = if is_kem { Mechanism::MlKemKeyPairGen } else { Mechanism::MlDsaKeyPairGen };
            (by, Attribute::number(AttributeType::ParameterSet, *set))
        }
        other => panic!("{other:?} is imported"),
    };
    Ask::GenerateKeyPair(GenerateKeyPair {
        mechanism: Some(MechanismUse { mechanism: by.unwrap_or(usual).number(), parameter: None }),
        public: Some(flags(&[AttributeType::Wrap]).with(size)),
        private: Some(flags(&[AttributeType::Derive, AttributeType::Unwrap])),
    })
}

fn creation(key: &Key) -> Ask {
    use AttributeType as A;
    match key {
        Key::Secret(key_type, value) => {
            let uses = flags(&[A::Sign, A::Verify, A::Wrap, A::Unwrap, A::Derive, A::Extractable]);
            let key = typed(uses, ObjectClass::SecretKey, *key_type);
            Ask::CreateObject(key.with(Attribute::new(A::Value, value.clone())))
        }
        Key::RsaPublic(bits) => {
            let mut modulus = vec![0x35; bits.div_ceil(8)];
            modulus[0] = 1 << ((bits - 1) % 8);
            Ask::CreateObject(
                typed(Template::default(), ObjectClass::PublicKey, KeyType::Rsa)
                    .with(Attribute::new(A::Modulus, modulus))
                    .with(Attribute::new(A::PublicExponent, [1, 0, 1])),
            )
        }
        pair => generation(pair, None),
    }
}

impl User {
    pub(super) fn new() -> Self {
        let mut hsm = Hsm::active();
        let connection = hsm.log_in("app", Role::CryptoUser);
        Self { hsm, connection, keys: Vec::new() }
    }

    pub(super) fn ask(&mut self, mode: Mode, ask: Ask) -> Result<Answer, Error> {
        let state = &mut self.hsm.applier.state;
        Arc::make_mut(state.cluster.as_mut().unwrap()).settings.fips_mode = mode != Mode::NonFips;
        state.approved_digests_only = mode != Mode::NonFips;
        state.fips_allow_list = mode == Mode::AllowList;
        self.hsm.applier.publish();
        match self.connection.ask(&mut self.hsm, ask) {
            Answer::Error(error) => Err(error.into()),
            answer => Ok(answer),
        }
    }

    fn keys(&mut self, key: &Key) -> [ObjectReference; 2] {
        if let Some((_, keys)) = self.keys.iter().find(|(known, _)| known == key) {
            return keys.clone();
        }
        let made = match self.ask(Mode::NonFips, creation(key)).unwrap() {
            Answer::Made(made) => [made.clone(), made],
            Answer::PairMade(pair) => [pair.public.unwrap(), pair.private.unwrap()],
            answer => panic!("{}", describe(&answer)),
        };
        let keys = made.map(|made| made.object.unwrap());
        self.keys.push((key.clone(), keys.clone()));
        keys
    }

    /// A key to wrap, or to concatenate.
    pub(super) fn other_key(&mut self) -> ObjectReference {
        let [key, _] = self.keys(&Key::Secret(KeyType::GenericSecret, vec![9; 32]));
        key
    }

    fn point(&mut self, object: Option<ObjectReference>) -> Vec<u8> {
        let request = GetAttributes { object, attributes: vec![AttributeType::EcPoint.number()] };
        match self.ask(Mode::NonFips, Ask::GetAttributes(request)).unwrap() {
            Answer::Attributes(mut found) => found.attributes.remove(0).value,
            answer => panic!("{}", describe(&answer)),
        }
    }

    /// Returns the signature or ciphertext that a function consumes, and its generated IV.
    fn consumed(&mut self, probe: &Probe) -> (Bytes, Bytes) {
        let function = match probe.function {
            Functions::VERIFY => Functions::SIGN,
            Functions::DECRYPT => Functions::ENCRYPT,
            Functions::UNWRAP => Functions::WRAP,
            Functions::DECAPSULATE => Functions::ENCAPSULATE,
            _ => return Default::default(),
        };
        let request = self.request(&Probe { function, ..probe.clone() });
        match self.ask(Mode::NonFips, request) {
            Ok(Answer::Data(data)) => (data.data, data.iv),
            Ok(Answer::Encapsulated(made)) => (made.ciphertext, Bytes::new()),
            other => panic!("{} {function:?}: {:?}", probe.row.name, other.err()),
        }
    }

    pub(super) fn request(&mut self, probe: &Probe) -> Ask {
        let &Probe { row, function, result: (key_type, length), .. } = probe;
        let mut template = Template::default();
        let number = |attribute, it: Option<u64>| it.map(|it| Attribute::number(attribute, it));
        template.attributes.extend(number(AttributeType::KeyType, key_type.map(KeyType::number)));
        template.attributes.extend(number(AttributeType::ValueLen, length));
        let by = |parameter| Some(MechanismUse { mechanism: row.mechanism.number(), parameter });
        let (mut parameter, template) = (probe.parameter.clone(), Some(template));
        if function == Functions::GENERATE {
            return Ask::GenerateKey(GenerateKey { mechanism: by(parameter), template });
        }
        if function == Functions::GENERATE_KEY_PAIR {
            return generation(&probe.key, Some(row.mechanism));
        }
        let [public, private] = self.keys(&probe.key).map(Some);
        let (wrapped, iv) = self.consumed(probe);
        match &mut parameter {
            Some(Parameter::Gcm(gcm)) if !iv.is_empty() => gcm.iv = iv.to_vec(),
            Some(Parameter::Ecdh(ecdh)) => ecdh.public = self.point(public.clone()),
            _ => {}
        }
        let (mechanism, input) = (by(parameter), Bytes::from(probe.input.clone()));
        let operation = |key, data| Operation {
            key,
            mechanism: mechanism.clone(),
            data,
            ..Operation::default()
        };
        match function {
            Functions::SIGN => Ask::Sign(operation(private, input)),
            Functions::VERIFY => Ask::Verify(Verify {
                operation: Some(operation(public, input)),
                signature: wrapped,
            }),
            Functions::ENCRYPT => Ask::Encrypt(operation(public, input)),
            Functions::DECRYPT => Ask::Decrypt(operation(private, wrapped)),
            Functions::WRAP => Ask::WrapKey(WrapKey {
                wrapping_key: public,
                mechanism,
                key: Some(self.other_key()),
            }),
            Functions::UNWRAP => {
                let secret = |it| typed(it, ObjectClass::SecretKey, KeyType::GenericSecret);
                let template = template.map(secret);
                Ask::UnwrapKey(UnwrapKey { unwrapping_key: private, mechanism, wrapped, template })
            }
            Functions::DERIVE => {
                Ask::DeriveKey(DeriveKey { base_key: private, mechanism, template })
            }
            Functions::ENCAPSULATE => {
                Ask::Encapsulate(DeriveKey { base_key: public, mechanism, template })
            }
            Functions::DECAPSULATE => Ask::Decapsulate(UnwrapKey {
                unwrapping_key: private,
                mechanism,
                wrapped,
                template,
            }),
            other => panic!("{other:?}"),
        }
    }
}
