//! Reads the object of a Register request, and stores its key material in the HSM.

use casemate_crypto::{ec, rsa};
use casemate_sdk::limits::SECRET_BYTES_MAX;
use casemate_sdk::{Client, KeyType, Object};

use super::der_formats::{self, Der};
use super::export::unsupported_format;
use super::{CURVES, algorithm, is_elliptic, managed, symmetric_form, template};
use crate::attributes::{Attribute, AttributeList, rules};
use crate::enumerations::{Algorithm, KeyFormat, ObjectType};
use crate::error::{Failure, Result};
use crate::store::{Managed, Uid};
use crate::ttlv::{Structure, Tag, Value};

pub(crate) struct Import {
    kind: ObjectType,
    format: KeyFormat,
    secret_type: Option<u32>,
    /// Raw bytes, PKCS#8 or a SubjectPublicKeyInfo.
    material: Der,
    /// What the Key Block says about the key.
    pub(crate) attributes: Vec<Attribute>,
}

fn invalid_key() -> Failure {
    Failure::invalid_field(
        "the key material is not an RSA or EC key of a supported size, in this format",
    )
}

impl Import {
    pub(crate) fn read(kind: ObjectType, payload: &Structure) -> Result<Self> {
        use KeyFormat::{EcPrivateKey, Opaque, Pkcs1, Pkcs8, Raw, TransparentSymmetricKey, X509};
        let object: &Structure = payload.required(kind.tag())?;
        let block: &Structure = object.required(Tag::KEY_BLOCK)?;
        if block.has(Tag::KEY_WRAPPING_DATA) {
            return Err(Failure::unsupported("registering a wrapped key"));
        }
        let format = block.required(Tag::KEY_FORMAT_TYPE).ok().ok_or_else(unsupported_format)?;
        let value: &Structure = block.required(Tag::KEY_VALUE)?;
        let bytes: &[u8] = match format {
            TransparentSymmetricKey => {
                value.required::<&Structure>(Tag::KEY_MATERIAL)?.required(Tag::KEY)?
            }
            _ => value.required(Tag::KEY_MATERIAL)?,
        };
        let material = match (kind, format) {
            (ObjectType::SymmetricKey, Raw | TransparentSymmetricKey)
            | (ObjectType::SecretData, Raw | Opaque)
            | (ObjectType::PrivateKey, Pkcs8)
            | (ObjectType::PublicKey, X509) => Some(bytes.to_vec().into()),
            (ObjectType::PrivateKey, Pkcs1) => der_formats::pkcs8_from_pkcs1(bytes),
            (ObjectType::PrivateKey, EcPrivateKey) => der_formats::pkcs8_from_sec1(bytes),
            (ObjectType::PublicKey, Pkcs1) => der_formats::spki_from_pkcs1(bytes),
            _ => return Err(unsupported_format()),
        };
        let mut attributes = Attribute::read_all(value)?;
        for (tag, name) in [
            (Tag::CRYPTOGRAPHIC_ALGORITHM, rules::ALGORITHM),
            (Tag::CRYPTOGRAPHIC_LENGTH, rules::LENGTH),
        ] {
            attributes
                .extend(block.optional::<&Value>(tag)?.map(|it| Attribute::new(name, it.clone())));
        }
        let secret_type =
            (kind == ObjectType::SecretData).then(|| object.required(Tag::SECRET_DATA_TYPE));
        Ok(Self {
            kind,
            format,
            secret_type: secret_type.transpose()?,
            material: material.ok_or_else(invalid_key)?,
            attributes,
        })
    }

    pub(crate) fn store(
        &self,
        client: &Client,
        uid: &Uid,
        mut attributes: AttributeList,
    ) -> Result<Managed> {
        let (material, template) = (self.material.as_slice(), template(uid, &attributes));
        let key: Object = match self.kind {
            ObjectType::SymmetricKey => {
                let (key_type, _, bytes) = symmetric_form(&attributes)?;
                if usize::try_from(bytes) != Ok(material.len()) {
                    return Err(Failure::invalid_field(
                        "the key does not have its Cryptographic Length",
                    ));
                }
                client.import_secret_key(key_type, material, template)?.into()
            }
            ObjectType::SecretData if (1..=SECRET_BYTES_MAX).contains(&material.len()) => {
                client.import_secret_key(KeyType::GenericSecret, material, template)?.into()
            }
            ObjectType::SecretData => {
                return Err(Failure::invalid_field(format!(
                    "Secret Data must have 1 to {SECRET_BYTES_MAX} bytes"
                )));
            }
            ObjectType::PrivateKey => {
                let key_type = self.check_asymmetric(&mut attributes)?;
                client.import_private_key(key_type, material, template)?.into()
            }
            ObjectType::PublicKey => {
                self.check_asymmetric(&mut attributes)?;
                client.create_object(template.with_public_key(material).ok_or_else(invalid_key)?)?
            }
        };
        Ok(Managed {
            secret_type: self.secret_type,
            ..managed(client, &key, self.format, attributes)?
        })
    }

    /// Checks the stated algorithm and length against the key.
    fn check_asymmetric(&self, attributes: &mut AttributeList) -> Result<KeyType> {
        let (material, is_private) =
            (self.material.as_slice(), self.kind == ObjectType::PrivateKey);
        let (key_type, bits) = match algorithm(attributes)? {
            Algorithm::Rsa => {
                let bits = if is_private {
                    rsa::PrivateKey::from_pkcs8(material).map(|key| key.public_key().modulus_bits())
                } else {
                    let numbers = rsa::PublicKey::numbers_from_spki(material);
                    numbers
                        .and_then(|(n, e)| rsa::PublicKey::new(&n, &e))
                        .map(|key| key.modulus_bits())
                };
                (KeyType::Rsa, bits.ok().and_then(|bits| i32::try_from(bits).ok()))
            }
            algorithm if is_elliptic(algorithm) => {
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
}
