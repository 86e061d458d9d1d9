//! Startup errors.

use casemate_evidence::{ListError, Refusal};
use casemate_protocol::Error;

/// Why the module cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A power-on self-test or key generation failed.
    #[error(
        "the cryptographic library failed a self-test or cannot make a key: this machine must not be used"
    )]
    Cryptography(#[from] casemate_crypto::Error),
    /// A certificate or CSR cannot be generated.
    #[error("cannot generate a certificate")]
    Certificate(#[from] rcgen::Error),
    /// The current time cannot be represented in a certificate.
    #[error("the clock is outside the range of X.509 times: correct it")]
    Clock,
}

/// Why a cluster cannot be created under attested custody.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CreateError {
    /// A cause that any cluster's creation can have.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The custody's terms are not met.
    #[error("cannot create the cluster under attested custody")]
    Custody(#[from] CustodyError),
}

impl From<casemate_crypto::Error> for CreateError {
    fn from(error: casemate_crypto::Error) -> Self {
        Self::Start(error.into())
    }
}

/// Why this HSM cannot serve under attested custody.
#[derive(Debug, thiserror::Error)]
pub enum CustodyError {
    /// The accept list is malformed or not the customer's.
    #[error(transparent)]
    List(#[from] ListError),
    /// The accept list does not cover this host.
    #[error(transparent)]
    Host(#[from] Refusal),
    /// The TPM or the confidential VM gave no evidence.
    #[error("{0}")]
    Device(String),
    /// A setting or a request is not allowed.
    #[error(transparent)]
    Refused(#[from] Error),
}

impl From<CustodyError> for Error {
    fn from(error: CustodyError) -> Self {
        match error {
            CustodyError::List(_) => Self::AcceptListInvalid,
            CustodyError::Host(_) | CustodyError::Device(_) => Self::HostNotAccepted,
            CustodyError::Refused(error) => error,
        }
    }
}
