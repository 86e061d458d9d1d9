//! Signatures and MACs.

use bytes::Bytes;
use casemate_crypto::Wiped;
use casemate_protocol::messages::{Answer, Ask, Operation, Part, Verify};

use super::digest::Digest;
use super::{BUFFERED_LEN_MAX, CHUNK_LEN, KeyUse, buffer, take_front};
use crate::types::buffer::append;
use crate::{
    Buffer, Client, Error, Mechanism, MechanismType, Object, PrivateOrSecretKey, PublicOrSecretKey,
    Refusal, Result,
};

/// CMAC input is sent once this much is pending.
const CMAC_BATCH_LEN: usize = 256 << 10;

enum Input {
    Hashed(Box<Digest>),
    Buffered(Wiped),
    /// CMAC: sent in parts, each with the sealed state that the previous part returned.
    Chained {
        pending: Wiped,
        state: Bytes,
    },
    /// An update failed, so part of the message is missing.
    Failed,
}

/// A message on its way to being signed or verified.
struct Message {
    key: KeyUse,
    input: Input,
    part_request: fn(Operation) -> Ask,
}

impl Message {
    fn new(key: &Object, mechanism: Mechanism, part_request: fn(Operation) -> Ask) -> Self {
        let input = match (mechanism.prehash(), mechanism.kind()) {
            (Some(hash), _) => Input::Hashed(Box::new(Digest::new(hash))),
            (None, MechanismType::AesCmac | MechanismType::AesCmacGeneral) => {
                Input::Chained { pending: Wiped::default(), state: Bytes::new() }
            }
            (None, _) => Input::Buffered(Wiped::default()),
        };
        Self { key: KeyUse::new(key, mechanism), input, part_request }
    }

    fn skip_hashing(mut self) -> Self {
        self.input = Input::Buffered(Wiped::default());
        self
    }

    fn update(&mut self, client: &Client, data: &[u8]) -> Result<()> {
        self.absorb(client, data).inspect_err(|_| self.input = Input::Failed)
    }

    fn absorb(&mut self, client: &Client, data: &[u8]) -> Result<()> {
        match &mut self.input {
            Input::Hashed(digest) => digest.update(data),
            Input::Buffered(pending) => buffer(pending, data)?,
            Input::Chained { pending, state } => {
                for chunk in data.chunks(CHUNK_LEN) {
                    append(pending, chunk);
                    if pending.len() < CMAC_BATCH_LEN {
                        continue;
                    }
                    // The final request must have the last block.
                    let whole_blocks = (pending.len() - 1) & !15;
                    let blocks = take_front(pending, whole_blocks).0;
                    let part = if state.is_empty() { Part::First } else { Part::Middle };
                    let request = self.key.clone().into_request(blocks, part, state.clone());
                    *state = client.call_for_data((self.part_request)(request))?.state;
                }
            }
            Input::Failed => return Err(Refusal::StateInvalid.into()),
        }
        Ok(())
    }

    fn into_request(mut self, client: &Client, last: &[u8]) -> Result<Operation> {
        match &mut self.input {
            Input::Chained { pending, .. } if last.len() <= BUFFERED_LEN_MAX => {
                append(pending, last);
            }
            _ => self.absorb(client, last)?,
        }
        let (data, state) = match self.input {
            Input::Hashed(digest) => (digest.finish().into(), Bytes::new()),
            Input::Buffered(mut pending) => (Buffer::take(&mut pending).0, Bytes::new()),
            Input::Chained { mut pending, state } => (Buffer::take(&mut pending).0, state),
            Input::Failed => return Err(Refusal::StateInvalid.into()),
        };
        let part = if state.is_empty() { Part::Whole } else { Part::Last };
        Ok(self.key.into_request(data, part, state))
    }
}

/// A streaming signature or MAC. HMAC, pure EdDSA and ML-DSA buffer the message, up to 64 MiB.
pub struct Signer(Message);

impl Signer {
    /// Starts a signature without contacting an HSM.
    pub fn new(key: &impl PrivateOrSecretKey, mechanism: impl Into<Mechanism>) -> Self {
        Self(Message::new(key.as_ref(), mechanism.into(), Ask::Sign))
    }

    /// Supplies the user's password for a key with `CKA_ALWAYS_AUTHENTICATE`.
    pub fn set_password(&mut self, password: &str) {
        self.0.key.password = Some(password.to_owned().into());
    }

    /// Adds to the message.
    ///
    /// # Errors
    /// [`Refusal::DataLength`] if the buffer is full. After any error the signer is unusable.
    pub fn update(&mut self, client: &Client, data: &[u8]) -> Result<()> {
        self.0.update(client, data)
    }

    /// Adds `last`, which may be empty, and signs.
    ///
    /// # Errors
    /// As [`Client::sign`].
    pub fn finish(self, client: &Client, last: &[u8]) -> Result<Buffer> {
        let request = self.0.into_request(client, last)?;
        Ok(Buffer(client.call_for_data(Ask::Sign(request))?.data))
    }
}

/// A streaming verification of a signature or MAC, with the limits of [`Signer`].
pub struct Verifier(Message);

impl Verifier {
    /// Starts a verification without contacting an HSM.
    pub fn new(key: &impl PublicOrSecretKey, mechanism: impl Into<Mechanism>) -> Self {
        Self(Message::new(key.as_ref(), mechanism.into(), |part| verification(part, &[])))
    }

    /// Adds to the message.
    ///
    /// # Errors
    /// As [`Signer::update`].
    pub fn update(&mut self, client: &Client, data: &[u8]) -> Result<()> {
        self.0.update(client, data)
    }

    /// Adds `last`, which may be empty, and verifies.
    ///
    /// # Errors
    /// As [`Client::verify`].
    pub fn finish(self, client: &Client, last: &[u8], signature: &[u8]) -> Result<()> {
        match client.call(verification(self.0.into_request(client, last)?, signature))? {
            Answer::Done(_) => Ok(()),
            _ => Err(Error::UnexpectedReply),
        }
    }
}

pub(super) fn verification(operation: Operation, signature: &[u8]) -> Ask {
    Ask::Verify(Verify { operation: Some(operation), signature: Bytes::copy_from_slice(signature) })
}

/// Signatures and MACs.
impl Client {
    /// Signs a message or computes its MAC. ECDSA returns `r || s`: see [`ecdsa_signature_to_der`].
    ///
    /// # Errors
    /// If the key does not exist, does not fit the mechanism or lacks `CKA_SIGN`.
    pub fn sign(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        message: &[u8],
    ) -> Result<Buffer> {
        Signer::new(key, mechanism).finish(self, message)
    }

    /// Signs a digest that the caller computed with the mechanism's hash.
    ///
    /// # Errors
    /// As [`sign`](Self::sign), and if the digest has the wrong length.
    pub fn sign_digest(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        digest: &[u8],
    ) -> Result<Buffer> {
        Signer(Signer::new(key, mechanism).0.skip_hashing()).finish(self, digest)
    }

    /// Verifies a signature or MAC.
    ///
    /// # Errors
    /// [`Refusal::SignatureInvalid`] or [`Refusal::SignatureLength`] if it does not match.
    pub fn verify(
        &self,
        key: &impl PublicOrSecretKey,
        mechanism: impl Into<Mechanism>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<()> {
        Verifier::new(key, mechanism).finish(self, message, signature)
    }

    /// Verifies a signature over a digest that the caller computed with the mechanism's hash.
    ///
    /// # Errors
    /// As [`verify`](Self::verify).
    pub fn verify_digest(
        &self,
        key: &impl PublicOrSecretKey,
        mechanism: impl Into<Mechanism>,
        digest: &[u8],
        signature: &[u8],
    ) -> Result<()> {
        Verifier(Verifier::new(key, mechanism).0.skip_hashing()).finish(self, digest, signature)
    }
}

/// Converts an ECDSA signature from `r || s` to the DER form of X.509 and TLS.
///
/// # Errors
/// [`Refusal::SignatureLength`] if the length is odd or too large.
pub fn ecdsa_signature_to_der(signature: &[u8]) -> Result<Vec<u8>> {
    let (r, s) = signature.split_at(signature.len() / 2);
    let der = casemate_crypto::ec::der_signature(r, s).filter(|_| r.len() == s.len());
    Ok(der.ok_or(Refusal::SignatureLength)?)
}
