//! Errors as AWS clients receive them.

use std::fmt::Display;

use crate::Code;

/// The result of an API call, or of a part of one.
pub type Result<T> = std::result::Result<T, Error>;

/// An error response. The constructors use the codes of JSON services; a service that spells
/// them differently lists its own spelling in its description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Error {
    /// The HTTP status.
    pub status: u16,
    /// The code that clients match on.
    pub code: Code,
    /// The explanation. It is also written to the event log.
    pub message: String,
}

impl Error {
    /// A client error with status 400.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { status: 400, code, message: message.into() }
    }

    /// The same error with another HTTP status.
    #[must_use]
    pub fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// A member breaks a constraint of the API.
    pub fn validation(message: impl Into<String>) -> Self {
        Self::new(Code::ValidationException, message)
    }

    /// The body cannot be decoded.
    pub fn serialization(message: impl Into<String>) -> Self {
        Self::new(Code::SerializationException, message)
    }

    /// Policies do not allow the call.
    pub fn access_denied(message: impl Into<String>) -> Self {
        Self::new(Code::AccessDeniedException, message)
    }

    /// The service has no such operation.
    #[must_use]
    pub fn unknown_operation(operation: &str) -> Self {
        let message = format!("The operation '{operation:.64}' is not supported.");
        Self::new(Code::UnknownOperationException, message)
    }

    /// The caller is over a rate limit.
    #[must_use]
    pub fn throttled() -> Self {
        Self::new(Code::ThrottlingException, "Rate exceeded")
    }

    /// A temporary fault, which clients retry.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Code::ServiceUnavailable, message).with_status(503)
    }

    /// A fault of the service. The cause is logged and is not sent to the client.
    pub fn internal(cause: impl Display) -> Self {
        tracing::error!(%cause, "request failed");
        Self::new(Code::InternalFailure, "An internal error occurred. Try again.").with_status(500)
    }
}
