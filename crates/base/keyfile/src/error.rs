//! Why a file is unusable.

use std::path::{Path, PathBuf};

use casemate_crypto::container::ContainerError;

/// A file and what is wrong with it.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct Error {
    /// The file.
    pub path: PathBuf,
    /// What is wrong.
    pub cause: Cause,
}

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// It exceeds the size limit.
    #[error("the file is larger than 1 MiB")]
    TooLarge,
    /// It is corrupt, or in a format that is recognized but not supported.
    #[error("{0}")]
    Format(String),
    /// A container in it cannot be opened.
    #[error(transparent)]
    Container(#[from] ContainerError),
    /// It contains something else.
    #[error("expected a {expected}, but found {found}")]
    Missing {
        /// What the caller needs.
        expected: String,
        /// What the file contains.
        found: String,
    },
    /// It contains several candidates.
    #[error("contains more than one {0}")]
    Ambiguous(String),
    /// It is encrypted and no passphrase is available. The text says how to provide one.
    #[error("the file is encrypted: {0}")]
    Encrypted(String),
    /// None of its certificates belongs to the key in the named file.
    #[error("no certificate matches the private key in {}", .0.display())]
    Mismatch(PathBuf),
}

impl Cause {
    pub(crate) fn at(self, path: &Path) -> Error {
        Error { path: path.to_owned(), cause: self }
    }
}
