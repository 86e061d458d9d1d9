//! Why a list is refused.

use casemate_protocol::canonical::CanonicalError;

/// Why a list cannot be read, or is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// The text or an entry is wrong. The message says where.
    #[error("{0}")]
    Invalid(String),
    /// The encoded form is corrupt.
    #[error("the signed list is malformed: {0}")]
    Malformed(#[from] CanonicalError),
    /// The signature does not match.
    #[error(
        "the list's signature is invalid: the list was changed, or the key is not the certificate's"
    )]
    BadSignature,
    /// The signer's certificate has no valid path to the trust anchor.
    #[error("the certificate of the list's signer {0}")]
    UntrustedSigner(String),
    /// The signer's certificate is for another purpose.
    #[error(
        "this certificate may not sign lists: use the trust anchor, a CA below it, or a code-signing certificate"
    )]
    SignerNotPermitted,
    /// The list belongs to another series.
    #[error("the list is named {found:?}, but the current list is named {current:?}")]
    OtherList {
        /// The offered list's name.
        found: String,
        /// The current list's name.
        current: String,
    },
    /// The list is not newer than the current one.
    #[error("list number {found} is not newer than the current number {current}")]
    NotNewer {
        /// The offered list's number.
        found: u64,
        /// The current list's number.
        current: u64,
    },
}
