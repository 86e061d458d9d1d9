//! Wraps and unwraps keys in the HSM.

use casemate_sdk::limits::SECRET_BYTES_MAX;
use casemate_sdk::{
    AttributeType, Attributes, Client, KeyType, Mechanism, MechanismType, Object, ObjectClass,
};

use super::{algorithm, cannot, export, parameters, temporary, using};
use crate::attributes::rules;
use crate::enumerations::{
    Algorithm, BlockCipherMode, EncodingOption, KeyFormat, ObjectType, Padding, WrappingMethod,
};
use crate::error::{Failure, Reason, Result};
use crate::lifecycle::Use;
use crate::store::{Managed, Wrapped};
use crate::ttlv::{FromValue, Item, Structure, Tag, Value, codec};

/// A key-encryption key, and how one request uses it.
pub(crate) struct WrappingKey {
    pub(crate) object: Managed,
    pub(super) encoding: EncodingOption,
    mechanism: Mechanism,
    /// The Key Wrapping Data that describes the result.
    data: Structure,
    /// Whether the request is one that the standard refuses and PyKMIP's server answers.
    follows_pykmip: bool,
}

/// The identifier in a Key Wrapping Specification or in Key Wrapping Data.
pub(crate) fn identifier(wrapping: &Structure) -> Result<&str> {
    wrapping
        .required::<&Structure>(Tag::ENCRYPTION_KEY_INFORMATION)?
        .required(Tag::UNIQUE_IDENTIFIER)
}

/// Whether a set of a key's Cryptographic Parameters has all that are `requested`.
fn permits(own: &Structure, requested: &Structure) -> bool {
    requested.0.iter().all(|it| own.0.contains(it))
}

/// The first of the requested parameters and the key's `own` that names a Block Cipher Mode. Those
/// of the key's that permit the request come before the others.
fn naming_a_mode<'a>(requested: &'a Structure, own: &[&'a Structure]) -> Option<&'a Structure> {
    let permitting = own.iter().filter(|it| permits(it, requested));
    [&requested]
        .into_iter()
        .chain(permitting)
        .chain(own)
        .copied()
        .find(|it| it.has(Tag::BLOCK_CIPHER_MODE))
}

/// Adds the default mode to Key Wrapping Data. PyKMIP cannot read data without parameters.
fn state_default_mode(data: &mut Structure, identifier: &str, parameters: Structure) {
    let information = Structure::new()
        .with(Tag::UNIQUE_IDENTIFIER, identifier)
        .with(Tag::CRYPTOGRAPHIC_PARAMETERS, parameters);
    if let Some(item) = data.0.iter_mut().find(|it| it.tag == Tag::ENCRYPTION_KEY_INFORMATION) {
        item.value = information.into();
    }
}

/// Only authenticated modes, so that unwrapping is no padding oracle.
fn mechanism(key: &Managed, parameters: &Structure, usage: Use) -> Result<Mechanism> {
    let mode = parameters.optional(Tag::BLOCK_CIPHER_MODE).ok().flatten();
    match (export::object_type(key)?, algorithm(&key.attributes).ok(), usage) {
        (ObjectType::SymmetricKey, Some(Algorithm::Aes), _) => match mode {
            Some(BlockCipherMode::KeyWrap) => Ok(MechanismType::AesKeyWrap.into()),
            Some(BlockCipherMode::KeyWrapPadding) => Ok(MechanismType::AesKeyWrapKwp.into()),
            _ => Err(Failure::invalid_field(
                "use the Block Cipher Mode NIST Key Wrap or AES Key Wrap Padding",
            )),
        },
        (ObjectType::PublicKey, Some(Algorithm::Rsa), Use::Wrap)
        | (ObjectType::PrivateKey, Some(Algorithm::Rsa), Use::Unwrap) => {
            if parameters.optional(Tag::PADDING_METHOD)? != Some(Padding::Oaep) {
                return Err(Failure::invalid_field("RSA wraps keys with the Padding Method OAEP"));
            }
            parameters::rsa_encryption(parameters)
        }
        _ => Err(cannot(usage)),
    }
}

impl WrappingKey {
    /// `request` is a Key Wrapping Specification for [`Use::Wrap`], or else Key Wrapping Data.
    pub(crate) fn new(object: Managed, request: &Structure, usage: Use) -> Result<Self> {
        let mut data = request.clone();
        data.0.retain(|it| {
            usage != Use::Wrap || ![Tag::ATTRIBUTE_NAME, Tag::ATTRIBUTE_REFERENCE].contains(&it.tag)
        });
        data.only(&[Tag::WRAPPING_METHOD, Tag::ENCRYPTION_KEY_INFORMATION, Tag::ENCODING_OPTION])?;
        data.required::<WrappingMethod>(Tag::WRAPPING_METHOD)?;
        let information = request.required::<&Structure>(Tag::ENCRYPTION_KEY_INFORMATION)?;
        information.only(&[Tag::UNIQUE_IDENTIFIER, Tag::CRYPTOGRAPHIC_PARAMETERS])?;
        let parameters = parameters::of(&object, information)?;
        let own = object.attributes.instances(rules::PARAMETERS);
        let own: Vec<&Structure> = own.filter_map(|it| FromValue::from_value(&it.value)).collect();
        let has_parameters = object.attributes.has(rules::PARAMETERS);
        if has_parameters && !own.iter().any(|it| permits(it, parameters)) {
            return Err(Failure::invalid_field(
                "the wrapping key has other Cryptographic Parameters",
            ));
        }
        let encoding = data.optional(Tag::ENCODING_OPTION)?.unwrap_or(EncodingOption::Ttlv);
        let mechanism = if algorithm(&object.attributes).ok() != Some(Algorithm::Aes) {
            mechanism(&object, parameters, usage)?
        } else if let Some(named) = naming_a_mode(parameters, &own) {
            mechanism(&object, named, usage)?
        } else {
            let mut default =
                Structure::new().with(Tag::BLOCK_CIPHER_MODE, BlockCipherMode::KeyWrap);
            default.0.extend(parameters.0.iter().cloned());
            let mechanism = mechanism(&object, &default, usage)?;
            state_default_mode(&mut data, identifier(request)?, default);
            mechanism
        };
        let follows_pykmip = !has_parameters
            && encoding == EncodingOption::None
            && mechanism.kind() == MechanismType::AesKeyWrap;
        Ok(Self { object, encoding, mechanism, data, follows_pykmip })
    }

    pub(super) fn needs_no_encoding() -> Failure {
        let message = "the gateway would see this key while it decodes TTLV: use the Encoding Option No Encoding";
        Failure::new(Reason::EncodingOptionError, message)
    }

    /// Wraps a key that Get could return in plaintext, with `attributes` inside the Key Value.
    pub(crate) fn wrap(
        &self,
        client: &Client,
        target: &Managed,
        format: KeyFormat,
        attributes: Structure,
    ) -> Result<Wrapped> {
        let kind = export::object_type(target)?;
        if matches!(kind, ObjectType::Certificate | ObjectType::OpaqueObject | ObjectType::Template)
        {
            return Err(Failure::new(
                Reason::IllegalOperation,
                "only keys and secrets can be wrapped",
            ));
        }
        let key = match self.encoding {
            EncodingOption::Ttlv => {
                let mut value = export::key_value(client, target, format)?;
                value.0.extend(attributes.0);
                as_key(client, &codec::encode(&Item::new(Tag::KEY_VALUE, value)))?
            }
            EncodingOption::None
                if !attributes.0.is_empty() || format == KeyFormat::TransparentSymmetricKey =>
            {
                let message = "attributes and transparent keys need the TTLV encoding";
                return Err(Failure::new(Reason::EncodingOptionError, message));
            }
            EncodingOption::None
                if (kind, format) == (ObjectType::PrivateKey, KeyFormat::Pkcs8)
                    && !target.is_data =>
            {
                export::permit(target).map(|()| Object::from_reference(target.key))?
            }
            EncodingOption::None => as_key(client, &export::material(client, target, format)?)?,
        };
        let wrapped = using(client, &self.object, Use::Wrap, |own| {
            client.wrap_key(own, self.mechanism.clone(), &key)
        })?;
        let mut value = Value::from(&wrapped.data[..]);
        if self.follows_pykmip {
            value = Structure::new().with(Tag::KEY_MATERIAL, value).into();
        }
        Ok(Wrapped { value, data: self.data.clone() })
    }

    pub(super) fn unwrap(
        &self,
        client: &Client,
        wrapped: &[u8],
        template: &Attributes,
    ) -> Result<Object> {
        using(client, &self.object, Use::Unwrap, |own| {
            client.unwrap_key(own, self.mechanism.clone(), wrapped, template.clone())
        })
    }

    /// Unwraps a Key Value that is encoded in TTLV, which the HSM cannot parse.
    pub(super) fn unwrap_key_value(&self, client: &Client, wrapped: &[u8]) -> Result<Structure> {
        if self.object.attributes.is_restricted() {
            return Err(Self::needs_no_encoding());
        }
        let template = temporary().class(ObjectClass::SecretKey).key_type(KeyType::GenericSecret);
        let encoded =
            client.attribute(&self.unwrap(client, wrapped, &template)?, AttributeType::Value)?;
        match codec::decode(&encoded) {
            Ok(Item { tag: Tag::KEY_VALUE, value: Value::Structure(value) }) => Ok(value),
            _ => Err(Failure::new(
                Reason::EncodingOptionError,
                "the wrapped data is no Key Value in TTLV: for bare key material, use No Encoding",
            )),
        }
    }
}

fn as_key(client: &Client, bytes: &[u8]) -> Result<Object> {
    if bytes.len() > SECRET_BYTES_MAX {
        return Err(Failure::invalid_field(format!(
            "the HSM wraps at most {SECRET_BYTES_MAX} bytes, or a private key as PKCS#8 with No Encoding"
        )));
    }
    Ok(client.import_secret_key(KeyType::GenericSecret, bytes, temporary())?.into())
}
