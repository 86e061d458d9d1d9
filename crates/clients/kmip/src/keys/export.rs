//! Reads key material from the HSM, as the object that Get returns.

use casemate_crypto::{Secret, ec, rsa};
use casemate_sdk::{AttributeType, Client, Curve, Object};

use super::der_formats::{self, Der};
use super::{CURVES, algorithm, template_object};
use crate::attributes::rules;
use crate::enumerations::{Algorithm, CertificateType, KeyFormat, ObjectType};
use crate::error::{Failure, Reason, Result};
use crate::store::{Managed, Wrapped};
use crate::ttlv::{Item, Structure, Tag, Value};

pub(crate) fn object_type(object: &Managed) -> Result<ObjectType> {
    object
        .attributes
        .get(rules::OBJECT_TYPE)
        .ok_or_else(|| Failure::unsupported("this object type"))
}

pub(crate) fn unsupported_format() -> Failure {
    let message = "use Raw for symmetric keys, Opaque for secrets, PKCS#1, PKCS#8 or ECPrivateKey \
                   for private keys, and PKCS#1 or X.509 for public keys";
    Failure::new(Reason::KeyFormatTypeNotSupported, message)
}

/// Checks that a key may leave the HSM, in plaintext or wrapped.
pub(crate) fn permit(object: &Managed) -> Result<()> {
    if object.attributes.get(rules::EXTRACTABLE) == Some(false) {
        Err(Failure::new(Reason::NotExtractable, "the object is not extractable"))
    } else if object.attributes.get(rules::SENSITIVE) == Some(true) {
        Err(Failure::new(Reason::Sensitive, "the object is sensitive"))
    } else {
        Ok(())
    }
}

/// Whether the key was registered wrapped, and not unwrapped.
pub(super) const fn is_only_wrapped(object: &Managed) -> bool {
    object.is_data && object.wrapped.is_some()
}

/// Returns the Key Value. Veeam fails on attributes inside it, so there are none.
pub(super) fn key_value(client: &Client, object: &Managed, format: KeyFormat) -> Result<Structure> {
    let mut value = Value::Bytes(material(client, object, format)?);
    if format == KeyFormat::TransparentSymmetricKey {
        value = Structure::new().with(Tag::KEY, value).into();
    }
    Ok(Structure::new().with(Tag::KEY_MATERIAL, value))
}

/// Returns the structure of the object's type, with `wrapped` in place of the plaintext. `stated`
/// is the Key Format Type that it names for the material in `format`.
pub(crate) fn item(
    client: &Client,
    object: &Managed,
    format: KeyFormat,
    stated: KeyFormat,
    wrapped: Option<Wrapped>,
) -> Result<Item> {
    permit(object)?;
    let kind = object_type(object)?;
    let content = || material(client, object, format).map(Value::Bytes);
    let fields = match kind {
        ObjectType::Certificate => Structure::new()
            .with(Tag::CERTIFICATE_TYPE, CertificateType::X509)
            .with(Tag::CERTIFICATE_VALUE, content()?),
        ObjectType::OpaqueObject => Structure::new()
            .with_each(Tag::OPAQUE_DATA_TYPE, object.secret_type)
            .with(Tag::OPAQUE_DATA_VALUE, content()?),
        ObjectType::Template => template_object::fields(&material(client, object, format)?)?,
        _ => {
            let (value, wrapping) = match wrapped {
                Some(Wrapped { value, data }) => (value, Some(data)),
                None => (key_value(client, object, format)?.into(), None),
            };
            let described = |name| {
                object
                    .attributes
                    .get::<&Value>(name)
                    .filter(|_| kind != ObjectType::SecretData)
                    .cloned()
            };
            let block = Structure::new()
                .with(Tag::KEY_FORMAT_TYPE, stated)
                .with(Tag::KEY_VALUE, value)
                .with_each(Tag::CRYPTOGRAPHIC_ALGORITHM, described(rules::ALGORITHM))
                .with_each(Tag::CRYPTOGRAPHIC_LENGTH, described(rules::LENGTH))
                .with_each(Tag::KEY_WRAPPING_DATA, wrapping);
            Structure::new()
                .with_each(Tag::SECRET_DATA_TYPE, object.secret_type)
                .with(Tag::KEY_BLOCK, block)
        }
    };
    Ok(Item::new(kind.tag(), fields))
}

pub(crate) fn material(client: &Client, object: &Managed, format: KeyFormat) -> Result<Der> {
    use KeyFormat::{EcPrivateKey, Opaque, Pkcs1, Pkcs8, Raw, TransparentSymmetricKey, X509};
    permit(object)?;
    if is_only_wrapped(object) {
        let message = "the key was registered under a wrapping key that the server could not use";
        return Err(Failure::new(Reason::IllegalOperation, message));
    }
    let key = Object::from_reference(object.key);
    let is_rsa = algorithm(&object.attributes) == Ok(Algorithm::Rsa);
    let encoded = match (object_type(object)?, format, is_rsa) {
        (ObjectType::SymmetricKey, Raw | Opaque | TransparentSymmetricKey, _)
        | (
            ObjectType::SecretData | ObjectType::OpaqueObject | ObjectType::Template,
            Raw | Opaque,
            _,
        )
        | (ObjectType::Certificate, Raw | X509, _) => {
            Some(client.attribute(&key, AttributeType::Value)?.to_vec().into())
        }
        (ObjectType::PublicKey, X509, _) => Some(client.public_key_der(&key)?.to_vec().into()),
        (ObjectType::PublicKey, Pkcs1, true) => {
            der_formats::pkcs1_from_spki(&client.public_key_der(&key)?)
        }
        (ObjectType::PrivateKey, Pkcs8, true) => Some(rsa_pkcs8(client, &key)?),
        (ObjectType::PrivateKey, Pkcs1, true) => {
            der_formats::pkcs1_from_pkcs8(&rsa_pkcs8(client, &key)?)
        }
        (ObjectType::PrivateKey, Pkcs8, false) => Some(ec_pkcs8(client, &key)?.0),
        (ObjectType::PrivateKey, EcPrivateKey, false) => {
            let (pkcs8, curve) = ec_pkcs8(client, &key)?;
            der_formats::sec1_from_pkcs8(&pkcs8, curve)
        }
        _ => return Err(unsupported_format()),
    };
    encoded.ok_or_else(not_encodable)
}

fn not_encodable() -> Failure {
    Failure::new(Reason::GeneralFailure, "the HSM returned a key that cannot be encoded")
}

fn secrets<const N: usize>(
    client: &Client,
    key: &Object,
    wanted: [AttributeType; N],
) -> Result<[Secret; N]> {
    let mut secrets = Vec::new();
    for value in client.attribute_values(key, &wanted.map(AttributeType::number))? {
        secrets.push(Secret::from_slice(&value.map_err(casemate_sdk::Error::from)?));
    }
    secrets.try_into().ok().ok_or_else(not_encodable)
}

fn rsa_pkcs8(client: &Client, key: &Object) -> Result<Der> {
    use AttributeType as A;
    let wanted = [
        A::Modulus,
        A::PublicExponent,
        A::PrivateExponent,
        A::Prime1,
        A::Prime2,
        A::Exponent1,
        A::Exponent2,
        A::Coefficient,
    ];
    let [n, e, private_exponent, prime_1, prime_2, exponent_1, exponent_2, coefficient] =
        secrets(client, key, wanted)?;
    let parts = rsa::Components {
        modulus: n.expose().to_vec(),
        public_exponent: e.expose().to_vec(),
        private_exponent,
        prime_1,
        prime_2,
        exponent_1,
        exponent_2,
        coefficient,
    };
    let pkcs8 = rsa::PrivateKey::from_components(&parts).and_then(|key| key.to_pkcs8());
    Ok(pkcs8.ok().ok_or_else(not_encodable)?.expose().to_vec().into())
}

fn ec_pkcs8(client: &Client, key: &Object) -> Result<(Der, Curve)> {
    let [parameters, scalar] =
        secrets(client, key, [AttributeType::EcParams, AttributeType::Value])?;
    let curve = Curve::from_ec_params(parameters.expose());
    let (_, curve, group, _) =
        CURVES.into_iter().find(|row| Some(row.1) == curve).ok_or_else(not_encodable)?;
    let pkcs8 = ec::PrivateKey::from_scalar(group, scalar.expose()).and_then(|key| key.to_pkcs8());
    Ok((pkcs8.ok().ok_or_else(not_encodable)?.expose().to_vec().into(), curve))
}
