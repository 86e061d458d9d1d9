//! Maps an XKS proxy's failure to the error code that AWS KMS returns, which depends on the
//! operation.

use casemate_aws_wire::{Code, Error};
use casemate_xks::client::Failure;

use crate::errors::invalid_state;

/// Returns the API error code and the `ConnectionErrorCode` for a failed health check.
const fn of_health_check(failure: &Failure) -> (Code, &'static str) {
    use Code::{
        XksProxyIncorrectAuthenticationCredentialException as Credential,
        XksProxyInvalidConfigurationException as Configuration,
        XksProxyInvalidResponseException as Response,
        XksProxyUriUnreachableException as Unreachable,
    };
    match failure {
        Failure::Unreachable(_) | Failure::Unavailable | Failure::Throttled => {
            (Unreachable, "XKS_PROXY_NOT_REACHABLE")
        }
        Failure::Tls(_) => (Unreachable, "XKS_PROXY_INVALID_TLS_CONFIGURATION"),
        Failure::TimedOut => (Unreachable, "XKS_PROXY_TIMED_OUT"),
        Failure::AuthenticationFailed => (Credential, "INVALID_CREDENTIALS"),
        Failure::AccessDenied => (Configuration, "XKS_PROXY_ACCESS_DENIED"),
        Failure::NotPermitted | Failure::InvalidUriPath | Failure::Disabled => {
            (Configuration, "XKS_PROXY_INVALID_CONFIGURATION")
        }
        _ => (Response, "XKS_PROXY_INVALID_RESPONSE"),
    }
}

pub(crate) const fn connection_error_code(failure: &Failure) -> &'static str {
    of_health_check(failure).1
}

/// The error of `CreateCustomKeyStore` and `UpdateCustomKeyStore` when the proxy fails.
pub(crate) fn of_store(failure: Failure) -> Error {
    Error::new(of_health_check(&failure).0, failure.to_string())
}

/// The error of `CreateKey` when the proxy fails or rejects the external key.
pub(crate) fn of_new_key(failure: Failure) -> Error {
    let code = match failure {
        Failure::KeyNotFound => Code::XksKeyNotFoundException,
        Failure::KeySpec | Failure::KeyUsage | Failure::Disabled => {
            Code::XksKeyInvalidConfigurationException
        }
        Failure::AccessDenied => Code::KMSInvalidStateException,
        _ => Code::CustomKeyStoreInvalidStateException,
    };
    Error::new(code, failure.to_string())
}

/// The error of a cryptographic operation when the proxy fails.
pub(crate) fn of_use(failure: Failure) -> Error {
    invalid_state(failure.to_string())
}
