//! Obtains a TPM quote for joining a cluster whose join policy is `attested`.
//!
//! The attestation key is persistent and certified by the customer's CA (docs/security/remote-attestation.md).

use casemate_platform::{PlatformError, SignedQuote};
use casemate_protocol::messages::{Challenge, Evidence};

use crate::configuration::Attestation;

/// Why a quote failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TpmError {
    #[error("`attestation.tpm`: the TPM {0}")]
    Device(PlatformError),
    #[error("`attestation.certificate`: {0}")]
    Certificate(#[from] casemate_keyfile::Error),
    #[error(
        "{0}: `attestation.key` must be a P-256 key for ECDSA with SHA-256, without a password"
    )]
    Key(PlatformError),
    #[error(transparent)]
    Io(PlatformError),
}

/// An open TPM.
pub(crate) struct Tpm {
    device: casemate_platform::Tpm,
    key: u32,
    certificate: String,
}

impl Tpm {
    /// Must run before the sandbox closes.
    pub(crate) fn open(configured: &Attestation) -> Result<Self, TpmError> {
        let device = casemate_platform::Tpm::open(&configured.tpm).map_err(TpmError::Device)?;
        let chain = casemate_keyfile::Reader::default().chain(&configured.certificate, &[])?;
        let certificate = casemate_keyfile::certificates_to_pem(&chain.certificates);
        Ok(Self { device, key: configured.key, certificate })
    }

    /// Quotes the challenge's PCRs, with `bound` as the qualifying data.
    pub(crate) fn quote(
        &mut self,
        challenge: &Challenge,
        bound: [u8; 32],
    ) -> Result<Evidence, TpmError> {
        let quote = self.device.quote(self.key, &challenge.registers, &bound);
        let SignedQuote { quoted, signature } = quote.map_err(|error| match error {
            PlatformError::Io(_) => TpmError::Io(error),
            _ => TpmError::Key(error),
        })?;
        let (nonce, certificate) = (challenge.nonce.clone(), self.certificate.clone());
        Ok(Evidence { nonce, quoted, signature, certificate })
    }
}
