//! One error type for the failures of both drivers: sqlx for SQLite, and tokio-postgres.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

/// A failure of a database engine, or of the connection to it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// SQLite failed.
    #[error(transparent)]
    Sqlite(Arc<sqlx::Error>),
    /// PostgreSQL or its pooler refused a login or a statement.
    #[error("error returned from database: {message}")]
    Server {
        /// The SQLSTATE.
        state: String,
        /// The server's text.
        message: String,
    },
    /// The connection failed.
    #[error("error communicating with database: {0}")]
    Io(#[source] Arc<io::Error>),
    /// TLS could not be set up.
    #[error("cannot establish a TLS connection: {0}")]
    Tls(String),
    /// PostgreSQL's answer is not the expected one.
    #[error("{0}")]
    Protocol(String),
    /// A statement that must return a row has returned none.
    #[error("a query has returned no row")]
    NoRow,
}

impl EngineError {
    pub(crate) fn io(error: io::Error) -> Self {
        Self::Io(error.into())
    }

    /// SQLite's result code, or PostgreSQL's SQLSTATE.
    pub(crate) fn code(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Sqlite(error) => error.as_database_error()?.code(),
            Self::Server { state, .. } => Some(state.into()),
            _ => None,
        }
    }
}

impl From<sqlx::Error> for EngineError {
    fn from(error: sqlx::Error) -> Self {
        match error {
            sqlx::Error::Io(error) => Self::io(error),
            error => Self::Sqlite(error.into()),
        }
    }
}

impl From<tokio_postgres::Error> for EngineError {
    fn from(error: tokio_postgres::Error) -> Self {
        if let Some(refusal) = error.as_db_error() {
            let (state, message) = (refusal.code().code().into(), refusal.message().into());
            return Self::Server { state, message };
        }
        if error.is_closed() {
            let kind = io::ErrorKind::UnexpectedEof;
            return Self::io(io::Error::new(kind, "the server has closed the connection"));
        }

        let summary = error.to_string();
        match error.into_source().map(|cause| cause.downcast::<io::Error>()) {
            // The driver reports a message that it cannot encode or parse as invalid input.
            Some(Ok(cause)) if cause.kind() != io::ErrorKind::InvalidInput => Self::io(*cause),
            Some(Ok(cause)) => Self::Protocol(format!("{summary}: {cause}")),
            Some(Err(cause)) => Self::Protocol(format!("{summary}: {cause}")),
            None => Self::Protocol(summary),
        }
    }
}
