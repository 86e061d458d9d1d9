//! The containers that other software stores keys and certificates in, by AWS-LC's parsers.
//!
//! Private keys come out as unencrypted PKCS#8, and certificates as DER.

use std::ffi::c_int;
use std::ptr::{null, null_mut};

use crate::error::check;
use crate::keys::{marshal_pkcs8, marshal_spki, parse_pkcs8, parse_spki};
use crate::owned::{Free, Owned};
use crate::{Error, Hash, Secret, ffi};

/// Why a container cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContainerError {
    /// Decryption or the integrity check failed.
    #[error("the passphrase is wrong")]
    Passphrase,
    /// The cipher, key derivation or integrity scheme is unknown.
    #[error(
        "its encryption scheme is not supported: re-encrypt it with AES-CBC and PBKDF2-SHA-256 (`openssl pkcs8 -topk8`, `openssl pkcs12 -export`)"
    )]
    Encryption,
    /// The key's algorithm or curve is unknown.
    #[error("the key's algorithm or curve is not supported")]
    Algorithm,
    /// A PKCS#12 file has more than one key.
    #[error("contains more than one private key")]
    SeveralKeys,
    /// Anything else.
    #[error("the content is corrupt")]
    Malformed,
}

impl From<Error> for ContainerError {
    fn from(_error: Error) -> Self {
        Self::Malformed
    }
}

/// Runs a parser, and explains its failure by the library's error queue.
fn diagnosed<T>(
    fallback: ContainerError,
    parse: impl FnOnce() -> Result<T, Error>,
) -> Result<T, ContainerError> {
    // SAFETY: takes nothing.
    unsafe { ffi::ERR_clear_error() };
    let result = parse();
    // SAFETY: takes nothing.
    let codes = std::iter::repeat_with(|| unsafe { ffi::ERR_get_error() });
    let cause = codes.take_while(|code| *code != 0).filter_map(cause_of).reduce(|first, _| first);
    result.map_err(|_error| cause.unwrap_or(fallback))
}

fn cause_of(code: u32) -> Option<ContainerError> {
    // A failed PKCS#12 MAC has no reason string.
    if code.cast_signed() == (ffi::ERR_LIB_PKCS12 << 24) | ffi::PKCS8_R_INCORRECT_PASSWORD {
        return Some(ContainerError::Passphrase);
    }
    // SAFETY: takes a number.
    let reason = std::ptr::NonNull::new(unsafe { ffi::ERR_reason_error_string(code) }.cast_mut())?;
    // SAFETY: the library returned a static C string.
    match unsafe { std::ffi::CStr::from_ptr(reason.as_ptr()) }.to_str().ok()? {
        "INCORRECT_PASSWORD" | "INVALID_CHARACTERS" | "BAD_DECRYPT" => {
            Some(ContainerError::Passphrase)
        }
        "MULTIPLE_PRIVATE_KEYS_IN_PKCS12" => Some(ContainerError::SeveralKeys),
        "UNSUPPORTED_ALGORITHM" | "UNKNOWN_GROUP" => Some(ContainerError::Algorithm),
        "UNKNOWN_ALGORITHM"
        | "UNKNOWN_HASH"
        | "MISSING_MAC"
        | "BAD_ITERATION_COUNT"
        | "UNSUPPORTED_CIPHER"
        | "UNSUPPORTED_ENCRYPTION"
        | "UNSUPPORTED_KEY_DERIVATION_FUNCTION"
        | "UNSUPPORTED_PRF" => Some(ContainerError::Encryption),
        _ => None,
    }
}

/// Turns an RSASSA-PSS key into an ordinary RSA key, which the library can export and compare.
fn plain_rsa(key: Owned<ffi::EVP_PKEY>) -> Result<Owned<ffi::EVP_PKEY>, Error> {
    // SAFETY: the key is live.
    if unsafe { ffi::EVP_PKEY_id(key.as_ptr()) } != ffi::EVP_PKEY_RSA_PSS {
        return Ok(key);
    }
    // SAFETY: the key is live; the result is a new reference.
    let rsa = Owned::new(unsafe { ffi::EVP_PKEY_get1_RSA(key.as_ptr()) }, Error::KeyInvalid)?;
    // SAFETY: takes nothing.
    let plain = Owned::new(unsafe { ffi::EVP_PKEY_new() }, Error::Library)?;
    // SAFETY: both are live; the key takes its own reference.
    check(unsafe { ffi::EVP_PKEY_set1_RSA(plain.as_ptr(), rsa.as_ptr()) }, Error::Library)?;
    Ok(plain)
}

fn export(key: Owned<ffi::EVP_PKEY>) -> Result<Secret, Error> {
    marshal_pkcs8(&plain_rsa(key)?)
}

const fn input(bytes: &[u8]) -> ffi::CBS {
    ffi::CBS { data: bytes.as_ptr(), len: bytes.len() }
}

fn c_string(passphrase: &[u8]) -> Result<Secret, ContainerError> {
    if passphrase.contains(&0) {
        return Err(ContainerError::Passphrase);
    }
    Ok(Secret::from_vec([passphrase, &[0]].concat()))
}

type Decode = unsafe extern "C" fn(
    c_int,
    *mut *mut ffi::EVP_PKEY,
    *mut *const u8,
    std::ffi::c_long,
) -> *mut ffi::EVP_PKEY;

fn decode(decode: Decode, algorithm: c_int, der: &[u8]) -> Result<Owned<ffi::EVP_PKEY>, Error> {
    let (mut start, length) = (der.as_ptr(), der.len().try_into().or(Err(Error::DataLength))?);
    // SAFETY: pointer and length are of one slice; null asks for a new key.
    Owned::new(unsafe { decode(algorithm, null_mut(), &raw mut start, length) }, Error::KeyInvalid)
}

/// Reads an unencrypted private key in PKCS#8, SEC 1 or PKCS#1.
///
/// # Errors
/// [`ContainerError`].
pub fn private_key(der: &[u8]) -> Result<Secret, ContainerError> {
    let attempt = |parse: &dyn Fn() -> Result<_, Error>| {
        diagnosed(ContainerError::Malformed, || export(parse()?))
    };
    let mut result = attempt(&|| parse_pkcs8(der));
    if matches!(result, Err(ContainerError::Malformed)) {
        // d2i_PrivateKey discards the reason, so ask the SEC 1 parser about the curve.
        result = attempt(&|| {
            let mut input = input(der);
            // SAFETY: `input` points into `der`; without a group, the key must name its own.
            let key = unsafe { ffi::EC_KEY_parse_private_key(&raw mut input, null()) };
            Owned::new(key, Error::KeyInvalid)?;
            decode(ffi::d2i_PrivateKey, ffi::EVP_PKEY_EC, der)
        });
    }
    result.or_else(|error| {
        attempt(&|| decode(ffi::d2i_PrivateKey, ffi::EVP_PKEY_RSA, der)).or(Err(error))
    })
}

/// Converts a PKCS#1 public key to a SubjectPublicKeyInfo.
///
/// # Errors
/// [`ContainerError::Malformed`].
pub fn rsa_public_key(der: &[u8]) -> Result<Vec<u8>, ContainerError> {
    Ok(marshal_spki(&decode(ffi::d2i_PublicKey, ffi::EVP_PKEY_RSA, der)?)?)
}

/// Decrypts a PKCS#8 EncryptedPrivateKeyInfo.
///
/// # Errors
/// [`ContainerError`].
pub fn encrypted_pkcs8(der: &[u8], passphrase: &[u8]) -> Result<Secret, ContainerError> {
    diagnosed(ContainerError::Passphrase, || {
        let mut input = input(der);
        // SAFETY: `input` points into `der`; pointer and length of the passphrase are of one slice.
        let key = unsafe {
            ffi::PKCS8_parse_encrypted_private_key(
                &raw mut input,
                passphrase.as_ptr().cast(),
                passphrase.len(),
            )
        };
        export(Owned::new(key, Error::KeyInvalid)?)
    })
}

/// Decrypts a PEM block with a `DEK-Info` header, OpenSSL's traditional format.
///
/// # Errors
/// [`ContainerError`].
pub fn encrypted_pem(pem: &[u8], passphrase: &[u8]) -> Result<Secret, ContainerError> {
    let passphrase = c_string(passphrase)?;
    diagnosed(ContainerError::Passphrase, || {
        let length = pem.len().try_into().or(Err(Error::DataLength))?;
        // SAFETY: pointer and length are of one slice, which outlives the BIO.
        let source = Owned::new(
            unsafe { ffi::BIO_new_mem_buf(pem.as_ptr().cast(), length) },
            Error::Library,
        )?;
        let passphrase = passphrase.expose().as_ptr().cast_mut().cast();
        // SAFETY: the BIO is live; without a callback, the last argument is a C string that is only read.
        let key =
            unsafe { ffi::PEM_read_bio_PrivateKey(source.as_ptr(), null_mut(), None, passphrase) };
        export(Owned::new(key, Error::KeyInvalid)?)
    })
}

/// Returns the key and the certificates of a PKCS#12 file.
///
/// # Errors
/// [`ContainerError`].
pub fn pkcs12(
    ber: &[u8],
    passphrase: &[u8],
) -> Result<(Option<Secret>, Vec<Vec<u8>>), ContainerError> {
    let passphrase = c_string(passphrase)?;
    diagnosed(ContainerError::Malformed, || {
        let (mut key, list, mut input) = (null_mut(), certificate_list()?, input(ber));
        // SAFETY: the list is live, `input` points into `ber`, and the passphrase is a C string.
        let done = unsafe {
            ffi::PKCS12_get_key_and_certs(
                &raw mut key,
                list.as_ptr(),
                &raw mut input,
                passphrase.expose().as_ptr().cast(),
            )
        };
        check(done, Error::DataInvalid)?;
        let key = Owned::new(key, Error::KeyInvalid).ok();
        Ok((key.map(export).transpose()?, encode_all(&list)?))
    })
}

/// Returns the certificates of a PKCS#7 SignedData.
///
/// # Errors
/// [`ContainerError::Malformed`].
pub fn pkcs7(ber: &[u8]) -> Result<Vec<Vec<u8>>, ContainerError> {
    let (list, mut input) = (certificate_list()?, input(ber));
    // SAFETY: the list is live, and `input` points into `ber`.
    let done = unsafe { ffi::PKCS7_get_certificates(list.as_ptr(), &raw mut input) };
    check(done, Error::DataInvalid)?;
    Ok(encode_all(&list)?)
}

fn certificate_list() -> Result<Owned<ffi::stack_st_X509>, Error> {
    // SAFETY: takes nothing; all typed stacks are this one type.
    Owned::new(unsafe { ffi::OPENSSL_sk_new_null() }.cast(), Error::Library)
}

/// Removes the first certificate.
///
/// # Safety
/// `list` is live and not shared.
unsafe fn shift(list: *mut ffi::stack_st_X509) -> Option<Owned<ffi::X509>> {
    // SAFETY: the caller's promise; the element's ownership passes to us.
    Owned::new(unsafe { ffi::OPENSSL_sk_shift(list.cast()) }.cast(), Error::Library).ok()
}

fn encode_all(list: &Owned<ffi::stack_st_X509>) -> Result<Vec<Vec<u8>>, Error> {
    let encode = |certificate: Owned<ffi::X509>| {
        // SAFETY: the certificate is live; null asks for the length.
        let length = unsafe { ffi::i2d_X509(certificate.as_ptr(), null_mut()) };
        let mut der = vec![0; length.try_into().or(Err(Error::Library))?];
        let mut cursor = der.as_mut_ptr();
        // SAFETY: the buffer has the length that the library asked for.
        let written = unsafe { ffi::i2d_X509(certificate.as_ptr(), &raw mut cursor) };
        if written == length { Ok(der) } else { Err(Error::Library) }
    };
    // SAFETY: the list is live, and local to the caller.
    std::iter::from_fn(|| unsafe { shift(list.as_ptr()) }).map(encode).collect()
}

impl Free for ffi::stack_st_X509 {
    unsafe fn free(list: *mut Self) {
        // SAFETY: the caller owns the list.
        while unsafe { shift(list) }.is_some() {}
        // SAFETY: the caller owns the list, which is now empty.
        unsafe { ffi::OPENSSL_sk_free(list.cast()) };
    }
}

/// Whether a private key belongs to a SubjectPublicKeyInfo.
#[must_use]
pub fn is_pair(pkcs8: &[u8], spki: &[u8]) -> bool {
    let [Ok(private), Ok(public)] =
        [parse_pkcs8(pkcs8), parse_spki(spki)].map(|key| plain_rsa(key?))
    else {
        return false;
    };
    // SAFETY: both keys are live.
    unsafe { ffi::EVP_PKEY_cmp(private.as_ptr(), public.as_ptr()) == 1 }
}

/// Creates the signature that [`crate::verify_spki`] verifies.
///
/// # Errors
/// [`Error::KeyInvalid`] for a key that cannot sign.
pub fn sign(pkcs8: &[u8], hash: Hash, message: &[u8]) -> Result<Vec<u8>, Error> {
    let key = parse_pkcs8(pkcs8)?;
    // SAFETY: the key is live.
    let md = match unsafe { ffi::EVP_PKEY_id(key.as_ptr()) } {
        ffi::EVP_PKEY_ED25519 => null(),
        ffi::EVP_PKEY_EC | ffi::EVP_PKEY_RSA => hash.md(),
        _ => return Err(Error::KeyInvalid),
    };
    // SAFETY: takes nothing.
    let context = Owned::new(unsafe { ffi::EVP_MD_CTX_new() }, Error::Library)?;
    // SAFETY: context and key are live; nothing else is asked for.
    let done = unsafe {
        ffi::EVP_DigestSignInit(context.as_ptr(), null_mut(), md, null_mut(), key.as_ptr())
    };
    check(done, Error::KeyInvalid)?;
    // SAFETY: the key is live.
    let mut length =
        unsafe { ffi::EVP_PKEY_size(key.as_ptr()) }.try_into().or(Err(Error::Library))?;
    let mut signature = vec![0; length];
    // SAFETY: each pointer goes with the length of its buffer.
    let done = unsafe {
        ffi::EVP_DigestSign(
            context.as_ptr(),
            signature.as_mut_ptr(),
            &raw mut length,
            message.as_ptr(),
            message.len(),
        )
    };
    check(done, Error::KeyInvalid)?;
    signature.truncate(length);
    Ok(signature)
}
