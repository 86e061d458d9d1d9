//! Key material in the HSM: what KMIP's attributes mean for it, and how it is generated.

mod certificate;
mod der_formats;
pub(crate) mod derivation;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod parameters;
pub(crate) mod template_object;
pub(crate) mod wrapping;

use casemate_crypto::{digest, ec};
use casemate_sdk::{
    AttributeType, Attributes, Client, Curve, KeyPairSpec, KeyType, MechanismType, Object, Refusal,
};

use crate::attributes::{AttributeList, rules};
use crate::enumerations::{Algorithm, HashingAlgorithm, KeyFormat, ObjectType, RecommendedCurve};
use crate::error::{Failure, Reason, Result};
use crate::lifecycle::{self, Use};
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

/// Two AES-256 keys.
const XTS_BYTES: u64 = 64;

pub(crate) fn algorithm(attributes: &AttributeList) -> Result<Algorithm> {
    attributes.get(rules::ALGORITHM).ok_or_else(|| {
        Failure::invalid_field("the Cryptographic Algorithm must be AES, 3DES, HMAC, RSA or EC")
    })
}

fn length(attributes: &AttributeList) -> Result<u64> {
    let bits = attributes.get::<i32>(rules::LENGTH).and_then(|bits| u64::try_from(bits).ok());
    bits.ok_or_else(|| Failure::invalid_field("the Cryptographic Length is missing or negative"))
}

/// The HSM's type for a symmetric key, and its bytes.
fn symmetric_form(attributes: &AttributeList) -> Result<(KeyType, u64)> {
    match (algorithm(attributes)?, length(attributes)?) {
        (Algorithm::Aes, bits @ (128 | 192 | 256)) => Ok((KeyType::Aes, bits / 8)),
        (Algorithm::TripleDes, 168 | 192) => Ok((KeyType::Des3, 24)),
        // Clients give other lengths to the two keys of XTS, and to the keys of a KDF.
        (Algorithm::Aes, bits @ 128..) if bits % 8 == 0 => Ok((KeyType::GenericSecret, bits / 8)),
        (algorithm, bits) if algorithm.hmac_hash().is_some() && bits % 8 == 0 => {
            Ok((KeyType::GenericSecret, bits / 8))
        }
        (algorithm, bits) => Err(no_such_key(algorithm, bits)),
    }
}

fn no_such_key(algorithm: Algorithm, bits: u64) -> Failure {
    let accepted = match algorithm {
        Algorithm::Aes => ": use 128, 192 or 256, or 512 for XTS",
        _ => "",
    };
    Failure::invalid_field(format!(
        "there is no symmetric {algorithm:?} key of {bits} bits{accepted}"
    ))
}

const fn flag(usage: Use) -> AttributeType {
    match usage {
        Use::Sign | Use::Mac => AttributeType::Sign,
        Use::Verify | Use::VerifyMac => AttributeType::Verify,
        Use::Encrypt => AttributeType::Encrypt,
        Use::Decrypt => AttributeType::Decrypt,
        Use::Wrap => AttributeType::Wrap,
        Use::Unwrap => AttributeType::Unwrap,
        Use::Derive => AttributeType::Derive,
    }
}

/// The HSM's attributes for a new key. It enforces Sensitive, Extractable and the usage mask too.
fn template(uid: &Uid, attributes: &AttributeList) -> Attributes {
    let mask = attributes.get::<i32>(rules::USAGE_MASK).unwrap_or(0);
    let kind = attributes.get(rules::OBJECT_TYPE);
    let possible: &[Use] = match kind {
        Some(ObjectType::PublicKey) => &[Use::Verify, Use::Encrypt, Use::Wrap],
        Some(ObjectType::PrivateKey) => &[Use::Sign, Use::Decrypt, Use::Unwrap],
        _ => &Use::ALL,
    };
    let template = possible.iter().fold(pending_key(uid), |template, usage| {
        let is_set = template.flag(flag(*usage)) == Some(true) || mask & *usage as i32 != 0;
        template.with_flag(flag(*usage), is_set)
    });
    if kind == Some(ObjectType::PublicKey) {
        return template;
    }
    template
        .with_flag(AttributeType::Sensitive, attributes.get(rules::SENSITIVE) == Some(true))
        .extractable(attributes.get(rules::EXTRACTABLE) != Some(false))
}

/// A readable key that exists only in this request, for bytes that the HSM must treat as a key.
fn temporary() -> Attributes {
    Attributes::new()
        .token(false)
        .extractable(true)
        .with_flag(AttributeType::Sensitive, false)
        .with_flag(AttributeType::Derive, true)
}

/// Calls the HSM with a key whose use the lifecycle has permitted.
pub(crate) fn using<T>(
    client: &Client,
    object: &Managed,
    usage: Use,
    call: impl Fn(&Object) -> casemate_sdk::Result<T>,
) -> Result<T> {
    if object.is_data {
        return Err(cannot(usage));
    }
    let mut key = Object::from_reference(object.key);
    let was_served = matches!(usage, Use::Sign | Use::Verify | Use::Encrypt | Use::Decrypt);
    match call(&key) {
        // Release 0.4 did not pass the other bits of the usage mask on to the HSM.
        Err(error)
            if !was_served
                && matches!(error.refusal(), Some(Refusal::KeyFunctionNotPermitted(_))) =>
        {
            client.set_attributes(&mut key, Attributes::new().with_flag(flag(usage), true))?;
            Ok(call(&key)?)
        }
        result => Ok(result?),
    }
}

pub(crate) fn cannot(usage: Use) -> Failure {
    Failure::new(Reason::IllegalOperation, format!("such an object cannot {}", usage.verb()))
}

/// Otherwise a client could repeat the request without the restriction, and fetch the result, or
/// compute the new key with the parent.
pub(crate) fn inherit_restrictions(parent: &Managed, new: &AttributeList) -> Result<()> {
    if !parent.attributes.is_restricted() {
        return Ok(());
    }
    let permits = |usage: &Use| lifecycle::permit_usage(&parent.attributes, *usage as i32).is_ok();
    if let Some(usage) = [Use::Encrypt, Use::Decrypt, Use::Mac].into_iter().find(permits) {
        return Err(Failure::denied(format!(
            "the key that this one comes from may also {}, which would reveal this one: \
             use a key whose Usage Mask lacks Encrypt, Decrypt and MAC Generate",
            usage.verb()
        )));
    }
    if !new.is_restricted() {
        let message = "the key that this one comes from stays in the HSM, so this one must too: \
                       set Sensitive, or Extractable to false";
        return Err(Failure::denied(message));
    }
    Ok(())
}

fn object(key: &Object, format: KeyFormat, attributes: AttributeList) -> Result<Managed> {
    let key = key.reference().ok_or(casemate_sdk::Error::UnexpectedReply)?;
    Ok(Managed::new(key, format, attributes))
}

/// Applies a new object's Key Format Type, and adds its Digest, which only a readable one has.
fn complete(client: &Client, mut object: Managed) -> Result<Managed> {
    if object.attributes.has(rules::KEY_FORMAT_TYPE) {
        let wanted = object.attributes.get(rules::KEY_FORMAT_TYPE);
        let wanted = wanted.filter(|it| object.wrapped.is_none() || *it == object.format);
        object.format = wanted.ok_or_else(export::unsupported_format)?;
        object.stated_format = None;
        object.attributes.0.retain(|it| it.name != rules::KEY_FORMAT_TYPE);
    }
    if !object.attributes.is_restricted() && !export::is_only_wrapped(&object) {
        let format = match object.format {
            KeyFormat::TransparentSymmetricKey => KeyFormat::Raw,
            format => format,
        };
        let hash = digest::sha256(&[&export::material(client, &object, format)?]);
        let fields = Structure::new()
            .with(Tag::HASHING_ALGORITHM, HashingAlgorithm::Sha256)
            .with(Tag::DIGEST_VALUE, &hash[..])
            .with(Tag::KEY_FORMAT_TYPE, format);
        object.attributes.set(rules::DIGEST, fields);
    }
    Ok(object)
}

fn managed(
    client: &Client,
    key: &Object,
    format: KeyFormat,
    attributes: AttributeList,
) -> Result<Managed> {
    complete(client, object(key, format, attributes)?)
}

pub(crate) fn generate_symmetric(
    client: &Client,
    uid: &Uid,
    attributes: AttributeList,
) -> Result<Managed> {
    let (key_type, bytes) = symmetric_form(&attributes)?;
    let mechanism = match (key_type, algorithm(&attributes)?) {
        (KeyType::Aes, _) => MechanismType::AesKeyGen,
        (KeyType::Des3, _) => MechanismType::Des3KeyGen,
        (_, Algorithm::Aes) if bytes != XTS_BYTES => {
            return Err(no_such_key(Algorithm::Aes, 8 * bytes));
        }
        _ => MechanismType::GenericSecretKeyGen,
    };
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
        algorithm if algorithm.is_elliptic() => {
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
