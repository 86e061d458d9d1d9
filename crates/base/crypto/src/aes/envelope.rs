//! AES-256-GCM under a key derived for each message, so that the long-term key has no invocation limit.
//!
//! ```text
//! envelope    = 0x01 ‖ salt (32) ‖ IV (12) ‖ ciphertext ‖ tag (16)
//! message key = HMAC-SHA-256(key, 0x00000001 ‖ "casemate/envelope/v1" ‖ 0x00 ‖ salt)     SP 800-108r1 §4.1
//! ```
//! Applications store envelopes, so this format must stay readable.

use zeroize::Zeroizing;

use super::{GCM_IV_BYTES, GCM_TAG_BYTES, GcmKey, Key};
use crate::{Error, Hash, Secret, kdf, random};

const VERSION: u8 = 1;
const LABEL: &[u8] = b"casemate/envelope/v1";
const SALT_BYTES: usize = 32;
const NONCE_BYTES: usize = SALT_BYTES + GCM_IV_BYTES;

/// Bytes by which an envelope is longer than its plaintext.
pub const ENVELOPE_OVERHEAD_BYTES: usize = 1 + NONCE_BYTES + GCM_TAG_BYTES;

impl Key {
    /// Encrypts a message into an envelope.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn encrypt_envelope(&self, aad: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, Error> {
        let mut nonce = [0; NONCE_BYTES];
        random::fill(&mut nonce);
        let (salt, iv) = nonce.split_at(SALT_BYTES);
        let sealed = self.message_key(salt)?.seal_with_iv(iv, aad, plaintext, GCM_TAG_BYTES)?;
        Ok([&[VERSION], &nonce[..], &sealed].concat())
    }

    /// Decrypts an envelope.
    ///
    /// # Errors
    /// [`Error::Decryption`] if the envelope is malformed or modified, or the key or AAD differs.
    pub fn decrypt_envelope(&self, aad: &[u8], envelope: &[u8]) -> Result<Secret, Error> {
        let body = envelope.strip_prefix(&[VERSION]).ok_or(Error::Decryption)?;
        let (nonce, sealed) = body.split_at_checked(NONCE_BYTES).ok_or(Error::Decryption)?;
        let (salt, iv) = nonce.split_at(SALT_BYTES);
        self.message_key(salt)?.open(iv, aad, sealed, GCM_TAG_BYTES)
    }

    fn message_key(&self, salt: &[u8]) -> Result<GcmKey, Error> {
        let mut key = Zeroizing::new([0; 32]);
        kdf::counter_hmac(Hash::Sha256, self.bytes.expose(), LABEL, salt, &mut *key);
        GcmKey::new(&*key)
    }
}
