//! AES-256-GMAC (SP 800-38D) in parts, for the integrity test.

use std::ptr::null_mut;

use crate::aes::{GCM_IV_BYTES, GCM_TAG_BYTES};
use crate::error::check;
use crate::owned::Owned;
use crate::{Error, ffi};

pub(super) struct Gmac(Owned<ffi::EVP_CIPHER_CTX>);

impl Gmac {
    pub(super) fn new(key: &[u8; 32], iv: &[u8; GCM_IV_BYTES]) -> Result<Self, Error> {
        // SAFETY: takes nothing.
        let context = Owned::new(unsafe { ffi::EVP_CIPHER_CTX_new() }, Error::Library)?;
        // SAFETY: takes nothing and returns a constant of the library.
        let cipher = unsafe { ffi::EVP_aes_256_gcm() };
        // SAFETY: the context is live and new; the key and the IV have the cipher's lengths; no engine.
        let done = unsafe {
            ffi::EVP_EncryptInit_ex(context.as_ptr(), cipher, null_mut(), key.as_ptr(), iv.as_ptr())
        };
        check(done, Error::Library).map(|()| Self(context))
    }

    pub(super) fn update(self, part: &[u8]) -> Result<Self, Error> {
        let (length, mut taken) = (part.len().try_into().or(Err(Error::DataLength))?, 0);
        // SAFETY: the context is live; pointer and length are of one slice; without an output, it is associated data.
        let done = unsafe {
            ffi::EVP_EncryptUpdate(
                self.0.as_ptr(),
                null_mut(),
                &raw mut taken,
                part.as_ptr(),
                length,
            )
        };
        check(done, Error::Library).map(|()| self)
    }

    pub(super) fn finish(self) -> Result<[u8; GCM_TAG_BYTES], Error> {
        let (mut tag, mut written) = ([0; 16], 0);
        // SAFETY: the context is live, and the buffer holds a block, of which GCM writes nothing.
        let done = unsafe {
            ffi::EVP_EncryptFinal_ex(self.0.as_ptr(), tag.as_mut_ptr(), &raw mut written)
        };
        check(done, Error::Library)?;
        // SAFETY: the context is live and finished, and the buffer has 16 bytes.
        let done = unsafe {
            ffi::EVP_CIPHER_CTX_ctrl(
                self.0.as_ptr(),
                ffi::EVP_CTRL_AEAD_GET_TAG,
                16,
                tag.as_mut_ptr().cast(),
            )
        };
        check(done, Error::Library).map(|()| tag)
    }
}
