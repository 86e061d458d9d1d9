//! Startup errors.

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
