//! The installation CA's signing key.

use casemate_crypto::{Hash, ec};

use super::{ProviderError, Result};

/// The key that signs admissions, restores and its own successor.
pub struct Authority {
    key: ec::PrivateKey,
    public_key: Vec<u8>,
}

fn unusable(error: casemate_crypto::Error) -> ProviderError {
    ProviderError::Credentials(error.to_string())
}

impl Authority {
    /// Reads an ECDSA key.
    ///
    /// # Errors
    /// [`ProviderError::Credentials`] for any other key.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self> {
        let key = ec::PrivateKey::from_pkcs8(der).map_err(unusable)?;
        let public_key = key.public_key().and_then(|key| key.to_spki()).map_err(unusable)?;
        Ok(Self { key, public_key })
    }

    /// The SubjectPublicKeyInfo that clusters pin.
    #[must_use]
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    pub(super) fn sign(&self, statement: &[u8]) -> Result<Vec<u8>> {
        self.key.sign_der(Hash::Sha256, statement).map_err(unusable)
    }
}
