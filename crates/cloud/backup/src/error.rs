//! Failures of shipping and restoring.

/// The result of an operation of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why shipping or restoring failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store is unreachable or refused a request.
    #[error("backup store: {0}")]
    Store(String),
    /// The store holds a history that this installation did not write.
    #[error("{0}")]
    Diverged(String),
    /// The credentials were rotated, and this front end still has the retired signing key.
    #[error("the backup store has a later rotation of the credentials than this front end")]
    Retired,
    /// The metadata database failed.
    #[error(transparent)]
    Database(#[from] casemate_database::Error),
    /// Any other failure. The text names the cause.
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// Wraps the message of `cause`.
    pub fn other(cause: impl ToString) -> Self {
        Self::Other(cause.to_string())
    }
}

/// Recovers an `Error` that has passed through `Read` or `Write`.
impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::other)
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        if error.is_io() { std::io::Error::from(error).into() } else { Self::other(error) }
    }
}
