//! Key material in the HSM: what KMIP's attributes mean for it, and how it is generated.

mod der_formats;
pub(crate) mod export;
pub(crate) mod import;

use casemate_crypto::{digest, ec};
use casemate_sdk::{
    AttributeType, Attributes, Client, Curve, KeyPairSpec, KeyType, MechanismType, Object,
};

use crate::attributes::{AttributeList, rules};
use crate::enumerations::{
    Algorithm, HashingAlgorithm, KeyFormat, ObjectType, RecommendedCurve, usage,
};
use crate::error::{Failure, Result};
use crate::store::cluster::pending_key;
use crate::store::{Managed, Uid};
use crate::ttlv::{Structure, Tag};

/// P-256 comes before secp256k1, so that it is the curve of 256 bits.
const CURVES: [(RecommendedCurve, Curve, ec::Curve, i32); 5] = [
    (RecommendedCurve::P224, Curve::P224, ec::Curve::P224, 224),
    (RecommendedCurve::P256, Curve::P256, ec::Curve::P256, 256),
    (RecommendedCurve::P384, Curve::P384, ec::Curve::P384, 384),
    (RecommendedCurve::P521, Curve::P521, ec::Curve::P521, 521),
    (RecommendedCurve::Secp256k1, Curve::Secp256k1, ec::Curve::Secp256k1, 256),
];

pub(crate) fn algorithm(attributes: &AttributeList) -> Result<Algorithm> {
    attributes.get(rules::ALGORITHM).ok_or_else(|| {
        Failure::invalid_field("the Cryptographic Algorithm must be AES, 3DES, HMAC, RSA or EC")
    })
}

fn length(attributes: &AttributeList) -> Result<u64> {
    let bits = attributes.get::<i32>(rules::LENGTH).and_then(|bits| u64::try_from(bits).ok());
    bits.ok_or_else(|| Failure::invalid_field("the Cryptographic Length is missing or negative"))
}

const fn is_elliptic(algorithm: Algorithm) -> bool {
    matches!(algorithm, Algorithm::Ec | Algorithm::Ecdsa | Algorithm::Ecdh)
}

/// The type of a symmetric key, the mechanism that generates it, and its bytes.
fn symmetric_form(attributes: &AttributeList) -> Result<(KeyType, MechanismType, u64)> {
    use Algorithm::{HmacSha1, HmacSha224, HmacSha256, HmacSha384, HmacSha512};
    match (algorithm(attributes)?, length(attributes)?) {
        (Algorithm::Aes, bits @ (128 | 192 | 256)) => {
            Ok((KeyType::Aes, MechanismType::AesKeyGen, bits / 8))
        }
        (Algorithm::TripleDes, 168 | 192) => Ok((KeyType::Des3, MechanismType::Des3KeyGen, 24)),
        (HmacSha1 | HmacSha224 | HmacSha256 | HmacSha384 | HmacSha512, bits) if bits % 8 == 0 => {
            Ok((KeyType::GenericSecret, MechanismType::GenericSecretKeyGen, bits / 8))
        }
        (algorithm, bits) => Err(Failure::invalid_field(format!(
            "there is no symmetric {algorithm:?} key of {bits} bits"
        ))),
    }
}

/// The HSM's attributes for a new key. It enforces Sensitive, Extractable and the usage mask too.
fn template(uid: &Uid, attributes: &AttributeList) -> Attributes {
    let mask = attributes.get::<i32>(rules::USAGE_MASK).unwrap_or(0);
    let kind = attributes.get(rules::OBJECT_TYPE);
    let (is_public, is_private) =
        (kind == Some(ObjectType::PublicKey), kind == Some(ObjectType::PrivateKey));
    let template = pending_key(uid)
        .with_flag(AttributeType::Encrypt, !is_private && mask & usage::ENCRYPT != 0)
        .with_flag(AttributeType::Decrypt, !is_public && mask & usage::DECRYPT != 0)
        .with_flag(AttributeType::Sign, !is_public && mask & usage::SIGN != 0)
        .with_flag(AttributeType::Verify, !is_private && mask & usage::VERIFY != 0);
    if is_public {
        return template;
    }
    template
        .with_flag(AttributeType::Sensitive, attributes.get(rules::SENSITIVE) == Some(true))
        .extractable(attributes.get(rules::EXTRACTABLE) != Some(false))
}

/// Completes a new object with its Digest, which only a readable key has.
fn managed(
    client: &Client,
    key: &Object,
    format: KeyFormat,
    attributes: AttributeList,
) -> Result<Managed> {
    let key = key.reference().ok_or(casemate_sdk::Error::UnexpectedReply)?;
    let mut object = Managed { key, format, secret_type: None, attributes };
    if export::permit(&object).is_ok() {
        let format =
            if format == KeyFormat::TransparentSymmetricKey { KeyFormat::Raw } else { format };
        let hash = digest::sha256(&[&export::material(client, &object, format)?]);
        let fields = Structure::new()
            .with(Tag::HASHING_ALGORITHM, HashingAlgorithm::Sha256)
            .with(Tag::DIGEST_VALUE, &hash[..])
            .with(Tag::KEY_FORMAT_TYPE, format);
        object.attributes.set(rules::DIGEST, fields);
    }
    Ok(object)
}

pub(crate) fn generate_symmetric(
    client: &Client,
    uid: &Uid,
    attributes: AttributeList,
) -> Result<Managed> {
    let (key_type, mechanism, bytes) = symmetric_form(&attributes)?;
    let mut template = template(uid, &attributes);
    if key_type != KeyType::Des3 {
        template = template.with_number(AttributeType::ValueLen, bytes);
    }
    managed(client, &*client.generate_key_with(mechanism, template)?, KeyFormat::Raw, attributes)
}

/// Returns the private half first.
pub(crate) fn generate_pair(
    client: &Client,
    uid: &Uid,
    mut private: AttributeList,
    mut public: AttributeList,
) -> Result<Vec<Managed>> {
    let spec = pair_spec(&mut private)?;
    if pair_spec(&mut public)? != spec {
        return Err(Failure::invalid_field("the halves of the pair differ in algorithm or length"));
    }
    let pair = client.generate_key_pair(
        spec,
        template(&uid.public_half(), &public),
        template(uid, &private),
    )?;
    let (private_format, public_format) = match spec {
        KeyPairSpec::Rsa { .. } => (KeyFormat::Pkcs1, KeyFormat::Pkcs1),
        _ => (KeyFormat::Pkcs8, KeyFormat::X509),
    };
    Ok(vec![
        managed(client, &pair.private, private_format, private)?,
        managed(client, &pair.public, public_format, public)?,
    ])
}

/// Also sets the length, if the curve implies it.
fn pair_spec(attributes: &mut AttributeList) -> Result<KeyPairSpec> {
    match algorithm(attributes)? {
        Algorithm::Rsa => Ok(KeyPairSpec::Rsa { bits: length(attributes)? }),
        algorithm if is_elliptic(algorithm) => {
            let parameters = attributes.get::<&Structure>(rules::DOMAIN_PARAMETERS);
            let named =
                parameters.map(|it| it.optional(Tag::RECOMMENDED_CURVE)).transpose()?.flatten();
            let found = match named {
                Some(named) => CURVES.into_iter().find(|row| row.0 == named),
                None => CURVES.into_iter().find(|row| Some(row.3) == attributes.get(rules::LENGTH)),
            };
            let (_, curve, _, bits) = found.ok_or_else(|| {
                Failure::invalid_field("name a curve: P-224, P-256, P-384, P-521 or secp256k1")
            })?;
            attributes.agree(rules::LENGTH, bits)?;
            Ok(KeyPairSpec::Ec(curve))
        }
        algorithm => Err(Failure::invalid_field(format!("{algorithm:?} has no key pairs"))),
    }
}
