//! Objects created from plaintext values.

use casemate_protocol::messages::Ask;

use super::defaults::Origin;
use super::new_object;
use crate::{
    AttributeType, Attributes, Client, KeySpec, KeyType, MechanismType, Object, ObjectClass,
    PrivateKey, Refusal, Result, SecretKey,
};

const CKC_X_509: u64 = 0;
const DER_INTEGER: u8 = 2;

/// Import.
impl Client {
    /// Creates any object from its attributes, like `C_CreateObject`.
    ///
    /// # Errors
    /// If an attribute is missing or invalid.
    pub fn create_object(&self, attributes: Attributes) -> Result<Object> {
        new_object(self.call(Ask::CreateObject(self.template(attributes, Origin::Imported)?))?)
    }

    /// Imports a symmetric key.
    ///
    /// # Errors
    /// If the HSM rejects the value or an attribute.
    pub fn import_secret_key(
        &self,
        key_type: KeyType,
        value: &[u8],
        attributes: Attributes,
    ) -> Result<SecretKey> {
        let attributes = attributes.class(ObjectClass::SecretKey).key_type(key_type);
        self.create_object(attributes.with_bytes(AttributeType::Value, value))
            .map(SecretKey::from_object)
    }

    /// Imports a private key from unencrypted PKCS#8 DER.
    ///
    /// # Errors
    /// [`Refusal::WrappedKeyInvalid`] if `pkcs8` is not a key of this type.
    pub fn import_private_key(
        &self,
        key_type: KeyType,
        pkcs8: &[u8],
        attributes: Attributes,
    ) -> Result<PrivateKey> {
        // The HSM parses PKCS#8 only when it unwraps, so the key passes through a session key.
        let usage = Attributes::new()
            .with_flag(AttributeType::Encrypt, true)
            .with_flag(AttributeType::Unwrap, true);
        let transport = self.generate_key(KeySpec::Aes256, usage)?;
        let wrapped = self.encrypt(&transport, MechanismType::AesKeyWrapKwp, pkcs8)?;
        let attributes = attributes.class(ObjectClass::PrivateKey).key_type(key_type);
        self.unwrap_key(&transport, MechanismType::AesKeyWrapKwp, wrapped.data, attributes)
            .map(PrivateKey::from_object)
    }

    /// Stores an X.509 certificate, with its subject, issuer and serial number as attributes.
    ///
    /// # Errors
    /// [`Refusal::AttributeValueInvalid`] if `der` is not a certificate.
    pub fn import_certificate(&self, der: &[u8], attributes: Attributes) -> Result<Object> {
        let invalid = Refusal::AttributeValueInvalid(AttributeType::Value.number());
        let Ok(([], certificate)) = x509_parser::parse_x509_certificate(der) else {
            return Err(invalid.into());
        };
        let serial = certificate.raw_serial();
        let length = u8::try_from(serial.len()).ok().filter(|&it| it < 0x80).ok_or(invalid)?;
        self.create_object(
            attributes
                .class(ObjectClass::Certificate)
                .with_number(AttributeType::CertificateType, CKC_X_509)
                .with_bytes(AttributeType::Value, der)
                .or_bytes(AttributeType::Subject, certificate.subject().as_raw())
                .or_bytes(AttributeType::Issuer, certificate.issuer().as_raw())
                .or_bytes(AttributeType::SerialNumber, [&[DER_INTEGER, length], serial].concat()),
        )
    }

    /// Stores up to 64 KiB of application data, private unless `attributes` says otherwise.
    ///
    /// # Errors
    /// If the HSM rejects the value or an attribute.
    pub fn create_data_object(&self, value: &[u8], attributes: Attributes) -> Result<Object> {
        let attributes = attributes.class(ObjectClass::Data).or_bytes(AttributeType::Private, [1]);
        self.create_object(attributes.with_bytes(AttributeType::Value, value))
    }
}
