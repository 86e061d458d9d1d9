//! Why an administrative operation failed.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use casemate_client::{ClientError, ConfigError};

use crate::backup_chain::ChainError;

/// Why an administrative operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The cluster is unreachable, untrusted, or refused the request.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A key or certificate file is unusable.
    #[error(transparent)]
    KeyFile(#[from] casemate_keyfile::Error),
    /// A local cryptographic operation failed.
    #[error(transparent)]
    Crypto(#[from] casemate_crypto::Error),
    /// A file cannot be read or written.
    #[error("{}: {cause}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// An argument or the content of a file is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The cluster's state does not allow the operation. Nothing was changed.
    #[error("{0}")]
    Conflict(String),
    /// The operation started but did not finish. The message says how to continue.
    #[error("{0}")]
    Incomplete(String),
}

impl AdminError {
    pub(crate) const UNEXPECTED: Self = Self::Client(ClientError::Unexpected);

    /// Returns the HSM's error, if an HSM refused the request.
    #[must_use]
    pub const fn refusal(&self) -> Option<casemate_protocol::Error> {
        match self {
            Self::Client(error) => error.refusal(),
            _ => None,
        }
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |cause| Self::Io { path: path.to_owned(), cause }
    }

    pub(crate) fn invalid_file(path: &Path, cause: impl Display) -> Self {
        Self::Invalid(format!("{}: {cause}", path.display()))
    }
}

impl From<ConfigError> for AdminError {
    fn from(error: ConfigError) -> Self {
        Self::Client(error.into())
    }
}

impl From<ChainError> for AdminError {
    fn from(error: ChainError) -> Self {
        Self::Invalid(error.to_string())
    }
}
