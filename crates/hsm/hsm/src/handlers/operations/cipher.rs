//! Encryption and decryption.
//!
//! Each part of a multi-part CBC or CTR operation is a separate request, and the client carries the chaining value in
//! the parameter. With padded CBC, every part but the last is plain CBC. GCM is single-part, so that no unauthenticated
//! plaintext is released.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "variants of other families, including future ones, are all handled alike"
)]

use casemate_crypto::{aes, des3};
use casemate_protocol::mechanisms::{MechanismRow, ParameterForm};
use casemate_protocol::messages::{Answer, Data, MechanismUse, Operation, Parameter, Part};
use casemate_protocol::{AttributeType, Error, KeyType, Mechanism};

use super::parameters::{gcm, invalid, iv, none, oaep, required};
use super::sign::left_padded;
use super::usable;
use super::{
    DECRYPT, ENCRYPT, LONG_DATA_BYTES, Usable, envelope, is_slow, operation_error, run_confirmed,
};
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::state::features::Feature;
use crate::state::objects::key::OpenKey;

/// The default IV of KW (RFC 3394 §2.2.3.1).
pub(super) const KW_IV: [u8; 8] = [0xa6; 8];

/// The constant half of the IV of KWP (RFC 5649 §3).
pub(super) const KWP_IV: [u8; 4] = [0xa6, 0x59, 0x59, 0xa6];

/// [`LONG_DATA_BYTES`] for Triple DES, which is far slower than AES.
const LONG_DES3_BYTES: usize = 1 << 10;

pub(super) fn encrypt(context: &Context<'_>, operation: &Operation) -> Result<Outcome, Error> {
    let usable = usable(context, operation.key.as_ref(), operation.mechanism.as_ref(), ENCRYPT)?;
    check_gcm_iv(context, &usable, operation.mechanism.as_ref())?;
    count_gcm(context, &usable)?;
    run_cipher(context, usable, operation, |usable, mechanism, data, last| {
        seal(&usable.key, usable.row, mechanism, data, last)
    })
}

pub(super) fn decrypt(context: &Context<'_>, operation: &Operation) -> Result<Outcome, Error> {
    let usable = usable(context, operation.key.as_ref(), operation.mechanism.as_ref(), DECRYPT)?;
    run_cipher(context, usable, operation, move |usable, mechanism, data, last| {
        let plaintext = open(&usable.key, usable.row, mechanism, data, last)?;
        Ok(Data { data: plaintext.into(), ..Data::default() })
    })
}

fn run_cipher(
    context: &Context<'_>,
    usable: Usable,
    operation: &Operation,
    work: impl FnOnce(&Usable, Option<&MechanismUse>, &[u8], bool) -> Result<Data, Error>
    + Send
    + 'static,
) -> Result<Outcome, Error> {
    let part = Part::from_number(operation.part).ok_or(Error::Malformed)?;
    let des3 = usable.object.key_type() == Some(KeyType::Des3);
    let chained = des3
        || matches!(
            usable.row.mechanism,
            Mechanism::AesEcb | Mechanism::AesCbc | Mechanism::AesCbcPad | Mechanism::AesCtr
        );

    if (part != Part::Whole && !chained) || !operation.state.is_empty() {
        return Err(Error::Malformed);
    }

    let last = matches!(part, Part::Whole | Part::Last);
    let long = if des3 { LONG_DES3_BYTES } else { LONG_DATA_BYTES };
    let slow = is_slow(&usable.key) || operation.data.len() > long;
    let mechanism = operation.mechanism.clone();
    let data = operation.data.clone();
    let wants = usable.object.has(AttributeType::AlwaysAuthenticate);
    run_confirmed(context, wants, (&operation.password, slow), move || {
        work(&usable, mechanism.as_ref(), &data, last).map(Answer::Data)
    })
}

/// Refuses an all-zero IV under a token key, because all callers that use this IV would share one
/// key stream. A session key is used on any HSM without a record, so only the SDK can refuse a
/// second use of that IV with it.
pub(super) fn check_gcm_iv(
    context: &Context<'_>,
    usable: &Usable,
    mechanism: Option<&MechanismUse>,
) -> Result<(), Error> {
    let parameter = mechanism.and_then(|mechanism| mechanism.parameter.as_ref());
    let is_refused = parameter.is_some_and(Parameter::is_zero_gcm_iv)
        && usable.object.has(AttributeType::Token)
        && context.state.supports(Feature::NoZeroIv);
    if is_refused { Err(invalid(usable.row)) } else { Ok(()) }
}

/// Counts a GCM encryption against the key's invocation limit, which applies only in FIPS mode.
pub(super) fn count_gcm(context: &Context<'_>, usable: &Usable) -> Result<(), Error> {
    if usable.row.parameter != ParameterForm::Gcm || !context.state.fips_mode() {
        return Ok(());
    }
    context.reader.shared().unreported_gcm_keys.count(context.state, &usable.object)
}

fn seal(
    key: &OpenKey,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
    last: bool,
) -> Result<Data, Error> {
    let map = |error| operation_error(error, row);
    let plain = |data: Vec<u8>| Data { data: data.into(), ..Data::default() };
    match key {
        OpenKey::Aes(key) if row.mechanism == Mechanism::AesGcm => {
            let (gcm, tag_bytes) = gcm(mechanism, row)?;
            let prepared = key.gcm().map_err(map)?;
            if gcm.iv.is_empty() {
                let (iv, sealed) = prepared.seal(&gcm.aad, data, tag_bytes).map_err(map)?;
                return Ok(Data { data: sealed.into(), iv: iv.to_vec().into(), ..Data::default() });
            }
            let sealed = prepared.seal_with_iv(&gcm.iv, &gcm.aad, data, tag_bytes);
            sealed.map(plain).map_err(map)
        }
        OpenKey::Aes(key) => aes_encrypt(key, row, mechanism, data, last).map(plain),
        OpenKey::Secret(secret) => {
            let mode = des3_mode(mechanism, row, last)?;
            des3::Key::new(secret.expose())
                .and_then(|key| key.encrypt(mode, data))
                .map(plain)
                .map_err(map)
        }
        OpenKey::RsaPublic(key) => match row.mechanism {
            Mechanism::RsaPkcs => {
                none(mechanism, row)?;
                key.encrypt_pkcs1(data).map(plain).map_err(map)
            }
            Mechanism::RsaX509 => {
                none(mechanism, row)?;
                key.raw(&left_padded(data, key.modulus_bytes())?).map(plain).map_err(map)
            }
            Mechanism::RsaPkcsOaep => {
                let Parameter::Oaep(parameter) = required(mechanism, row)? else {
                    return Err(invalid(row));
                };
                key.encrypt_oaep(oaep(parameter, row)?, data).map(plain).map_err(map)
            }
            _ => Err(Error::MechanismInvalid(row.mechanism.number())),
        },
        _ => Err(Error::KeyTypeInconsistent(row.mechanism.number())),
    }
}

/// Encrypts with any AES mechanism except `CKM_AES_GCM`, which returns its IV separately.
pub(super) fn aes_encrypt(
    key: &aes::Key,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
    last: bool,
) -> Result<Vec<u8>, Error> {
    let map = |error| operation_error(error, row);
    match row.mechanism {
        Mechanism::AesEcb => none(mechanism, row).and_then(|()| key.encrypt_ecb(data).map_err(map)),
        Mechanism::AesCbcPad if last => {
            key.encrypt_cbc_pad(&iv(mechanism, row)?, data).map_err(map)
        }
        Mechanism::AesCbc | Mechanism::AesCbcPad => {
            key.encrypt_cbc(&iv(mechanism, row)?, data).map_err(map)
        }
        Mechanism::AesCtr => counter(key, row, mechanism, data),
        Mechanism::AesKeyWrap => key.wrap(wrap_iv(mechanism, row)?.as_ref(), data).map_err(map),
        Mechanism::AesKeyWrapPad | Mechanism::AesKeyWrapKwp => {
            only_iv(&KWP_IV, mechanism, row)?;
            key.wrap_padded(data).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapNoPad => {
            only_iv(&KW_IV, mechanism, row)?;
            key.wrap(None, data).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapPkcs5Pad => {
            only_iv(&KW_IV, mechanism, row)?;
            key.wrap_pkcs5(data).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapZeroPad => {
            none(mechanism, row)?;
            key.wrap_padded(data).map_err(map)
        }
        Mechanism::CloudHsmAesGcm => {
            let (aad, tag_bytes) = gcm_without_iv(mechanism, row)?;
            let (iv, sealed) =
                key.gcm().and_then(|key| key.seal(aad, data, tag_bytes)).map_err(map)?;
            Ok([&iv[..], &sealed].concat())
        }
        Mechanism::AesEnvelope => envelope::encrypt(key, row, mechanism, data),
        _ => Err(Error::MechanismInvalid(row.mechanism.number())),
    }
}

fn open(
    key: &OpenKey,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
    last: bool,
) -> Result<Vec<u8>, Error> {
    let map = |error| match operation_error(error, row) {
        Error::DataLength => Error::EncryptedDataLength,
        Error::DataInvalid => Error::EncryptedDataInvalid,
        error => error,
    };
    match key {
        OpenKey::Aes(key) => aes_decrypt(key, row, mechanism, data, last),
        OpenKey::Secret(secret) => {
            let mode = des3_mode(mechanism, row, last)?;
            des3::Key::new(secret.expose()).and_then(|key| key.decrypt(mode, data)).map_err(map)
        }
        OpenKey::Rsa(key) => {
            let plaintext = match row.mechanism {
                Mechanism::RsaPkcs => {
                    none(mechanism, row).and_then(|()| key.decrypt_pkcs1(data).map_err(map))
                }
                Mechanism::RsaX509 => {
                    none(mechanism, row).and_then(|()| key.raw(data).map_err(map))
                }
                Mechanism::RsaPkcsOaep => {
                    let Parameter::Oaep(parameter) = required(mechanism, row)? else {
                        return Err(invalid(row));
                    };
                    key.decrypt_oaep(oaep(parameter, row)?, data).map_err(map)
                }
                _ => Err(Error::MechanismInvalid(row.mechanism.number())),
            };
            plaintext.map(|plaintext| plaintext.expose().to_vec())
        }
        _ => Err(Error::KeyTypeInconsistent(row.mechanism.number())),
    }
}

/// Decrypts with any AES mechanism.
pub(super) fn aes_decrypt(
    key: &aes::Key,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
    last: bool,
) -> Result<Vec<u8>, Error> {
    let map = |error| match operation_error(error, row) {
        Error::DataLength => Error::EncryptedDataLength,
        error => error,
    };
    let to_vec = casemate_crypto::Secret::into_vec;
    match row.mechanism {
        Mechanism::AesEcb => none(mechanism, row).and_then(|()| key.decrypt_ecb(data).map_err(map)),
        Mechanism::AesCbcPad if last => {
            key.decrypt_cbc_pad(&iv(mechanism, row)?, data).map_err(map)
        }
        Mechanism::AesCbc | Mechanism::AesCbcPad => {
            key.decrypt_cbc(&iv(mechanism, row)?, data).map_err(map)
        }
        Mechanism::AesCtr => counter(key, row, mechanism, data),
        Mechanism::AesGcm => {
            let (gcm, tag_bytes) = gcm(mechanism, row)?;
            let prepared = key.gcm().map_err(map)?;
            prepared.open(&gcm.iv, &gcm.aad, data, tag_bytes).map(to_vec).map_err(map)
        }
        Mechanism::AesKeyWrap => {
            key.unwrap(wrap_iv(mechanism, row)?.as_ref(), data).map(to_vec).map_err(map)
        }
        Mechanism::AesKeyWrapPad | Mechanism::AesKeyWrapKwp => {
            only_iv(&KWP_IV, mechanism, row)?;
            key.unwrap_padded(data).map(to_vec).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapNoPad => {
            only_iv(&KW_IV, mechanism, row)?;
            key.unwrap(None, data).map(to_vec).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapPkcs5Pad => {
            only_iv(&KW_IV, mechanism, row)?;
            key.unwrap_pkcs5(data).map(to_vec).map_err(map)
        }
        Mechanism::CloudHsmAesKeyWrapZeroPad => {
            none(mechanism, row)?;
            key.unwrap_padded(data).map(to_vec).map_err(map)
        }
        Mechanism::CloudHsmAesGcm => {
            let (aad, tag_bytes) = gcm_without_iv(mechanism, row)?;
            let (iv, sealed) =
                data.split_at_checked(aes::GCM_IV_BYTES).ok_or(Error::EncryptedDataLength)?;
            key.gcm().and_then(|key| key.open(iv, aad, sealed, tag_bytes)).map(to_vec).map_err(map)
        }
        Mechanism::AesEnvelope => envelope::decrypt(key, row, mechanism, data).map(to_vec),
        _ => Err(Error::MechanismInvalid(row.mechanism.number())),
    }
}

fn des3_mode(
    mechanism: Option<&MechanismUse>,
    row: &MechanismRow,
    last: bool,
) -> Result<des3::Mode, Error> {
    match row.mechanism {
        Mechanism::Des3Ecb => Ok(des3::Mode::Ecb),
        Mechanism::Des3CbcPad if last => iv(mechanism, row).map(des3::Mode::CbcPad),
        Mechanism::Des3Cbc | Mechanism::Des3CbcPad => iv(mechanism, row).map(des3::Mode::Cbc),
        _ => Err(Error::MechanismInvalid(row.mechanism.number())),
    }
}

/// Returns the AAD and tag length of `CKM_CLOUDHSM_AES_GCM`, whose IV is part of the ciphertext.
fn gcm_without_iv<'a>(
    mechanism: Option<&'a MechanismUse>,
    row: &MechanismRow,
) -> Result<(&'a [u8], usize), Error> {
    let (gcm, tag_bytes) = gcm(mechanism, row)?;
    if gcm.iv.is_empty() { Ok((&gcm.aad, tag_bytes)) } else { Err(invalid(row)) }
}

fn counter(
    key: &aes::Key,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
) -> Result<Vec<u8>, Error> {
    let Parameter::Counter(counter) = required(mechanism, row)? else { return Err(invalid(row)) };
    let bits = u32::try_from(counter.bits).map_err(|_error| invalid(row))?;
    let block = counter.block.as_slice().try_into().map_err(|_error| invalid(row))?;
    key.ctr(block, bits, data).map_err(|error| operation_error(error, row))
}

fn wrap_iv(mechanism: Option<&MechanismUse>, row: &MechanismRow) -> Result<Option<[u8; 8]>, Error> {
    match mechanism.and_then(|mechanism| mechanism.parameter.as_ref()) {
        None => Ok(None),
        Some(Parameter::Iv(iv)) => {
            iv.as_slice().try_into().map(Some).map_err(|_error| invalid(row))
        }
        Some(_) => Err(invalid(row)),
    }
}

/// Accepts no IV, or the fixed one.
fn only_iv(
    fixed: &[u8],
    mechanism: Option<&MechanismUse>,
    row: &MechanismRow,
) -> Result<(), Error> {
    match mechanism.and_then(|mechanism| mechanism.parameter.as_ref()) {
        None => Ok(()),
        Some(Parameter::Iv(iv)) if iv == fixed => Ok(()),
        Some(_) => Err(invalid(row)),
    }
}
