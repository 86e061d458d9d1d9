//! Derives keys and secrets in the HSM.

use casemate_sdk::{
    AttributeType, Attributes, Client, Hash, KdfField, KeyType, Mechanism, MechanismType, Object,
    Parameters, Salt,
};

use super::parameters::{self, Hashing};
use super::{
    cannot, complete, export, inherit_restrictions, length, object, symmetric_form, template,
    temporary, using,
};
use crate::attributes::{AttributeList, rules};
use crate::enumerations::{BlockCipherMode, DerivationMethod, KeyFormat, ObjectType, Padding};
use crate::error::{Failure, Result};
use crate::lifecycle::Use;
use crate::store::{Managed, Uid};
use crate::ttlv::{Structure, Tag};

/// The Secret Data Type of a derived secret.
const SEED: u32 = 2;

pub(crate) struct Derivation<'a> {
    pub(crate) base: &'a Managed,
    pub(crate) method: DerivationMethod,
    /// The Derivation Parameters.
    pub(crate) given: &'a Structure,
}

impl Derivation<'_> {
    pub(crate) fn derive(
        &self,
        client: &Client,
        uid: &Uid,
        attributes: AttributeList,
    ) -> Result<Managed> {
        if !matches!(
            export::object_type(self.base)?,
            ObjectType::SymmetricKey | ObjectType::SecretData
        ) {
            return Err(cannot(Use::Derive));
        }
        inherit_restrictions(self.base, &attributes)?;
        let is_secret = attributes.get(rules::OBJECT_TYPE) == Some(ObjectType::SecretData);
        let (key_type, bytes) = match length(&attributes)? {
            _ if !is_secret => symmetric_form(&attributes)?,
            bits if bits % 8 == 0 => (KeyType::GenericSecret, bits / 8),
            _ => {
                return Err(Failure::invalid_field("the Cryptographic Length must be whole bytes"));
            }
        };
        let mut template = template(uid, &attributes).key_type(key_type);
        if key_type != KeyType::Des3 {
            template = template.with_number(AttributeType::ValueLen, bytes);
        }
        let key = self.perform(client, &template)?;
        let (format, secret_type) =
            if is_secret { (KeyFormat::Opaque, Some(SEED)) } else { (KeyFormat::Raw, None) };
        complete(client, Managed { secret_type, ..object(&key, format, attributes)? })
    }

    fn perform(&self, client: &Client, template: &Attributes) -> Result<Object> {
        let mechanism = match self.method {
            DerivationMethod::Pbkdf2 => {
                return Ok(client
                    .generate_key_with(self.pbkdf2(client)?, template.clone())?
                    .into());
            }
            // The standard's HMAC has no salt. With one, PyKMIP's clients mean HKDF.
            DerivationMethod::Hmac if !self.given.has(Tag::SALT) => {
                return self.hmac(client, template);
            }
            DerivationMethod::Hmac | DerivationMethod::Hkdf => self.hkdf()?,
            DerivationMethod::Counter => self.counter()?,
            DerivationMethod::Encrypt => self.encryption()?,
        };
        let derive = |base: &Object| client.derive_key(base, mechanism.clone(), template.clone());
        Ok(using(client, self.base, Use::Derive, derive)?.into())
    }

    /// Returns the Cryptographic Parameters, if `fields` are the only others.
    fn parameters(&self, fields: &[Tag]) -> Result<&Structure> {
        self.given.only(&[&[Tag::CRYPTOGRAPHIC_PARAMETERS], fields].concat())?;
        parameters::of(self.base, self.given)
    }

    fn bytes(&self, tag: Tag) -> Result<Vec<u8>> {
        Ok(self.given.optional::<&[u8]>(tag)?.unwrap_or_default().to_vec())
    }

    fn hashing(&self, parameters: &Structure) -> Result<Hashing> {
        parameters::hmac(self.base, parameters)?
            .ok_or_else(|| Failure::invalid_field("the Hashing Algorithm is missing"))
    }

    /// PKCS#11 takes the password as a parameter, so it must be readable.
    fn pbkdf2(&self, client: &Client) -> Result<Mechanism> {
        let parameters = self.parameters(&[Tag::SALT, Tag::ITERATION_COUNT])?;
        let iterations = self.given.required::<i32>(Tag::ITERATION_COUNT)?;
        let pbkdf2 = Parameters::Pbkdf2 {
            hash: parameters::hmac(self.base, parameters)?.map_or(Hash::Sha1, |it| it.hash),
            salt: self.given.required::<&[u8]>(Tag::SALT)?.to_vec(),
            iterations: iterations.try_into().unwrap_or(0),
            password: export::material(client, self.base, KeyFormat::Raw)?.as_slice().into(),
        };
        Ok(Mechanism::new(MechanismType::Pkcs5Pbkd2, pbkdf2))
    }

    /// HKDF's first step is an HMAC of its input under its salt.
    fn hmac(&self, client: &Client, template: &Attributes) -> Result<Object> {
        let hash = self.hashing(self.parameters(&[Tag::DERIVATION_DATA])?)?.hash;
        let data = self.given.required::<&[u8]>(Tag::DERIVATION_DATA)?;
        let data = client.import_secret_key(KeyType::GenericSecret, data, temporary())?;
        let derived = using(client, self.base, Use::Derive, |base| {
            let salt = Salt::Key(base.clone());
            let hkdf =
                Parameters::Hkdf { extract: true, expand: false, hash, salt, info: Vec::new() };
            client.derive_key(
                &data,
                Mechanism::new(MechanismType::HkdfDerive, hkdf),
                template.clone(),
            )
        });
        Ok(derived?.into())
    }

    fn hkdf(&self) -> Result<Mechanism> {
        let hash = self.hashing(self.parameters(&[Tag::SALT, Tag::DERIVATION_DATA])?)?.hash;
        let salt =
            Some(self.bytes(Tag::SALT)?).filter(|it| !it.is_empty()).map_or(Salt::None, Salt::Data);
        let info = self.bytes(Tag::DERIVATION_DATA)?;
        let hkdf = Parameters::Hkdf { extract: true, expand: true, hash, salt, info };
        Ok(Mechanism::new(MechanismType::HkdfDerive, hkdf))
    }

    /// SP 800-108, with a counter of 32 bits before the client's fixed input.
    fn counter(&self) -> Result<Mechanism> {
        let parameters = self.parameters(&[Tag::DERIVATION_DATA])?;
        let prf = match parameters.optional(Tag::BLOCK_CIPHER_MODE)? {
            Some(BlockCipherMode::Cmac) => MechanismType::AesCmac,
            _ => self.hashing(parameters)?.hmac,
        };
        if parameters.optional(Tag::COUNTER_LENGTH)?.is_some_and(|bits: i32| bits != 32) {
            return Err(Failure::unsupported("a counter of other than 32 bits"));
        }
        let fields = vec![
            KdfField::Counter { bits: 32, little_endian: false },
            KdfField::Bytes(self.bytes(Tag::DERIVATION_DATA)?),
        ];
        Ok(Mechanism::new(
            MechanismType::Sp800108CounterKdf,
            Parameters::CounterKdf { prf, fields },
        ))
    }

    fn encryption(&self) -> Result<Mechanism> {
        let parameters = self.parameters(&[Tag::DERIVATION_DATA, Tag::INITIALIZATION_VECTOR])?;
        let (data, iv) =
            (self.bytes(Tag::DERIVATION_DATA)?, self.bytes(Tag::INITIALIZATION_VECTOR)?);
        let is_padded =
            !matches!(parameters.optional(Tag::PADDING_METHOD)?, None | Some(Padding::None));
        match (parameters.optional(Tag::BLOCK_CIPHER_MODE)?, <[u8; 16]>::try_from(iv.as_slice())) {
            (Some(BlockCipherMode::Ecb), _) if !is_padded && iv.is_empty() => {
                Ok(Mechanism::new(MechanismType::AesEcbEncryptData, Parameters::Data(data)))
            }
            (Some(BlockCipherMode::Cbc), Ok(iv)) if !is_padded => Ok(Mechanism::new(
                MechanismType::AesCbcEncryptData,
                Parameters::CbcData { iv, data },
            )),
            _ => Err(Failure::invalid_field(
                "use AES without padding, in ECB, or in CBC with an IV of 16 bytes",
            )),
        }
    }
}
