//! Sign, Signature Verify, MAC and MAC Verify, which the HSM performs.

use casemate_sdk::{Mechanism, MechanismType, Parameters, Refusal, ecdsa_signature_to_der};
use der::Decode as _;
use der::asn1::UintRef;

use super::{Context, about};
use crate::attributes::rules;
use crate::enumerations::{
    Algorithm, BlockCipherMode, HashingAlgorithm, ObjectType, Padding, SignatureAlgorithm, Validity,
};
use crate::error::{Failure, Result};
use crate::keys::parameters::{self, Hashing};
use crate::keys::{self, export};
use crate::lifecycle::Use;
use crate::store::{Managed, Uid};
use crate::ttlv::{Structure, Tag};

/// The only trailer field of PSS.
const TRAILER: i32 = 0xbc;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Pkcs1,
    Pss,
    Ecdsa,
}

/// The message, or its digest.
enum Input<'a> {
    Message(&'a [u8]),
    Digest(&'a [u8]),
}

impl<'a> Input<'a> {
    fn read(payload: &'a Structure) -> Result<Self> {
        match (payload.optional(Tag::DATA)?, payload.optional(Tag::DIGESTED_DATA)?) {
            (Some(message), None) => Ok(Self::Message(message)),
            (None, Some(digest)) => Ok(Self::Digest(digest)),
            _ => Err(Failure::invalid_message("give either Data or Digested Data")),
        }
    }
}

pub(super) fn sign(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let ((uid, object), client) = (context.key(payload, Use::Sign)?, context.client);
    let (scheme, mechanisms) = signature_mechanisms(&object, payload, Use::Sign)?;
    let input = Input::read(payload)?;
    let mut signature = keys::using(client, &object, Use::Sign, |key| match input {
        Input::Message(message) => client.sign(key, mechanisms[0].clone(), message),
        Input::Digest(digest) => client.sign_digest(key, mechanisms[0].clone(), digest),
    })?
    .to_vec();
    if scheme == Scheme::Ecdsa {
        signature = ecdsa_signature_to_der(&signature)?;
    }
    let (Input::Message(bytes) | Input::Digest(bytes)) = input;
    context.consume(&uid, &object, bytes.len())?;
    Ok(about(&uid).with(Tag::SIGNATURE_DATA, signature.as_slice()))
}

pub(super) fn verify(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let ((uid, object), client) = (context.key(payload, Use::Verify)?, context.client);
    let (scheme, mechanisms) = signature_mechanisms(&object, payload, Use::Verify)?;
    let (input, given) = (Input::read(payload)?, payload.required::<&[u8]>(Tag::SIGNATURE_DATA)?);
    let signature = match scheme {
        Scheme::Ecdsa => ecdsa_signature_from_der(given, key_bytes(&object)),
        Scheme::Pkcs1 | Scheme::Pss => Some(given.to_vec()),
    };
    let Some(signature) = signature else { return Ok(verdict(&uid, false)) };
    for mechanism in mechanisms {
        let verify = |key: &_| {
            is_valid(match input {
                Input::Message(message) => {
                    client.verify(key, mechanism.clone(), message, &signature)
                }
                Input::Digest(digest) => {
                    client.verify_digest(key, mechanism.clone(), digest, &signature)
                }
            })
        };
        if keys::using(client, &object, Use::Verify, verify)? {
            return Ok(verdict(&uid, true));
        }
    }
    Ok(verdict(&uid, false))
}

pub(super) fn mac(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let ((uid, object), client) = (context.key(payload, Use::Mac)?, context.client);
    let (mechanism, data) =
        (mac_mechanism(&object, payload, Use::Mac)?, payload.required(Tag::DATA)?);
    let mac = keys::using(client, &object, Use::Mac, |key| client.sign(key, mechanism, data))?;
    context.consume(&uid, &object, data.len())?;
    Ok(about(&uid).with(Tag::MAC_DATA, &mac[..]))
}

pub(super) fn verify_mac(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let ((uid, object), client) = (context.key(payload, Use::VerifyMac)?, context.client);
    let mechanism = mac_mechanism(&object, payload, Use::VerifyMac)?;
    let (data, mac) = (payload.required(Tag::DATA)?, payload.required(Tag::MAC_DATA)?);
    let verify = |key: &_| is_valid(client.verify(key, mechanism, data, mac));
    Ok(verdict(&uid, keys::using(client, &object, Use::VerifyMac, verify)?))
}

fn is_valid(result: casemate_sdk::Result<()>) -> casemate_sdk::Result<bool> {
    match result {
        Err(error)
            if matches!(
                error.refusal(),
                Some(Refusal::SignatureInvalid | Refusal::SignatureLength)
            ) =>
        {
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

fn verdict(uid: &Uid, is_valid: bool) -> Structure {
    about(uid)
        .with(Tag::VALIDITY_INDICATOR, if is_valid { Validity::Valid } else { Validity::Invalid })
}

fn key_bytes(key: &Managed) -> usize {
    let bits = key.attributes.get::<i32>(rules::LENGTH).and_then(|bits| usize::try_from(bits).ok());
    bits.unwrap_or(0).div_ceil(8)
}

/// PKCS#11 takes both numbers at the width of the curve.
fn ecdsa_signature_from_der(der: &[u8], width: usize) -> Option<Vec<u8>> {
    let [r, s] = <[UintRef<'_>; 2]>::try_from(Vec::from_der(der).ok()?).ok()?;
    let padded = |it: UintRef<'_>| {
        Some([&vec![0; width.checked_sub(it.as_bytes().len())?], it.as_bytes()].concat())
    };
    Some([padded(r)?, padded(s)?].concat())
}

const fn parts(algorithm: SignatureAlgorithm) -> (Scheme, Option<HashingAlgorithm>) {
    use HashingAlgorithm::{Sha1, Sha224, Sha256, Sha384, Sha512};
    use SignatureAlgorithm as S;
    match algorithm {
        S::Sha1WithRsa => (Scheme::Pkcs1, Some(Sha1)),
        S::Sha224WithRsa => (Scheme::Pkcs1, Some(Sha224)),
        S::Sha256WithRsa => (Scheme::Pkcs1, Some(Sha256)),
        S::Sha384WithRsa => (Scheme::Pkcs1, Some(Sha384)),
        S::Sha512WithRsa => (Scheme::Pkcs1, Some(Sha512)),
        S::RsaPss => (Scheme::Pss, None),
        S::EcdsaWithSha1 => (Scheme::Ecdsa, Some(Sha1)),
        S::EcdsaWithSha224 => (Scheme::Ecdsa, Some(Sha224)),
        S::EcdsaWithSha256 => (Scheme::Ecdsa, Some(Sha256)),
        S::EcdsaWithSha384 => (Scheme::Ecdsa, Some(Sha384)),
        S::EcdsaWithSha512 => (Scheme::Ecdsa, Some(Sha512)),
    }
}

/// A Digital Signature Algorithm stands for a padding and a hash, which may be given beside it.
fn scheme(is_rsa: bool, parameters: &Structure) -> Result<(Scheme, Hashing)> {
    let named = parameters.optional(Tag::DIGITAL_SIGNATURE_ALGORITHM)?.map(parts);
    let scheme = match (is_rsa, parameters.optional(Tag::PADDING_METHOD)?, named.map(|it| it.0)) {
        (false, None | Some(Padding::None), None | Some(Scheme::Ecdsa)) => Scheme::Ecdsa,
        // "SHA-256 with RSA" beside the padding PSS is how PyKMIP names PSS with SHA-256.
        (true, Some(Padding::Pss), None | Some(Scheme::Pkcs1 | Scheme::Pss))
        | (true, None, Some(Scheme::Pss)) => Scheme::Pss,
        (true, Some(Padding::Pkcs1v15), None | Some(Scheme::Pkcs1))
        | (true, None, Some(Scheme::Pkcs1)) => Scheme::Pkcs1,
        _ => {
            return Err(Failure::invalid_field(
                "use PSS or PKCS#1 v1.5 with an RSA key, and ECDSA with an EC key",
            ));
        }
    };
    match (named.and_then(|it| it.1), parameters.optional(Tag::HASHING_ALGORITHM)?) {
        (Some(hash), None) | (None, Some(hash)) => Ok((scheme, hash.into())),
        (Some(hash), Some(same)) if hash == same => Ok((scheme, hash.into())),
        _ => Err(Failure::invalid_field("the parameters must name one Hashing Algorithm")),
    }
}

/// The mechanism that signs comes first. Without a Salt Length, PSS has two in common use.
fn signature_mechanisms(
    key: &Managed,
    payload: &Structure,
    usage: Use,
) -> Result<(Scheme, Vec<Mechanism>)> {
    let half = if usage == Use::Sign { ObjectType::PrivateKey } else { ObjectType::PublicKey };
    if export::object_type(key)? != half {
        return Err(keys::cannot(usage));
    }
    let (parameters, is_rsa) =
        (parameters::of(key, payload)?, keys::algorithm(&key.attributes)? == Algorithm::Rsa);
    let fits = |it: Algorithm| if is_rsa { it == Algorithm::Rsa } else { it.is_elliptic() };
    if !parameters.optional(Tag::CRYPTOGRAPHIC_ALGORITHM)?.is_none_or(fits) {
        return Err(Failure::invalid_field("the parameters name another algorithm than the key"));
    }
    let (scheme, hashing) = scheme(is_rsa, parameters)?;
    let mechanisms = match scheme {
        Scheme::Ecdsa => vec![hashing.ecdsa.into()],
        Scheme::Pkcs1 => vec![hashing.pkcs1.into()],
        Scheme::Pss
            if parameters
                .optional(Tag::TRAILER_FIELD)?
                .is_some_and(|it: i32| ![1, TRAILER].contains(&it)) =>
        {
            return Err(Failure::unsupported("this Trailer Field"));
        }
        Scheme::Pss => {
            let salts = match parameters.optional::<i32>(Tag::SALT_LENGTH)? {
                Some(bytes) => vec![bytes.try_into().unwrap_or(u64::MAX)],
                None => {
                    vec![hashing.bytes, (key_bytes(key) as u64).saturating_sub(hashing.bytes + 2)]
                }
            };
            let mgf = parameters::hashing(parameters, Tag::MASK_GENERATOR_HASHING_ALGORITHM)?;
            let (hash, mgf) = (hashing.hash, mgf.map_or(hashing.hash, |it| it.hash));
            let pss =
                |salt_len| Mechanism::new(hashing.pss, Parameters::Pss { hash, mgf, salt_len });
            salts.into_iter().map(pss).collect()
        }
    };
    Ok((scheme, mechanisms))
}

fn mac_mechanism(key: &Managed, payload: &Structure, usage: Use) -> Result<MechanismType> {
    if !matches!(export::object_type(key)?, ObjectType::SymmetricKey | ObjectType::SecretData) {
        return Err(keys::cannot(usage));
    }
    let parameters = parameters::of(key, payload)?;
    if parameters.has(Tag::TAG_LENGTH) {
        return Err(Failure::unsupported("a truncated MAC"));
    }
    let named = parameters.optional::<Algorithm>(Tag::CRYPTOGRAPHIC_ALGORITHM)?;
    match (named, parameters.optional(Tag::BLOCK_CIPHER_MODE)?, parameters::hmac(key, parameters)?)
    {
        (None | Some(Algorithm::Aes), Some(BlockCipherMode::Cmac), None)
        | (Some(Algorithm::Aes), None, None) => Ok(MechanismType::AesCmac),
        (_, None, Some(hashing)) if named.is_none_or(|it| it.hmac_hash().is_some()) => {
            Ok(hashing.hmac)
        }
        _ => Err(Failure::invalid_field("the parameters must name an HMAC, or AES with CMAC")),
    }
}
