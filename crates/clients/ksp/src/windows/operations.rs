//! Cryptographic functions.

use std::ffi::c_void;

use casemate_sdk::Buffer;
use windows_sys::Win32::Security::Cryptography as cng;
use windows_sys::core::{HRESULT, PCWSTR};

use super::abi::{self, Output, Place, enter};
use super::keys::with_key;
use crate::error::{Nte, Result};
use crate::handles::Handles;
use crate::key::Key;
use crate::padding::Padding;
use crate::{flags, kdf};

static SECRETS: Handles<Buffer> = Handles::new();

unsafe fn signature_padding(key: &Key, info: *const c_void, flags: u32) -> Result<Padding> {
    match flags & !cng::NCRYPT_SILENT_FLAG {
        0 => Ok(Padding::None),
        // Some callers pass the same flags for every key.
        cng::NCRYPT_PAD_PKCS1_FLAG if !key.is_rsa() => Ok(Padding::None),
        // SAFETY: the flag states the type of `info`.
        cng::NCRYPT_PAD_PKCS1_FLAG => unsafe {
            let info = abi::read(info.cast::<cng::BCRYPT_PKCS1_PADDING_INFO>())?;
            Ok(Padding::Pkcs1(abi::optional_string(info.pszAlgId)?))
        },
        // SAFETY: the flag states the type of `info`.
        cng::NCRYPT_PAD_PSS_FLAG if key.is_rsa() => unsafe {
            let info = abi::read(info.cast::<cng::BCRYPT_PSS_PADDING_INFO>())?;
            Ok(Padding::Pss { hash: abi::string(info.pszAlgId)?, salt_len: info.cbSalt })
        },
        _ => Err(Nte::BadFlags.into()),
    }
}

unsafe fn encryption_padding(info: *const c_void, flags: u32) -> Result<Padding> {
    match flags & !cng::NCRYPT_SILENT_FLAG {
        cng::NCRYPT_NO_PADDING_FLAG => Ok(Padding::None),
        cng::NCRYPT_PAD_PKCS1_FLAG => Ok(Padding::Pkcs1(None)),
        // SAFETY: the flag states the type of `info`.
        cng::NCRYPT_PAD_OAEP_FLAG => unsafe {
            let info = abi::read(info.cast::<cng::BCRYPT_OAEP_PADDING_INFO>())?;
            let label = abi::bytes(info.pbLabel, info.cbLabel)?.to_vec();
            Ok(Padding::Oaep { hash: abi::string(info.pszAlgId)?, label })
        },
        _ => Err(Nte::BadFlags.into()),
    }
}

pub(super) unsafe extern "system" fn sign(
    _provider: usize,
    key: usize,
    padding: *const c_void,
    digest: *const u8,
    digest_len: u32,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        with_key(key, |key| {
            // SAFETY: CNG's contract.
            let (padding, digest, output) = unsafe {
                (
                    signature_padding(key, padding, flags)?,
                    abi::bytes(digest, digest_len)?,
                    Output::new(output, capacity, length)?,
                )
            };
            if output.reserve(key.public()?.output_len())? {
                output.write(&key.sign(padding, digest)?)?;
            }
            Ok(())
        })
    })
}

pub(super) unsafe extern "system" fn verify(
    _provider: usize,
    key: usize,
    padding: *const c_void,
    digest: *const u8,
    digest_len: u32,
    signature: *const u8,
    signature_len: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        with_key(key, |key| {
            // SAFETY: CNG's contract.
            let (padding, digest, signature) = unsafe {
                (
                    signature_padding(key, padding, flags)?,
                    abi::bytes(digest, digest_len)?,
                    abi::bytes(signature, signature_len)?,
                )
            };
            key.verify(padding, digest, signature)
        })
    })
}

/// A length query also runs the operation, because some callers take its answer as exact.
pub(super) unsafe extern "system" fn crypt<const ENCRYPT: bool>(
    _provider: usize,
    key: usize,
    input: *const u8,
    input_len: u32,
    padding: *const c_void,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        // SAFETY: CNG's contract.
        let (padding, input, output) = unsafe {
            (
                encryption_padding(padding, flags)?,
                abi::bytes(input, input_len)?,
                Output::new(output, capacity, length)?,
            )
        };
        let operation = if ENCRYPT { Key::encrypt } else { Key::decrypt };
        output.write(&with_key(key, |key| operation(key, padding, input))?)
    })
}

pub(super) unsafe extern "system" fn agree(
    _provider: usize,
    private: usize,
    public: usize,
    handle: *mut usize,
    flags: u32,
) -> HRESULT {
    enter(|| {
        flags::check(flags, 0)?;
        // SAFETY: CNG's contract.
        let handle = unsafe { Place::new(handle) }?;
        let peer = with_key(public, |key| key.public().cloned())?;
        handle.set(SECRETS.insert(with_key(private, |key| key.agree(peer))?));
        Ok(())
    })
}

pub(super) unsafe extern "system" fn derive(
    _provider: usize,
    secret: usize,
    kdf: PCWSTR,
    parameters: *const cng::BCryptBufferDesc,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let secret = SECRETS.get(secret)?;
        flags::check(flags, cng::KDF_USE_SECRET_AS_HMAC_KEY_FLAG)?;
        // SAFETY: CNG's contract.
        let (kdf, parameters, output) = unsafe {
            (
                abi::string(kdf)?,
                abi::parameters(parameters)?,
                Output::new(output, capacity, length)?,
            )
        };
        let secret_is_hmac_key = flags & cng::KDF_USE_SECRET_AS_HMAC_KEY_FLAG != 0;
        output.write_truncated(&kdf::derive(&kdf, &secret, &parameters, secret_is_hmac_key)?)
    })
}

pub(super) extern "system" fn free_secret(_provider: usize, secret: usize) -> HRESULT {
    enter(|| SECRETS.remove(secret))
}
