//! Reads the object of a Register request, and stores its content in the HSM.

use casemate_crypto::{ec, rsa};
use casemate_sdk::limits::SECRET_BYTES_MAX;
use casemate_sdk::{AttributeType, Client, KeyType, Object, ObjectClass};

use super::der_formats::{self, Der};
use super::export::unsupported_format;
use super::wrapping::WrappingKey;
use super::{
    CURVES, algorithm, certificate, complete, inherit_restrictions, object, symmetric_form,
    template, template_object,
};
use crate::attributes::{Attribute, AttributeList, rules};
use crate::enumerations::{Algorithm, CertificateType, EncodingOption, KeyFormat, ObjectType};
use crate::error::{Failure, Result};
use crate::limits::{DATA_BYTES_MAX, WRAPPED_BYTES_MAX};
use crate::store::cluster::pending_data;
use crate::store::{Managed, Uid, Wrapped};
use crate::ttlv::{Structure, Tag, Value, codec};

pub(crate) struct Import {
    kind: ObjectType,
    format: KeyFormat,
    stated_format: Option<KeyFormat>,
    secret_type: Option<u32>,
    content: Content,
    /// The key as it was given, if that was wrapped.
    pub(crate) wrapped: Option<Wrapped>,
    /// What the Key Block says about the key, or a Template about itself.
    pub(crate) attributes: Vec<Attribute>,
}

enum Content {
    /// Raw bytes, PKCS#8 or a SubjectPublicKeyInfo.
    Plaintext(Der),
    /// The HSM unwraps the key material.
    Unwrapped(Box<WrappingKey>),
    /// The server lacks the wrapping key.
    Unknown,
}

fn invalid_key() -> Failure {
    Failure::invalid_field(
        "the key material is not an RSA or EC key of a supported size, in this format",
    )
}

fn wrong_length() -> Failure {
    Failure::invalid_field("the key does not have its Cryptographic Length")
}

impl Import {
    pub(crate) fn read(kind: ObjectType, payload: &Structure) -> Result<Self> {
        let object: &Structure = payload.required(kind.tag())?;
        let plain = |format, secret_type, bytes: &[u8]| {
            let content = Content::Plaintext(bytes.to_vec().into());
            Self {
                kind,
                format,
                stated_format: None,
                secret_type,
                content,
                wrapped: None,
                attributes: Vec::new(),
            }
        };
        match kind {
            ObjectType::Certificate => {
                object.only(&[Tag::CERTIFICATE_TYPE, Tag::CERTIFICATE_VALUE])?;
                object.required::<CertificateType>(Tag::CERTIFICATE_TYPE)?;
                Ok(plain(KeyFormat::Raw, None, object.required(Tag::CERTIFICATE_VALUE)?))
            }
            ObjectType::OpaqueObject => {
                object.only(&[Tag::OPAQUE_DATA_TYPE, Tag::OPAQUE_DATA_VALUE])?;
                let data_type = Some(object.required(Tag::OPAQUE_DATA_TYPE)?);
                Ok(plain(KeyFormat::Opaque, data_type, object.required(Tag::OPAQUE_DATA_VALUE)?))
            }
            ObjectType::Template => {
                let (attributes, content) = template_object::split(object)?;
                Ok(Self { attributes, ..plain(KeyFormat::Opaque, None, &content) })
            }
            _ => Self::read_key(kind, object.only(&[Tag::SECRET_DATA_TYPE, Tag::KEY_BLOCK])?),
        }
    }

    fn read_key(kind: ObjectType, object: &Structure) -> Result<Self> {
        let block = object.required::<&Structure>(Tag::KEY_BLOCK)?.only(&[
            Tag::KEY_FORMAT_TYPE,
            Tag::KEY_COMPRESSION_TYPE,
            Tag::KEY_VALUE,
            Tag::CRYPTOGRAPHIC_ALGORITHM,
            Tag::CRYPTOGRAPHIC_LENGTH,
            Tag::KEY_WRAPPING_DATA,
        ])?;
        let is_description =
            |tag| [Tag::CRYPTOGRAPHIC_ALGORITHM, Tag::CRYPTOGRAPHIC_LENGTH].contains(&tag);
        let secret_type =
            (kind == ObjectType::SecretData).then(|| object.required(Tag::SECRET_DATA_TYPE));
        let mut import = Self {
            kind,
            format: block.required(Tag::KEY_FORMAT_TYPE).ok().ok_or_else(unsupported_format)?,
            stated_format: None,
            secret_type: secret_type.transpose()?,
            content: Content::Unknown,
            wrapped: None,
            attributes: Attribute::read_all(block.0.iter().filter(|it| is_description(it.tag)))?,
        };
        let Some(data) = block.optional::<&Structure>(Tag::KEY_WRAPPING_DATA)? else {
            return import.read_value(block.required(Tag::KEY_VALUE)?).map(|()| import);
        };
        if codec::encoded_len(&block.clone().into()) > WRAPPED_BYTES_MAX {
            let message = format!("a wrapped key has at most {WRAPPED_BYTES_MAX} bytes");
            return Err(Failure::invalid_field(message));
        }
        let value = block.required::<&Value>(Tag::KEY_VALUE)?.clone();
        import.wrapped = Some(Wrapped { value, data: data.clone() });
        import.ciphertext()?;
        Ok(import)
    }

    /// Reads a Key Value in plaintext.
    fn read_value(&mut self, value: &Structure) -> Result<()> {
        use KeyFormat::{EcPrivateKey, Opaque, Pkcs1, Pkcs8, Raw, TransparentSymmetricKey, X509};
        let bytes: &[u8] = match self.format {
            TransparentSymmetricKey => {
                value.required::<&Structure>(Tag::KEY_MATERIAL)?.required(Tag::KEY)?
            }
            _ => value.required(Tag::KEY_MATERIAL)?,
        };
        // With `pkcs1_only`, Barbican sends PKCS#1 and calls it PKCS#8 or X.509.
        let found = match (self.kind, self.format) {
            (ObjectType::PrivateKey, Raw | Pkcs1 | Pkcs8 | EcPrivateKey) => {
                der_formats::format_of(bytes, true)
            }
            (ObjectType::PublicKey, Raw | Pkcs1 | X509) => der_formats::format_of(bytes, false),
            _ => None,
        };
        if let Some(found) = found.filter(|found| *found != self.format) {
            self.stated_format = Some(std::mem::replace(&mut self.format, found));
        }
        let material = match (self.kind, self.format) {
            (ObjectType::SymmetricKey, Raw | Opaque | TransparentSymmetricKey)
            | (ObjectType::SecretData, Raw | Opaque)
            | (ObjectType::PrivateKey, Pkcs8)
            | (ObjectType::PublicKey, X509) => Some(bytes.to_vec().into()),
            (ObjectType::PrivateKey, Pkcs1) => der_formats::pkcs8_from_pkcs1(bytes),
            (ObjectType::PrivateKey, EcPrivateKey) => der_formats::pkcs8_from_sec1(bytes),
            (ObjectType::PublicKey, Pkcs1) => der_formats::spki_from_pkcs1(bytes),
            _ => return Err(unsupported_format()),
        };
        self.content = Content::Plaintext(material.ok_or_else(invalid_key)?);
        let others = value.0.iter().filter(|it| it.tag != Tag::KEY_MATERIAL);
        self.attributes.extend(Attribute::read_all(others)?);
        Ok(())
    }

    /// The standard has a byte string in place of the Key Value, and PyKMIP one inside it.
    fn ciphertext(&self) -> Result<&[u8]> {
        match self.wrapped.as_ref().map(|it| &it.value) {
            Some(Value::Bytes(bytes)) => Ok(bytes),
            Some(Value::Structure(value)) => {
                value.only(&[Tag::KEY_MATERIAL])?.required(Tag::KEY_MATERIAL)
            }
            _ => Err(Failure::invalid_field("a wrapped Key Value must be a byte string")),
        }
    }

    pub(crate) fn unwrap_with(&mut self, client: &Client, key: WrappingKey) -> Result<()> {
        if key.encoding == EncodingOption::Ttlv {
            return self.read_value(&key.unwrap_key_value(client, self.ciphertext()?)?);
        }
        self.content = Content::Unwrapped(Box::new(key));
        Ok(())
    }

    pub(crate) fn store(
        &self,
        client: &Client,
        uid: &Uid,
        mut attributes: AttributeList,
    ) -> Result<Managed> {
        let (key, is_data) = match &self.content {
            Content::Plaintext(_) if self.wrapped.is_some() && attributes.is_restricted() => {
                return Err(WrappingKey::needs_no_encoding());
            }
            Content::Plaintext(bytes) if !self.is_data(bytes) => {
                (self.store_key(client, uid, bytes, &mut attributes)?, false)
            }
            Content::Plaintext(bytes) => {
                (self.store_data(client, uid, bytes, &mut attributes)?, true)
            }
            Content::Unwrapped(key) => {
                (self.store_unwrapped(client, uid, key, &mut attributes)?, false)
            }
            Content::Unknown => (self.store_data(client, uid, &[], &mut attributes)?, true),
        };
        let (secret_type, wrapped) = (self.secret_type, self.wrapped.clone());
        // Get refuses a restricted key in any form, so its record needs no copy.
        let wrapped = wrapped.filter(|_| !attributes.is_restricted());
        let (stated_format, plain) = (self.stated_format, object(&key, self.format, attributes)?);
        complete(client, Managed { stated_format, secret_type, is_data, wrapped, ..plain })
    }

    const fn is_data(&self, bytes: &[u8]) -> bool {
        match self.kind {
            ObjectType::Certificate | ObjectType::OpaqueObject | ObjectType::Template => true,
            ObjectType::SecretData => bytes.len() > SECRET_BYTES_MAX,
            _ => false,
        }
    }

    fn store_data(
        &self,
        client: &Client,
        uid: &Uid,
        bytes: &[u8],
        attributes: &mut AttributeList,
    ) -> Result<Object> {
        if bytes.len() > DATA_BYTES_MAX {
            return Err(Failure::invalid_field(format!(
                "an object has at most {DATA_BYTES_MAX} bytes"
            )));
        }
        if attributes.is_restricted() {
            return Err(Failure::invalid_field(format!(
                "the HSM can enforce Sensitive and Extractable only for keys that it can read, and \
                 for Secret Data of up to {SECRET_BYTES_MAX} bytes"
            )));
        }
        if self.kind == ObjectType::Certificate {
            certificate::describe(bytes, attributes)?;
        }
        Ok(client.create_data_object(bytes, pending_data(uid))?)
    }

    fn store_key(
        &self,
        client: &Client,
        uid: &Uid,
        material: &[u8],
        attributes: &mut AttributeList,
    ) -> Result<Object> {
        let template = template(uid, attributes);
        let key_type = match self.kind {
            ObjectType::PrivateKey => {
                let key_type = check_asymmetric(material, true, attributes)?;
                return Ok(client.import_private_key(key_type, material, template)?.into());
            }
            ObjectType::PublicKey => {
                check_asymmetric(material, false, attributes)?;
                let template = template.with_public_key(material).ok_or_else(invalid_key)?;
                return Ok(client.create_object(template)?);
            }
            ObjectType::SymmetricKey => match symmetric_form(attributes)? {
                (key_type, bytes) if usize::try_from(bytes) == Ok(material.len()) => key_type,
                // Only the client knows this format. Rook stores a passphrase of 128 bytes as AES-256.
                _ if self.format == KeyFormat::Opaque => KeyType::GenericSecret,
                _ => return Err(wrong_length()),
            },
            _ => KeyType::GenericSecret,
        };
        if !(1..=SECRET_BYTES_MAX).contains(&material.len()) {
            let message =
                format!("a secret cannot be empty, and a key has at most {SECRET_BYTES_MAX} bytes");
            return Err(Failure::invalid_field(message));
        }
        Ok(client.import_secret_key(key_type, material, template)?.into())
    }

    fn store_unwrapped(
        &self,
        client: &Client,
        uid: &Uid,
        key: &WrappingKey,
        attributes: &mut AttributeList,
    ) -> Result<Object> {
        inherit_restrictions(&key.object, attributes)?;
        let template = template(uid, attributes);
        let unwrap = |class, key_type| {
            key.unwrap(
                client,
                self.ciphertext()?,
                &template.clone().class(class).key_type(key_type),
            )
        };
        match (self.kind, self.format) {
            (ObjectType::SecretData, KeyFormat::Raw | KeyFormat::Opaque) => {
                unwrap(ObjectClass::SecretKey, KeyType::GenericSecret)
            }
            (ObjectType::SymmetricKey, KeyFormat::Raw | KeyFormat::Opaque) => {
                let (key_type, bytes) = symmetric_form(attributes)?;
                let unwrapped = unwrap(ObjectClass::SecretKey, key_type)?;
                let found = client.attributes(&unwrapped, &[AttributeType::ValueLen])?;
                let fits = found.number(AttributeType::ValueLen).is_none_or(|it| it == bytes);
                fits.then_some(unwrapped).ok_or_else(wrong_length)
            }
            (ObjectType::PrivateKey, KeyFormat::Pkcs8) => {
                let is_rsa = algorithm(attributes)? == Algorithm::Rsa;
                let unwrapped = unwrap(
                    ObjectClass::PrivateKey,
                    if is_rsa { KeyType::Rsa } else { KeyType::Ec },
                )?;
                check_asymmetric(&client.public_key_der(&unwrapped)?, false, attributes)?;
                Ok(unwrapped)
            }
            _ => Err(Failure::unsupported("unwrapping other formats than Raw, Opaque and PKCS#8")),
        }
    }
}

/// Checks the stated algorithm and length against PKCS#8 or a SubjectPublicKeyInfo.
fn check_asymmetric(
    material: &[u8],
    is_private: bool,
    attributes: &mut AttributeList,
) -> Result<KeyType> {
    let (key_type, bits) = match algorithm(attributes)? {
        Algorithm::Rsa => {
            let bits = if is_private {
                rsa::PrivateKey::from_pkcs8(material).map(|key| key.public_key().modulus_bits())
            } else {
                let numbers = rsa::PublicKey::numbers_from_spki(material);
                numbers.and_then(|(n, e)| rsa::PublicKey::new(&n, &e)).map(|key| key.modulus_bits())
            };
            (KeyType::Rsa, bits.ok().and_then(|bits| i32::try_from(bits).ok()))
        }
        algorithm if algorithm.is_elliptic() => {
            let curve = if is_private {
                ec::PrivateKey::from_pkcs8(material).ok().map(|key| key.curve())
            } else {
                ec::PublicKey::from_spki(material).ok().map(|key| key.curve())
            };
            (KeyType::Ec, CURVES.into_iter().find(|row| Some(row.2) == curve).map(|row| row.3))
        }
        _ => return Err(invalid_key()),
    };
    attributes.agree(rules::LENGTH, bits.ok_or_else(invalid_key)?)?;
    Ok(key_type)
}
