//! Encrypt and Decrypt, which the HSM performs.

use casemate_crypto::random;
use casemate_sdk::{Buffer, Mechanism, MechanismType, Parameters};

use super::{Context, about};
use crate::enumerations::{Algorithm, BlockCipherMode, ObjectType, Padding};
use crate::error::{Failure, Reason, Result};
use crate::keys::{self, parameters};
use crate::lifecycle::Use;
use crate::store::Managed;
use crate::ttlv::{Structure, Tag};

/// How the HSM performs one request.
struct Plan {
    mechanism: Mechanism,
    /// An IV that the gateway chose.
    random_iv: Option<Vec<u8>>,
    /// The block size, if the gateway must pad: the HSM has no padded ECB.
    padded_block: Option<u8>,
    /// For GCM.
    tag_bytes: Option<usize>,
}

impl From<Mechanism> for Plan {
    fn from(mechanism: Mechanism) -> Self {
        Self { mechanism, random_iv: None, padded_block: None, tag_bytes: None }
    }
}

pub(super) fn encrypt(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let (uid, object) = context.key(payload, Use::Encrypt)?;
    let plan = plan(&object, payload, Use::Encrypt)?;
    let data: &[u8] = payload.optional(Tag::DATA)?.unwrap_or_default();
    let input =
        Buffer::from(plan.padded_block.map_or_else(|| data.to_vec(), |block| pad(data, block)));
    let output = keys::using(context.client, &object, Use::Encrypt, |key| {
        context.client.encrypt(key, plan.mechanism.clone(), input.clone())
    })?;
    context.consume(&uid, &object, data.len())?;
    // Versions without a field for the tag append it to the data.
    let tag_bytes =
        plan.tag_bytes.filter(|_| context.version.has(Tag::AUTHENTICATED_ENCRYPTION_TAG));
    let (data, tag) =
        output.data.split_at(output.data.len().saturating_sub(tag_bytes.unwrap_or(0)));
    Ok(about(&uid)
        .with(Tag::DATA, data)
        .with_each(Tag::IV_COUNTER_NONCE, output.iv.as_deref().or(plan.random_iv.as_deref()))
        .with_each(Tag::AUTHENTICATED_ENCRYPTION_TAG, tag_bytes.map(|_| tag)))
}

pub(super) fn decrypt(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let (uid, object) = context.key(payload, Use::Decrypt)?;
    let plan = plan(&object, payload, Use::Decrypt)?;
    let data: &[u8] = payload.optional(Tag::DATA)?.unwrap_or_default();
    let tag: Option<&[u8]> = payload.optional(Tag::AUTHENTICATED_ENCRYPTION_TAG)?;
    if tag.is_some_and(|tag| Some(tag.len()) != plan.tag_bytes) {
        return Err(Failure::invalid_field(
            "a tag needs GCM and must have the Tag Length, by default 16",
        ));
    }
    let input = [data, tag.unwrap_or_default()].concat();
    let output = keys::using(context.client, &object, Use::Decrypt, |key| {
        context.client.decrypt(key, plan.mechanism.clone(), &input)
    })?;
    let plaintext = plan.padded_block.map_or(Ok(&output[..]), |block| unpad(&output, block))?;
    Ok(about(&uid).with(Tag::DATA, plaintext))
}

fn pad(data: &[u8], block: u8) -> Vec<u8> {
    let count = block - u8::try_from(data.len() % usize::from(block)).unwrap_or(0);
    [data, &vec![count; count.into()]].concat()
}

fn unpad(padded: &Buffer, block: u8) -> Result<&[u8]> {
    let count = padded.last().copied().filter(|count| (1..=block).contains(count));
    count
        .and_then(|count| padded.strip_suffix(&vec![count; count.into()][..]))
        .ok_or_else(|| Failure::new(Reason::CryptographicFailure, "the padding is invalid"))
}

fn plan(object: &Managed, payload: &Structure, direction: Use) -> Result<Plan> {
    let parameters = parameters::of(object, payload)?;
    let algorithm = keys::algorithm(&object.attributes).ok();
    if parameters
        .optional(Tag::CRYPTOGRAPHIC_ALGORITHM)?
        .is_some_and(|given| Some(given) != algorithm)
    {
        return Err(Failure::invalid_field("the parameters name another algorithm than the key"));
    }
    let plan = match (keys::export::object_type(object)?, algorithm, direction) {
        (ObjectType::SymmetricKey, Some(cipher @ (Algorithm::Aes | Algorithm::TripleDes)), _) => {
            block_cipher(cipher == Algorithm::Aes, parameters, payload, direction)?
        }
        (ObjectType::PublicKey, Some(Algorithm::Rsa), Use::Encrypt)
        | (ObjectType::PrivateKey, Some(Algorithm::Rsa), Use::Decrypt) => {
            parameters::rsa_encryption(parameters)?.into()
        }
        _ => return Err(keys::cannot(direction)),
    };
    let wants_tag = parameters.optional(Tag::TAG_LENGTH)?.is_some_and(|bytes: i32| bytes != 0);
    if plan.tag_bytes.is_none() && (wants_tag || !additional_data(payload)?.is_empty()) {
        return Err(Failure::invalid_field(
            "only GCM has a tag, and authenticates additional data",
        ));
    }
    Ok(plan)
}

fn additional_data(payload: &Structure) -> Result<&[u8]> {
    Ok(payload.optional(Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA)?.unwrap_or_default())
}

fn block_cipher(
    is_aes: bool,
    parameters: &Structure,
    payload: &Structure,
    direction: Use,
) -> Result<Plan> {
    use BlockCipherMode::{Cbc, Ctr, Ecb, Gcm};
    use MechanismType as M;
    let mode = parameters.optional(Tag::BLOCK_CIPHER_MODE)?.ok_or_else(|| {
        Failure::invalid_field("neither the request nor the key has a Block Cipher Mode")
    })?;
    let is_padded = match parameters.optional(Tag::PADDING_METHOD)? {
        None | Some(Padding::None) => false,
        Some(Padding::Pkcs5) if matches!(mode, Ecb | Cbc) => true,
        Some(_) => return Err(Failure::invalid_field("use no padding, or PKCS#5 with ECB or CBC")),
    };
    let block: u8 = if is_aes { 16 } else { 8 };
    let kind = match (is_aes, mode, is_padded) {
        (_, Ecb, _) => {
            let mechanism = Mechanism::from(if is_aes { M::AesEcb } else { M::Des3Ecb });
            return Ok(Plan { padded_block: is_padded.then_some(block), ..mechanism.into() });
        }
        (true, Gcm, _) => return gcm(parameters, payload, direction),
        (true, Ctr, _) => M::AesCtr,
        (true, Cbc, true) => M::AesCbcPad,
        (true, Cbc, false) => M::AesCbc,
        (false, Cbc, true) => M::Des3CbcPad,
        (false, Cbc, false) => M::Des3Cbc,
        (false, ..) => return Err(Failure::invalid_field("3DES has only ECB and CBC")),
        (true, ..) => return Err(Failure::invalid_field("AES encrypts in ECB, CBC, CTR or GCM")),
    };
    let given = given_iv(parameters, payload, direction)?;
    let iv = given.map_or_else(|| random_bytes(block.into()), <[u8]>::to_vec);
    if iv.len() != usize::from(block) {
        return Err(Failure::invalid_field(format!("the IV must have {block} bytes")));
    }
    let chaining = match <[u8; 16]>::try_from(iv.as_slice()) {
        Ok(block) if mode == Ctr => {
            if parameters.has(Tag::COUNTER_LENGTH) || parameters.has(Tag::INITIAL_COUNTER_VALUE) {
                return Err(Failure::unsupported("a counter other than the whole IV"));
            }
            Parameters::Counter { bits: 128, block }
        }
        _ => Parameters::Iv(iv.clone()),
    };
    Ok(Plan { random_iv: given.is_none().then_some(iv), ..Mechanism::new(kind, chaining).into() })
}

fn gcm(parameters: &Structure, payload: &Structure, direction: Use) -> Result<Plan> {
    let tag_bytes =
        usize::try_from(parameters.optional(Tag::TAG_LENGTH)?.unwrap_or(16_i32)).unwrap_or(0);
    let given = given_iv(parameters, payload, direction)?;
    // The standard counts bits, and some clients count bytes.
    if given.is_none() && !matches!(parameters.optional(Tag::IV_LENGTH)?, None | Some(12_i32 | 96))
    {
        return Err(Failure::invalid_field("a random IV for GCM has 96 bits"));
    }
    let is_other = |tag, standard| {
        parameters.optional::<i32>(tag).map(|it| it.is_some_and(|it| it != standard))
    };
    if given.is_none()
        && (is_other(Tag::FIXED_FIELD_LENGTH, 0)? || is_other(Tag::INVOCATION_FIELD_LENGTH, 0)?)
    {
        return Err(Failure::unsupported(
            "constructing an IV from a fixed and an invocation field",
        ));
    }
    if is_other(Tag::COUNTER_LENGTH, 32)? || is_other(Tag::INITIAL_COUNTER_VALUE, 1)? {
        return Err(Failure::unsupported("another counter than that of GCM"));
    }
    // With an empty IV, the HSM generates one.
    let (iv, aad) = (given.unwrap_or_default().to_vec(), additional_data(payload)?.to_vec());
    let gcm = Parameters::Gcm { iv, aad, tag_bits: tag_bytes as u64 * 8 };
    Ok(Plan { tag_bytes: Some(tag_bytes), ..Mechanism::new(MechanismType::AesGcm, gcm).into() })
}

/// Returns `None` if the server must choose the IV.
fn given_iv<'a>(
    parameters: &Structure,
    payload: &'a Structure,
    direction: Use,
) -> Result<Option<&'a [u8]>> {
    let iv = payload.optional::<&[u8]>(Tag::IV_COUNTER_NONCE)?.filter(|iv| !iv.is_empty());
    match (direction, iv, parameters.optional(Tag::RANDOM_IV)?) {
        (Use::Decrypt, None, _) | (Use::Encrypt, None, Some(false)) => {
            Err(Failure::invalid_message("the IV is missing"))
        }
        (Use::Encrypt, Some(_), Some(true)) => Err(Failure::invalid_field(
            "the request has an IV, but the parameters ask for a random one",
        )),
        _ => Ok(iv),
    }
}

fn random_bytes(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random::fill(&mut bytes);
    bytes
}
