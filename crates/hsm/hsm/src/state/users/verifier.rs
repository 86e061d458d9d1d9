//! Password verifiers: PBKDF2-HMAC-SHA-512 (SP 800-132).

use casemate_crypto::{Hash, Secret, constant_time_eq, kdf};
use casemate_protocol::Error;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

use crate::state::login::delays::Mark;

/// A salted password hash.
#[derive(Clone)]
pub(crate) struct Verifier {
    pub(crate) rounds: u32,
    pub(crate) salt: [u8; 32],
    pub(crate) hash: [u8; 32],
}

impl Verifier {
    /// Hashes a password, which takes tens of milliseconds. Fails if `rounds` is 0.
    pub(crate) fn new(password: &Secret, salt: [u8; 32], rounds: u32) -> Result<Self, Error> {
        let mut hash = [0; 32];
        kdf::pbkdf2(Hash::Sha512, password.expose(), &salt, rounds, &mut hash)
            .map_err(|_error: casemate_crypto::Error| Error::Internal)?;
        Ok(Self { rounds, salt, hash })
    }

    /// Returns whether the password is correct, and the mark that identifies a repeated wrong one.
    pub(crate) fn check(&self, password: &Secret) -> (bool, Mark) {
        // A verifier with zero rounds matches no password.
        let attempt = Self::new(password, self.salt, self.rounds).map(|attempt| attempt.hash);
        let correct = attempt.is_ok_and(|attempt| constant_time_eq(&attempt, &self.hash));
        let mut mark = Mark::default();
        mark.iter_mut().zip(attempt.unwrap_or_default()).for_each(|(to, from)| *to = from);
        (correct, mark)
    }
}

pub(crate) fn encode_verifier(verifier: &Verifier, writer: &mut Writer) {
    writer.u32(verifier.rounds).fixed(&verifier.salt).fixed(&verifier.hash);
}

pub(crate) fn decode_verifier(reader: &mut Reader<'_>) -> Result<Verifier, CanonicalError> {
    Ok(Verifier { rounds: reader.u32()?, salt: reader.fixed()?, hash: reader.fixed()? })
}
