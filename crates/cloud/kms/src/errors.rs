//! The KMS errors that several operations return.

use casemate_aws_wire::{Code, Error, Result};

pub(crate) fn ensure(condition: bool, error: impl FnOnce() -> Error) -> Result<()> {
    if condition { Ok(()) } else { Err(error()) }
}

pub(crate) fn not_found(message: impl Into<String>) -> Error {
    Error::new(Code::NotFoundException, message)
}

pub(crate) fn key_not_found(arn: &str) -> Error {
    not_found(format!("Key '{arn}' does not exist"))
}

pub(crate) fn invalid_state(message: impl Into<String>) -> Error {
    Error::new(Code::KMSInvalidStateException, message)
}

pub(crate) fn invalid_store_state(message: impl Into<String>) -> Error {
    Error::new(Code::CustomKeyStoreInvalidStateException, message)
}

pub(crate) fn unsupported(message: impl Into<String>) -> Error {
    Error::new(Code::UnsupportedOperationException, message)
}

pub(crate) fn limit_exceeded(message: impl Into<String>) -> Error {
    Error::new(Code::LimitExceededException, message)
}

pub(crate) fn cluster_full() -> Error {
    limit_exceeded("The HSM cluster is full.")
}

pub(crate) fn incorrect_key() -> Error {
    let message =
        "The key ID in the request does not identify a CMK that can perform this operation.";
    Error::new(Code::IncorrectKeyException, message)
}

/// The error has no message, so that it does not reveal which check failed.
pub(crate) fn invalid_ciphertext() -> Error {
    Error::new(Code::InvalidCiphertextException, "")
}

/// Fails with `DryRunOperationException` if the request is a dry run. Call this after all checks.
pub(crate) fn stop_dry_run(dry_run: Option<bool>) -> Result<()> {
    let message = "The request would have succeeded, but the DryRun option is set.";
    ensure(dry_run != Some(true), || Error::new(Code::DryRunOperationException, message))
}
