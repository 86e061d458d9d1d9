//! Message-based encryption and decryption with AES-GCM (PKCS#11 3.2 §6.13.4.4).

use casemate_sdk::{Functions, Mechanism, Parameters};
use cryptoki_sys as ck;

use super::copied;
use super::digest::cancelled;
use crate::abi::{self, Output, enter_session};
use crate::code::{Code, Result};
use crate::functions::cipher;
use crate::mechanism;
use crate::operations::Direction::{Decrypt, Encrypt};
use crate::ulong::widen;

const INVALID: Code = Code::MECHANISM_PARAM_INVALID;

pub(crate) unsafe extern "C" fn C_MessageEncryptInit(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    key: ck::CK_OBJECT_HANDLE,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        if mechanism.is_null() {
            return cancelled(session.active().message_encrypt.take());
        }
        // SAFETY: the caller's contract.
        let row = unsafe { mechanism::row(mechanism, Functions::ENCRYPT) }?;
        cipher::begin_messages(token, session, Encrypt, row, key)
    })
}

pub(crate) unsafe extern "C" fn C_MessageDecryptInit(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    key: ck::CK_OBJECT_HANDLE,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        if mechanism.is_null() {
            return cancelled(session.active().message_decrypt.take());
        }
        // SAFETY: the caller's contract.
        let row = unsafe { mechanism::row(mechanism, Functions::DECRYPT) }?;
        cipher::begin_messages(token, session, Decrypt, row, key)
    })
}

/// Reads the parameter of one message.
unsafe fn parameter(
    pointer: ck::CK_VOID_PTR,
    length: ck::CK_ULONG,
) -> Result<ck::CK_GCM_MESSAGE_PARAMS> {
    if usize::try_from(length) != Ok(size_of::<ck::CK_GCM_MESSAGE_PARAMS>()) {
        return Err(INVALID);
    }
    // SAFETY: the caller's contract, and the length was checked.
    let parameter = unsafe { abi::read(pointer.cast::<ck::CK_GCM_MESSAGE_PARAMS>()) }?;
    let valid_tag = parameter.ulTagBits % 8 == 0 && parameter.ulTagBits <= 128;
    let has_buffers = !parameter.pIv.is_null() && !parameter.pTag.is_null();
    if valid_tag && has_buffers && (1..=256).contains(&{ parameter.ulIvLen }) {
        Ok(parameter)
    } else {
        Err(INVALID)
    }
}

pub(crate) unsafe extern "C" fn C_EncryptMessage(
    session: ck::CK_SESSION_HANDLE,
    given: ck::CK_VOID_PTR,
    given_length: ck::CK_ULONG,
    aad: ck::CK_BYTE_PTR,
    aad_length: ck::CK_ULONG,
    plaintext: ck::CK_BYTE_PTR,
    plaintext_length: ck::CK_ULONG,
    output: ck::CK_BYTE_PTR,
    output_length: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        if session.active().message_encrypt.is_none() {
            return Err(Code::OPERATION_NOT_INITIALIZED);
        }
        // SAFETY: the caller's contract.
        let parameter = unsafe { parameter(given, given_length) }?;
        let generates_iv = match parameter.ivGenerator {
            ck::CKG_NO_GENERATE => false,
            // SP 800-38D §8.2.2: a random IV of 96 bits.
            ck::CKG_GENERATE | ck::CKG_GENERATE_RANDOM if parameter.ulIvFixedBits == 0 => true,
            _ => return Err(INVALID),
        };
        if generates_iv && usize::try_from(parameter.ulIvLen) != Ok(Mechanism::GENERATED_IV_LEN) {
            return Err(INVALID);
        }
        // SAFETY: the caller's contract.
        let (plaintext, aad, output) = unsafe {
            let plaintext = copied(plaintext, plaintext_length)?;
            (plaintext, copied(aad, aad_length)?, Output::new(output, output_length)?)
        };
        if output.check_capacity(plaintext.len())? == abi::Capacity::Queried {
            return Ok(());
        }
        let mut iv = Vec::new();
        if !generates_iv {
            // SAFETY: the caller's contract; not null by `parameter`.
            iv = unsafe { abi::slice(parameter.pIv.cast_const(), parameter.ulIvLen) }?.to_vec();
        }
        let gcm = Parameters::Gcm { iv, aad: aad.to_vec(), tag_bits: widen(parameter.ulTagBits) };
        let length = plaintext.len();
        let sealed = cipher::encrypt_message(token, session, gcm, plaintext)?;
        let (ciphertext, tag) = sealed.data.split_at_checked(length).ok_or(Code::DEVICE_ERROR)?;
        // SAFETY: the caller's contract; not null by `parameter`.
        unsafe {
            // A supplied IV is never written, because it may be in read-only memory.
            if generates_iv {
                write(parameter.pIv, parameter.ulIvLen, &sealed.iv.unwrap_or_default())?;
            }
            write(parameter.pTag, parameter.ulTagBits / 8, tag)?;
        }
        output.write(ciphertext)
    })
}

unsafe fn write(place: *mut u8, capacity: ck::CK_ULONG, bytes: &[u8]) -> Result<()> {
    // SAFETY: the caller's contract.
    let place = unsafe { abi::slice_mut(place, capacity) }?;
    if place.len() != bytes.len() {
        return Err(INVALID);
    }
    place.copy_from_slice(bytes);
    Ok(())
}

pub(crate) unsafe extern "C" fn C_DecryptMessage(
    session: ck::CK_SESSION_HANDLE,
    given: ck::CK_VOID_PTR,
    given_length: ck::CK_ULONG,
    aad: ck::CK_BYTE_PTR,
    aad_length: ck::CK_ULONG,
    ciphertext: ck::CK_BYTE_PTR,
    ciphertext_length: ck::CK_ULONG,
    output: ck::CK_BYTE_PTR,
    output_length: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        if session.active().message_decrypt.is_none() {
            return Err(Code::OPERATION_NOT_INITIALIZED);
        }
        // SAFETY: the caller's contract.
        let parameter = unsafe { parameter(given, given_length) }?;
        // SAFETY: the caller's contract; IV and tag are not null by `parameter`.
        let (mut sealed, tag, iv, aad, output) = unsafe {
            (
                abi::slice(ciphertext, ciphertext_length)?.to_vec(),
                copied(parameter.pTag, parameter.ulTagBits / 8)?,
                copied(parameter.pIv, parameter.ulIvLen)?,
                copied(aad, aad_length)?,
                Output::new(output, output_length)?,
            )
        };
        if output.check_capacity(sealed.len())? == abi::Capacity::Queried {
            return Ok(());
        }
        sealed.extend_from_slice(&tag);
        let gcm = Parameters::Gcm {
            iv: iv.to_vec(),
            aad: aad.to_vec(),
            tag_bits: widen(parameter.ulTagBits),
        };
        output.write(&cipher::decrypt_message(token, session, gcm, sealed.into())?)
    })
}

pub(crate) unsafe extern "C" fn C_MessageEncryptFinal(session: ck::CK_SESSION_HANDLE) -> ck::CK_RV {
    enter_session(session, |_, session| cipher::end_messages(session, Encrypt))
}

pub(crate) unsafe extern "C" fn C_MessageDecryptFinal(session: ck::CK_SESSION_HANDLE) -> ck::CK_RV {
    enter_session(session, |_, session| cipher::end_messages(session, Decrypt))
}
