//! Known-answer checks of hashes, MACs, ciphers, the DRBG and KDFs.

use super::gmac::Gmac;
use super::vector::Vector;
use crate::aes::{CmacState, Key};
use crate::error::check;
use crate::kdf::{Field, Prf};
use crate::owned::Owned;
use crate::{Error, Hash, Secret, des3, ffi, kdf};

const COUNTER: Field = Field::Counter { width_bytes: 4, little_endian: false };

pub(super) fn digest(vector: Vector<'_>) -> Result<bool, Error> {
    let digest = crate::digest::hash(vector.hash()?, &vector.bytes("message")?);
    Ok(digest.as_ref() == vector.bytes("digest")?)
}

/// NIST's tags are truncated.
pub(super) fn hmac(vector: Vector<'_>) -> Result<bool, Error> {
    let tag =
        crate::hmac::sign(vector.hash()?, &vector.bytes("key")?, &[&vector.bytes("message")?]);
    Ok(tag.as_ref().starts_with(&vector.bytes("tag")?))
}

fn aes(vector: Vector<'_>) -> Result<Key, Error> {
    Key::new(&vector.bytes("key")?)
}

fn both_ways(
    vector: Vector<'_>,
    encrypt: impl FnOnce(&[u8]) -> Result<Vec<u8>, Error>,
    decrypt: impl FnOnce(&[u8]) -> Result<Vec<u8>, Error>,
) -> Result<bool, Error> {
    let (plaintext, ciphertext) = (vector.bytes("plaintext")?, vector.bytes("ciphertext")?);
    Ok(encrypt(&plaintext)? == ciphertext && decrypt(&ciphertext)? == plaintext)
}

pub(super) fn ecb(vector: Vector<'_>) -> Result<bool, Error> {
    let key = aes(vector)?;
    both_ways(vector, |data| key.encrypt_ecb(data), |data| key.decrypt_ecb(data))
}

pub(super) fn cbc(vector: Vector<'_>) -> Result<bool, Error> {
    let (key, iv) = (aes(vector)?, vector.array("iv")?);
    both_ways(vector, |data| key.encrypt_cbc(&iv, data), |data| key.decrypt_cbc(&iv, data))
}

pub(super) fn ctr(vector: Vector<'_>) -> Result<bool, Error> {
    let (key, iv) = (aes(vector)?, vector.array("iv")?);
    let apply = |data: &[u8]| key.ctr(&iv, 32, data);
    both_ways(vector, apply, apply)
}

pub(super) fn gcm(vector: Vector<'_>) -> Result<bool, Error> {
    let (key, iv, aad) = (aes(vector)?, vector.bytes("iv")?, vector.bytes("aad")?);
    let (plaintext, tag) = (vector.bytes("plaintext")?, vector.bytes("tag")?);
    let sealed = [vector.bytes("ciphertext")?.as_slice(), &tag].concat();
    let key = key.gcm()?;
    Ok(key.seal_with_iv(&iv, &aad, &plaintext, tag.len())? == sealed
        && key.open(&iv, &aad, &sealed, tag.len())?.expose() == plaintext
        && key.open(&iv, &[], &sealed, tag.len()).is_err())
}

pub(super) fn gmac(vector: Vector<'_>) -> Result<bool, Error> {
    let (mac, message) =
        (Gmac::new(&vector.array("key")?, &vector.array("iv")?)?, vector.bytes("message")?);
    Ok(message.chunks(50).try_fold(mac, Gmac::update)?.finish()? == vector.array("tag")?)
}

/// In one part, and in two with the state exported between them.
pub(super) fn cmac(vector: Vector<'_>) -> Result<bool, Error> {
    let (key, message, tag) = (aes(vector)?, vector.bytes("message")?, vector.array("tag")?);
    let (first, second) = message.split_at(message.len() / 2);
    let mut state = CmacState::default();
    state.update(&key, first);
    let mut state = CmacState::import(&state.export())?;
    state.update(&key, second);
    Ok(state.finish(&key) == tag && key.cmac(&message) == tag)
}

pub(super) fn kw(vector: Vector<'_>) -> Result<bool, Error> {
    let key = aes(vector)?;
    let unwrap = |data: &[u8]| Ok(key.unwrap(None, data)?.expose().to_vec());
    both_ways(vector, |data| key.wrap(None, data), unwrap)
}

pub(super) fn kwp(vector: Vector<'_>) -> Result<bool, Error> {
    let key = aes(vector)?;
    let unwrap = |data: &[u8]| Ok(key.unwrap_padded(data)?.expose().to_vec());
    both_ways(vector, |data| key.wrap_padded(data), unwrap)
}

fn triple_des(vector: Vector<'_>, mode: des3::Mode) -> Result<bool, Error> {
    let key = des3::Key::new(&vector.bytes("key")?)?;
    both_ways(vector, |data| key.encrypt(mode, data), |data| key.decrypt(mode, data))
}

pub(super) fn des3_ecb(vector: Vector<'_>) -> Result<bool, Error> {
    triple_des(vector, des3::Mode::Ecb)
}

pub(super) fn des3_cbc(vector: Vector<'_>) -> Result<bool, Error> {
    triple_des(vector, des3::Mode::Cbc(vector.array("iv")?))
}

/// A separate instance of the library's generator. NIST's answer is its second output.
pub(super) fn drbg(vector: Vector<'_>) -> Result<bool, Error> {
    let (entropy, expected) = (vector.array::<48>("entropy")?, vector.bytes("output")?);
    // SAFETY: the function reads 48 bytes of entropy; there is no personalization string.
    let state = unsafe { ffi::CTR_DRBG_new(entropy.as_ptr(), std::ptr::null(), 0) };
    let state = Owned::new(state, Error::Library)?;
    let mut output = vec![0; expected.len()];
    for _ in 0..2 {
        // SAFETY: the state is live, pointer and length are of one slice, and there is no additional input.
        let done = unsafe {
            let none = std::ptr::null();
            ffi::CTR_DRBG_generate(state.as_ptr(), output.as_mut_ptr(), output.len(), none, 0)
        };
        check(done, Error::Library)?;
    }
    Ok(output == expected)
}

/// Compares the vector's output with as many derived bytes.
fn derives(
    vector: Vector<'_>,
    derive: impl FnOnce(usize) -> Result<Secret, Error>,
) -> Result<bool, Error> {
    let expected = vector.bytes("output")?;
    Ok(derive(expected.len())?.expose() == expected)
}

pub(super) fn hkdf(vector: Vector<'_>) -> Result<bool, Error> {
    let (hash, info) = (vector.hash()?, vector.bytes("info")?);
    let key = kdf::hkdf_extract(hash, &vector.bytes("salt")?, &vector.bytes("secret")?);
    derives(vector, |length| kdf::hkdf_expand(hash, key.expose(), &info, length))
}

pub(super) fn pbkdf2(vector: Vector<'_>) -> Result<bool, Error> {
    let (password, salt) = (vector.bytes("password")?, vector.bytes("salt")?);
    derives(vector, |length| {
        let mut output = vec![0; length];
        kdf::pbkdf2(vector.hash()?, &password, &salt, vector.number("iterations")?, &mut output)?;
        Ok(Secret::from_vec(output))
    })
}

/// Both the general function and the one that sealing uses.
pub(super) fn counter_hmac(vector: Vector<'_>) -> Result<bool, Error> {
    let (hash, key) = (vector.hash()?, vector.bytes("key")?);
    let (label, context) = (vector.bytes("label")?, vector.bytes("context")?);
    let fields = [COUNTER, Field::Bytes([label.as_slice(), &[0], &context].concat())];
    let sealing = |length| {
        let mut output = vec![0; length];
        kdf::counter_hmac(hash, &key, &label, &context, &mut output);
        Ok(Secret::from_vec(output))
    };
    Ok(derives(vector, |length| kdf::counter(Prf::Hmac(hash), &key, &fields, length))?
        && derives(vector, sealing)?)
}

pub(super) fn counter_cmac(vector: Vector<'_>) -> Result<bool, Error> {
    let (key, fields) = (vector.bytes("key")?, [COUNTER, Field::Bytes(vector.bytes("info")?)]);
    derives(vector, |length| kdf::counter(Prf::AesCmac, &key, &fields, length))
}

fn hash_kdf(
    vector: Vector<'_>,
    derive: fn(Hash, &[u8], &[u8], usize) -> Secret,
) -> Result<bool, Error> {
    let (hash, secret, info) = (vector.hash()?, vector.bytes("secret")?, vector.bytes("info")?);
    derives(vector, |length| Ok(derive(hash, &secret, &info, length)))
}

pub(super) fn one_step(vector: Vector<'_>) -> Result<bool, Error> {
    hash_kdf(vector, kdf::one_step)
}

pub(super) fn x963(vector: Vector<'_>) -> Result<bool, Error> {
    hash_kdf(vector, kdf::x963)
}
