//! Message digests.

use casemate_crypto::Hash as Algorithm;
use casemate_crypto::digest::Hasher;

use crate::Hash;

/// A streaming message digest. It involves no key, so it is computed in this process.
pub struct Digest(Hasher);

impl Digest {
    /// Starts a digest.
    #[must_use]
    pub fn new(hash: Hash) -> Self {
        Self(Hasher::new(match hash {
            Hash::Sha1 => Algorithm::Sha1,
            Hash::Sha224 => Algorithm::Sha224,
            Hash::Sha256 => Algorithm::Sha256,
            Hash::Sha384 => Algorithm::Sha384,
            Hash::Sha512 => Algorithm::Sha512,
            Hash::Sha3_224 => Algorithm::Sha3_224,
            Hash::Sha3_256 => Algorithm::Sha3_256,
            Hash::Sha3_384 => Algorithm::Sha3_384,
            Hash::Sha3_512 => Algorithm::Sha3_512,
        }))
    }

    /// Hashes more of the message.
    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    /// Returns the digest.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.0.finish().as_ref().to_vec()
    }
}
