//! Data keys for envelope encryption.

use casemate_protocol::messages::{Envelope, Parameter};

use crate::{Buffer, Client, Error, Mechanism, MechanismType, Refusal, Result, SecretKey};

/// A random key for use outside the HSM.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DataKey {
    /// The key itself.
    pub plaintext: Buffer,
    /// The form to store. [`Client::decrypt`] with [`Mechanism::envelope`] and the same AAD recovers the key.
    pub ciphertext: Buffer,
}

impl DataKey {
    /// The HSM returns the ciphertext followed by `length` bytes of plaintext.
    pub(super) fn split(Buffer(mut output): Buffer, length: usize) -> Result<Self> {
        let split = output.len().checked_sub(length).ok_or(Error::UnexpectedReply)?;
        let plaintext = Buffer(output.split_off(split));
        // Copied, so that keeping the ciphertext does not keep the plaintext in memory.
        Ok(Self { plaintext, ciphertext: output.to_vec().into() })
    }
}

/// Data keys.
impl Client {
    /// Generates `length` random bytes and encrypts them under an AES key, in one round trip.
    ///
    /// # Errors
    /// If the key lacks `CKA_ENCRYPT`, or `length` is not 1 to 1,024.
    pub fn generate_data_key(&self, key: &SecretKey, aad: &[u8], length: usize) -> Result<DataKey> {
        DataKey::split(self.encrypt(key, mechanism(aad, length, false)?, b"")?.data, length)
    }

    /// Like [`generate_data_key`](Self::generate_data_key), but only the ciphertext leaves the HSM.
    ///
    /// # Errors
    /// If the key lacks `CKA_ENCRYPT`, or `length` is not 1 to 1,024.
    pub fn generate_data_key_without_plaintext(
        &self,
        key: &SecretKey,
        aad: &[u8],
        length: usize,
    ) -> Result<Buffer> {
        Ok(self.encrypt(key, mechanism(aad, length, true)?, b"")?.data)
    }
}

pub(super) fn mechanism(aad: &[u8], length: usize, omit_plaintext: bool) -> Result<Mechanism> {
    if !(1..=crate::limits::SECRET_BYTES_MAX).contains(&length) {
        return Err(Refusal::KeySizeRange.into());
    }
    let envelope = Envelope { aad: aad.to_vec(), data_key_bytes: length as u64, omit_plaintext };
    let mut mechanism = Mechanism::from(MechanismType::AesEnvelope);
    mechanism.parameter = Some(Parameter::Envelope(envelope));
    Ok(mechanism)
}
