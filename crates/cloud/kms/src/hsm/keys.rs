//! Creating keys in a cluster. These functions block.
#![warn(clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use casemate_sdk::{
    AttributeType as A, Attributes, Buffer, Client, Error, KeyPair, KeyPairSpec, KeySpec, KeyType,
    Mechanism, MechanismType, MlKemParameterSet, Object, ObjectClass, Refusal, Result,
};
use der::Encode;
use der::asn1::{Any, BitStringRef, ObjectIdentifier};

use crate::limits::RSA_GENERATION_SECONDS;
use crate::model::algorithms::{Kind, Pair, Spec, Usage};
use crate::private_key;

const FINGERPRINT_LABEL: &[u8] = b"casemate/kms-material/v1";

/// A key that was just generated or unwrapped in a cluster.
pub(crate) struct Created {
    pub(crate) key: Object,
    /// SubjectPublicKeyInfo; empty for a secret key.
    pub(crate) public_key: Vec<u8>,
    /// For an imported key, a value that is the same exactly if the material is the same.
    pub(crate) fingerprint: Option<Vec<u8>>,
}

/// The usage attributes that a KMS key needs.
pub(crate) const fn functions(spec: Spec, usage: Usage) -> &'static [A] {
    match (spec, usage) {
        (Spec::Symmetric, _) => &[A::Encrypt, A::Decrypt],
        (_, Usage::Encrypt) => &[A::Decrypt],
        (_, Usage::Sign) => &[A::Sign],
        (_, Usage::Mac) => &[A::Sign, A::Verify],
        (_, Usage::Agree) => &[A::Derive],
        (_, Usage::Encapsulate) => &[A::Decapsulate],
    }
}

/// The template for a sensitive, non-extractable token key that permits only `functions`.
/// The key is neither modifiable nor copyable, so that a thief of KMS's login cannot give it others.
pub(crate) fn template(spec: Spec, functions: &[A], label: &str) -> Attributes {
    let all: &[A] = match spec.pair() {
        Some(_) => &[A::Decrypt, A::Sign, A::Unwrap, A::Derive, A::Decapsulate],
        None => &[A::Encrypt, A::Decrypt, A::Sign, A::Verify, A::Wrap, A::Unwrap, A::Derive],
    };
    let key = Attributes::new().token(true).label(label).extractable(false);
    let key = key.with_flag(A::Sensitive, true);
    let key = key.with_flag(A::Modifiable, false).with_flag(A::Copyable, false);
    all.iter()
        .fold(key, |key, function| key.with_flag(*function, functions.contains(function)))
}

/// The template for a session key with a value that KMS reads and returns to the caller.
fn readable() -> Attributes {
    Attributes::new().extractable(true).with_flag(A::Sensitive, false)
}

pub(crate) fn shared_secret_template(bytes: usize) -> Attributes {
    let secret = readable().class(ObjectClass::SecretKey).key_type(KeyType::GenericSecret);
    secret.with_number(A::ValueLen, bytes as u64)
}

fn generate_pair(client: &Client, spec: KeyPairSpec, private: Attributes) -> Result<KeyPair> {
    let is_rsa = matches!(spec, KeyPairSpec::Rsa { .. });
    let deadline =
        if is_rsa { Duration::from_secs(RSA_GENERATION_SECONDS) } else { client.config().deadline };
    client.generate_key_pair_within(spec, Attributes::new(), private, deadline)
}

fn unsupported_kind() -> Error {
    Refusal::TemplateInconsistent(A::KeyType.number()).into()
}

pub(crate) fn generate(client: &Client, spec: Spec, template: Attributes) -> Result<Created> {
    let (public_key, key) = match spec.kind().ok_or_else(unsupported_kind)? {
        Kind::Pair(pair) => {
            let spec = pair.sdk_spec();
            let pair = generate_pair(client, spec, template)?;
            (public_key_der(client, spec, &pair)?, pair.private.into())
        }
        Kind::Aes256 => (vec![], client.generate_key(KeySpec::Aes256, template)?.into()),
        Kind::Hmac { bytes, .. } => {
            let spec = KeySpec::GenericSecret { bytes: bytes as u64 };
            (vec![], client.generate_key(spec, template)?.into())
        }
    };
    Ok(Created { key, public_key, fingerprint: None })
}

/// Unwraps imported material, and checks that it is a key of `spec`.
pub(crate) fn unwrap(
    client: &Client,
    wrapping_key: &Object,
    mechanism: Mechanism,
    wrapped: &[u8],
    spec: Spec,
    template: Attributes,
) -> Result<Created> {
    let class = spec.pair().map_or(ObjectClass::SecretKey, |_| ObjectClass::PrivateKey);
    let kind = spec.kind().ok_or_else(unsupported_kind)?;
    let template = match kind {
        Kind::Aes256 => template.key_type(KeyType::Aes),
        Kind::Hmac { .. } => template.key_type(KeyType::GenericSecret),
        Kind::Pair(Pair::Rsa { .. }) => template.key_type(KeyType::Rsa),
        Kind::Pair(Pair::Ec(curve)) => template.key_type(curve.key_type()),
        Kind::Pair(Pair::MlDsa(set)) => {
            template.key_type(KeyType::MlDsa).with_number(A::ParameterSet, set as u64)
        }
        Kind::Pair(Pair::MlKem(_)) => return Err(unsupported_kind()),
    };

    let key = client.unwrap_key(wrapping_key, mechanism, wrapped, template.class(class))?;
    if !matches_kind(&client.attributes(&key, &[A::ValueLen, A::Modulus, A::EcParams])?, kind) {
        return Err(Refusal::WrappedKeyInvalid.into());
    }

    // A secret key cannot be read, so its fingerprint is the MAC of a fixed text.
    let fingerprint = match kind {
        Kind::Pair(_) => client.public_key_der(&key)?,
        Kind::Aes256 => client.sign(&key, MechanismType::AesCmac, FINGERPRINT_LABEL)?,
        Kind::Hmac { .. } => client.sign(&key, MechanismType::Sha256Hmac, FINGERPRINT_LABEL)?,
    };
    let public_key = spec.pair().map(|_| fingerprint.to_vec()).unwrap_or_default();
    Ok(Created { key, public_key, fingerprint: Some(fingerprint.to_vec()) })
}

fn matches_kind(key: &Attributes, kind: Kind) -> bool {
    let length = key.number(A::ValueLen).unwrap_or(0);
    match kind {
        Kind::Aes256 => length == Kind::AES_256_BYTES as u64,
        Kind::Hmac { bytes, bytes_max } => (bytes as u64..=bytes_max as u64).contains(&length),
        Kind::Pair(Pair::Rsa { bits }) => {
            key.bytes(A::Modulus).is_some_and(|it| it.len() as u64 == bits / 8)
        }
        Kind::Pair(Pair::Ec(curve)) => key.bytes(A::EcParams) == Some(curve.ec_params()),
        // The HSM has checked the parameter set.
        Kind::Pair(Pair::MlDsa(_)) => true,
        Kind::Pair(Pair::MlKem(_)) => false,
    }
}

/// Generates a data key pair, and returns its SubjectPublicKeyInfo and PKCS#8.
pub(crate) fn generate_data_key_pair(
    client: &Client,
    spec: KeyPairSpec,
) -> Result<(Vec<u8>, Buffer)> {
    let pair = generate_pair(client, spec, readable())?;
    let numbers = Vec::from_iter(private_key::attributes(spec).iter().map(|it| it.number()));
    let values = client.attribute_values(&pair.private, &numbers)?;
    let values = values.into_iter().collect::<std::result::Result<Vec<_>, _>>()?;

    let public = public_key_der(client, spec, &pair)?;
    let private = private_key::pkcs8(spec, &public, &values).ok_or(Error::UnexpectedReply)?;
    Ok((public, private))
}

/// The AlgorithmIdentifier of an ML-KEM parameter set, which consists only of an OID.
fn ml_kem_algorithm(set: MlKemParameterSet) -> der::Result<[ObjectIdentifier; 1]> {
    const KEMS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.4");
    Ok([KEMS.push_arc(set as u32)?])
}

fn public_key_der(client: &Client, spec: KeyPairSpec, pair: &KeyPair) -> Result<Vec<u8>> {
    let KeyPairSpec::MlKem(set) = spec else {
        return Ok(client.public_key_der(&pair.public)?.to_vec());
    };
    let value = client.attribute(&pair.public, A::Value)?;
    let encode = || {
        let bits = Any::encode_from(&BitStringRef::from_bytes(&value)?)?;
        [Any::encode_from(&ml_kem_algorithm(set)?)?, bits].to_der()
    };
    encode().or(Err(Error::UnexpectedReply))
}
