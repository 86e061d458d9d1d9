//! Cryptographic Parameters, and the HSM's mechanisms for each hash function.

use casemate_sdk::{Hash, Mechanism, MechanismType, Oaep, Parameters};

use crate::attributes::rules;
use crate::enumerations::{Algorithm, HashingAlgorithm, MaskGenerator, Padding};
use crate::error::{Failure, Result};
use crate::store::Managed;
use crate::ttlv::{Structure, Tag};

/// The standard's fields. One set serves all uses of a key, so each reads only its own.
const FIELDS: &[Tag] = &[
    Tag::BLOCK_CIPHER_MODE,
    Tag::PADDING_METHOD,
    Tag::HASHING_ALGORITHM,
    Tag::KEY_ROLE_TYPE,
    Tag::DIGITAL_SIGNATURE_ALGORITHM,
    Tag::CRYPTOGRAPHIC_ALGORITHM,
    Tag::RANDOM_IV,
    Tag::IV_LENGTH,
    Tag::TAG_LENGTH,
    Tag::FIXED_FIELD_LENGTH,
    Tag::INVOCATION_FIELD_LENGTH,
    Tag::COUNTER_LENGTH,
    Tag::INITIAL_COUNTER_VALUE,
    Tag::SALT_LENGTH,
    Tag::MASK_GENERATOR,
    Tag::MASK_GENERATOR_HASHING_ALGORITHM,
    Tag::P_SOURCE,
    Tag::TRAILER_FIELD,
];

static NONE: Structure = Structure::new();

pub(crate) struct Hashing {
    pub(crate) hash: Hash,
    pub(crate) bytes: u64,
    pub(crate) hmac: MechanismType,
    pub(crate) pkcs1: MechanismType,
    pub(crate) pss: MechanismType,
    pub(crate) ecdsa: MechanismType,
}

impl From<HashingAlgorithm> for Hashing {
    fn from(algorithm: HashingAlgorithm) -> Self {
        use HashingAlgorithm as H;
        use MechanismType as M;
        let (hash, bytes, [hmac, pkcs1, pss, ecdsa]) = match algorithm {
            H::Sha1 => {
                (Hash::Sha1, 20, [M::Sha1Hmac, M::Sha1RsaPkcs, M::Sha1RsaPkcsPss, M::EcdsaSha1])
            }
            H::Sha224 => (
                Hash::Sha224,
                28,
                [M::Sha224Hmac, M::Sha224RsaPkcs, M::Sha224RsaPkcsPss, M::EcdsaSha224],
            ),
            H::Sha256 => (
                Hash::Sha256,
                32,
                [M::Sha256Hmac, M::Sha256RsaPkcs, M::Sha256RsaPkcsPss, M::EcdsaSha256],
            ),
            H::Sha384 => (
                Hash::Sha384,
                48,
                [M::Sha384Hmac, M::Sha384RsaPkcs, M::Sha384RsaPkcsPss, M::EcdsaSha384],
            ),
            H::Sha512 => (
                Hash::Sha512,
                64,
                [M::Sha512Hmac, M::Sha512RsaPkcs, M::Sha512RsaPkcsPss, M::EcdsaSha512],
            ),
        };
        Self { hash, bytes, hmac, pkcs1, pss, ecdsa }
    }
}

/// Parameters in the request replace those of the key.
pub(crate) fn of<'a>(key: &'a Managed, request: &'a Structure) -> Result<&'a Structure> {
    let given = request.optional(Tag::CRYPTOGRAPHIC_PARAMETERS)?;
    let parameters = given.or_else(|| key.attributes.get(rules::PARAMETERS)).unwrap_or(&NONE);
    parameters.optional::<MaskGenerator>(Tag::MASK_GENERATOR)?;
    parameters.only(FIELDS)
}

pub(crate) fn hashing(parameters: &Structure, tag: Tag) -> Result<Option<Hashing>> {
    Ok(parameters.optional::<HashingAlgorithm>(tag)?.map(Hashing::from))
}

/// The HMAC that the parameters name, or else that of the key.
pub(crate) fn hmac(key: &Managed, parameters: &Structure) -> Result<Option<Hashing>> {
    let named = parameters.optional(Tag::CRYPTOGRAPHIC_ALGORITHM)?.and_then(Algorithm::hmac_hash);
    let hash = parameters.optional(Tag::HASHING_ALGORITHM)?;
    let own = key.attributes.get(rules::ALGORITHM).and_then(Algorithm::hmac_hash);
    let mut stated = [named, hash, own].into_iter().flatten();
    let first = stated.next();
    if stated.any(|other| Some(other) != first) {
        return Err(Failure::invalid_field(
            "the key and the parameters name different hash functions",
        ));
    }
    Ok(first.map(Hashing::from))
}

pub(crate) fn rsa_encryption(parameters: &Structure) -> Result<Mechanism> {
    // SHA-1 is the default of both PKCS#1 and KMIP.
    let hash = |tag| hashing(parameters, tag).map(|it| it.map_or(Hash::Sha1, |it| it.hash));
    match parameters.optional(Tag::PADDING_METHOD)? {
        Some(Padding::Pkcs1v15) => Ok(MechanismType::RsaPkcs.into()),
        Some(Padding::Oaep) => {
            let oaep = Oaep {
                hash: hash(Tag::HASHING_ALGORITHM)?,
                mgf: hash(Tag::MASK_GENERATOR_HASHING_ALGORITHM)?,
                label: parameters.optional::<&[u8]>(Tag::P_SOURCE)?.unwrap_or_default().to_vec(),
            };
            Ok(Mechanism::new(MechanismType::RsaPkcsOaep, Parameters::Oaep(oaep)))
        }
        _ => Err(Failure::invalid_field("RSA needs the Padding Method OAEP or PKCS#1 v1.5")),
    }
}
