//! Why a call to a proxy failed.

use std::fmt;

/// Its text is for the caller of KMS. It never quotes the proxy's `errorMessage`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The operator's list does not have the endpoint, or not for this account.
    NotPermitted,
    /// There is no connection, for this cause.
    Unreachable(String),
    /// The TLS handshake failed, for this cause.
    Tls(String),
    /// The proxy or its key manager did not answer in time.
    TimedOut,
    /// The reply breaks this rule of the API.
    Malformed(&'static str),
    /// The health check reports every key manager as unavailable.
    Unavailable,
    /// The external key is not an AES-256 key.
    KeySpec,
    /// The external key cannot both encrypt and decrypt.
    KeyUsage,
    /// The external key or the key store is disabled.
    Disabled,
    /// `KeyNotFoundException`.
    KeyNotFound,
    /// `InvalidCiphertextException`.
    InvalidCiphertext,
    /// `AuthenticationFailedException`.
    AuthenticationFailed,
    /// `AccessDeniedException`.
    AccessDenied,
    /// `InvalidUriPathException`.
    InvalidUriPath,
    /// `ThrottlingException`.
    Throttled,
    /// `ValidationException` or `UnsupportedOperationException`.
    Rejected,
    /// `InternalException`.
    Internal,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::NotPermitted => {
                "is at an endpoint that is not permitted for the key store's account. The \
                 operator can add it to xks_endpoints"
            }
            Self::Unreachable(cause) => &format!("cannot be reached: {cause:.200}"),
            Self::Tls(cause) => &format!("failed the TLS handshake: {cause:.200}"),
            Self::TimedOut => "did not respond in time. Try again",
            Self::Malformed(rule) => &format!("sent an invalid response: {rule}"),
            Self::Unavailable => "reports that no key manager is available",
            Self::KeySpec => "reports that the external key is not an AES-256 key",
            Self::KeyUsage => "reports that the external key may not encrypt, or may not decrypt",
            Self::Disabled => "reports that the external key or its key store is disabled",
            Self::KeyNotFound => "does not find the external key",
            Self::InvalidCiphertext => "rejects the ciphertext or its encryption context",
            Self::AuthenticationFailed => {
                "rejects the key store's credential. Check the credential and the proxy's clock"
            }
            Self::AccessDenied => "denies access to this operation",
            Self::InvalidUriPath => "does not serve the key store's XksProxyUriPath",
            Self::Throttled => "rejects the request because the request rate is too high",
            Self::Rejected => "rejects the request as invalid or unsupported",
            Self::Internal => "reports an internal error. Check its log and its key manager",
        };
        write!(formatter, "The external key store proxy {what}.")
    }
}
