//! AWS's error names, and which of them an SDK error becomes.

use casemate_aws_wire::Code;
use casemate_sdk::{Error as SdkError, Refusal};
use serde_json::json;

use crate::Error;

const MESSAGE_CHARACTERS_MAX: usize = 511;

/// The caller is not known to be AWS.
pub fn authentication_failed(message: impl Into<String>) -> Error {
    Error::new(Code::AuthenticationFailedException, message).with_status(401)
}

/// No key store has the path.
#[must_use]
pub fn invalid_uri_path() -> Error {
    Error::new(Code::InvalidUriPathException, "No external key store has this path.")
        .with_status(404)
}

/// The request is beyond a limit.
pub fn unsupported(message: impl Into<String>) -> Error {
    Error::new(Code::UnsupportedOperationException, message).with_status(501)
}

/// The cluster did not answer.
pub fn dependency_timeout(message: impl Into<String>) -> Error {
    Error::new(Code::DependencyTimeoutException, message).with_status(503)
}

/// A fault of the proxy or the cluster.
pub fn internal(message: impl Into<String>) -> Error {
    Error::new(Code::InternalException, message).with_status(500)
}

/// The key or the key store is blocked.
pub fn invalid_state(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidStateException, message)
}

pub(crate) fn invalid_ciphertext(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidCiphertextException, message)
}

pub(crate) fn invalid_key_usage(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidKeyUsageException, message)
}

pub(crate) fn key_not_found() -> Error {
    let message = "The key store's crypto user owns no AES key with this label.";
    Error::new(Code::KeyNotFoundException, message).with_status(404)
}

pub(crate) fn from_sdk(error: SdkError) -> Error {
    let message = error.to_string();
    let refusal = match error {
        SdkError::Refused(refusal) => refusal,
        // The cause names the HSMs' addresses, and AWS keeps the message.
        SdkError::Timeout { .. } | SdkError::Unavailable { .. } | SdkError::Untrusted { .. } => {
            return dependency_timeout("No HSM answered.");
        }
        SdkError::AmbiguousLabel(_) => return invalid_state(message),
        _ => return internal(message),
    };
    match refusal {
        Refusal::ObjectNotFound | Refusal::KeyHandleInvalid => key_not_found(),
        Refusal::EncryptedDataInvalid | Refusal::EncryptedDataLength => invalid_ciphertext(message),
        Refusal::KeyFunctionNotPermitted(_)
        | Refusal::KeyTypeInconsistent(_)
        | Refusal::MechanismInvalid(_) => invalid_key_usage(message),
        Refusal::KeyExpired
        | Refusal::InvocationLimit
        | Refusal::QuorumRequired
        | Refusal::PasswordRequired => invalid_state(message),
        Refusal::Busy(_) => Error::throttled().with_status(429),
        _ => internal(message),
    }
}

/// The body of an error response. AWS accepts only short, printable ASCII as the message.
#[must_use]
pub fn encode(error: &Error) -> Vec<u8> {
    let printable = |character| if matches!(character, ' '..='~') { character } else { '?' };
    let message: String =
        error.message.chars().take(MESSAGE_CHARACTERS_MAX).map(printable).collect();
    json!({ "errorName": error.code.as_str(), "errorMessage": message })
        .to_string()
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_short_printable_ascii() {
        let body = encode(&internal("é\n".repeat(600)));
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["errorMessage"], "?".repeat(511));
    }
}
