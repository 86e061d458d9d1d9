//! Failures of the storage layer.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::{EngineError, Refusal};

/// The result of a database operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a database operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine failed or is unreachable.
    #[error("database: {0}")]
    Engine(#[from] EngineError),
    /// A deadline has passed. If it was the deadline of a commit, the write may have happened.
    #[error("database: {} took more than {} s", .0, .1.as_secs())]
    Timeout(&'static str, Duration),
    /// No server can take the operation at present.
    #[error("database: {0}")]
    Unavailable(String),
    /// The server or its pooler has reached a limit on connections. The text is the server's
    /// message.
    #[error("database: {0}")]
    TooManyConnections(String),
    /// The statement was not sent, because another session has locked the named table.
    #[error("database: another session has locked the table {0}")]
    TableLocked(String),
    /// A tenant's write was refused, because too many writes are waiting. Nothing was written.
    #[error("database: too many writes are waiting")]
    Overloaded,
    /// A row has changed since this process last saw it. Nothing was written, and the attempt that
    /// presumed the row will be repeated. See [`crate::Database::attempt`].
    #[error("database: a presumed row has changed")]
    Outdated,
    /// The records of the named table and scope exceed the memory limit of [`crate::OnUse`].
    #[error("database: the records of {0} need more memory than limits.on_use_mib")]
    TooLarge(String),
    /// A stored document does not have the form of its record type.
    #[error("database: malformed record: {0}")]
    Record(#[from] serde_json::Error),
    /// A write was refused, because it could have lost or misplaced what a later release stored.
    #[error(
        "database: this program cannot keep the member {member} of the record {table} {id}, which \
         a later release wrote; upgrade it"
    )]
    UnknownMember {
        /// The record's table.
        table: &'static str,
        /// The record's id.
        id: String,
        /// The member's name.
        member: String,
    },
    /// A record of this table was refused, because PostgreSQL could not have stored it.
    #[error("database: a name in {0} contains a NUL character, or is too long")]
    UnstorableName(String),
    /// A merge found no plan for the named unit, because its planner asked for different records in
    /// every run.
    #[error("database: the merge finds no plan for {0}, which is a fault of this program")]
    EndlessPlan(String),
    /// A stored record is not authentic.
    #[error("database: refused the record {0}")]
    Refused(Box<Refusal>),
    /// The record with this table and id is neither a JSON string nor an object with a member.
    #[error("database: the record {0} {1} has no place for a MAC")]
    NoRoomForMac(String, String),
    /// [`crate::Database::use_record_keys`] has not been called.
    #[error("database: there is no key for the records' MACs")]
    NoRecordKeys,
    /// The URL names no supported engine.
    #[error("the database URL must begin with sqlite: or postgres://")]
    UnknownEngine,
    /// The URL is malformed. The message does not quote the URL, which may contain a password.
    #[error("the database URL is invalid: {0}")]
    Url(String),
    /// A certificate was refused for a known reason.
    #[error("database: {requirement} ({cause})")]
    Certificate {
        /// What the certificate must be like.
        requirement: &'static str,
        /// The error of the TLS library.
        cause: String,
    },
    /// A full export has read fewer or more records than the table has.
    #[error(
        "database: the table {table} has {counted} records, but its primary key leads to {read}; \
         rebuild its indexes with REINDEX"
    )]
    Miscounted {
        /// The table's name.
        table: String,
        /// The number of records that were exported.
        read: u64,
        /// The number of rows in the table.
        counted: u64,
    },
    /// A later release has migrated the database.
    #[error("the {0} schema has version {1}, which is newer than this program; upgrade it")]
    NewerSchema(&'static str, i64),
    /// The source or destination of a blob failed.
    #[error("copying a blob: {0}")]
    Blob(std::io::Error),
    /// A stored secret could not be encrypted or decrypted.
    #[error("stored secret: {0}")]
    Cipher(String),
    /// An import would overwrite records.
    #[error("the database already holds an installation; restore into an empty database")]
    NotEmpty,
    /// An import from the named source is unfinished, and an import from another source was
    /// requested.
    #[error("the database holds an unfinished restore of {0}; repeat it, or use an empty database")]
    OtherImport(String),
    /// An import from the named source has not finished.
    #[error("the database holds an unfinished restore of {0}; repeat the restore to finish it")]
    ImportUnfinished(String),
    /// An entry to import is not one that an export produces.
    #[error("cannot import {0}")]
    InvalidEntry(String),
}

impl Error {
    /// Whether the operation can succeed later without a change of configuration.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        const SQLITE_BUSY: &str = "5";
        // The SQLSTATEs of insufficient resources, a statement timeout, a read-only server and a
        // lock timeout.
        const STATES: [&str; 4] = ["53", "57014", "25006", "55P03"];
        matches!(self, Self::Timeout(..) | Self::Unavailable(_) | Self::Overloaded)
            || matches!(self, Self::TooManyConnections(_) | Self::TableLocked(_))
            || self.is_disconnection()
            || self.has_state(&STATES)
            || self.code().is_some_and(|code| code == SQLITE_BUSY)
    }

    /// Copies the error for one of the callers that share a transaction. Most variants are reduced
    /// to `Unavailable` with the same message.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Engine(error) => Self::Engine(error.clone()),
            Self::Timeout(what, limit) => Self::Timeout(what, *limit),
            Self::Overloaded => Self::Overloaded,
            Self::Outdated => Self::Outdated,
            Self::TableLocked(table) => Self::TableLocked(table.clone()),
            other => Self::Unavailable(other.to_string().trim_start_matches("database: ").into()),
        }
    }

    /// Whether stored data is damaged.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        // The low byte of SQLite's code is `SQLITE_CORRUPT` or `SQLITE_NOTADB`.
        let sqlite =
            self.code().filter(|code| code.len() < 5).and_then(|code| code.parse::<u32>().ok());
        matches!(self, Self::Record(_) | Self::Refused(_))
            || self.has_state(&["XX001", "XX002"])
            || sqlite.is_some_and(|code| matches!(code & 0xff, 11 | 26))
    }

    /// Whether the connection was lost. Invalid data does not count, because that is how rustls
    /// reports a rejected certificate.
    pub(crate) fn is_disconnection(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, PermissionDenied};
        match self {
            Self::Engine(EngineError::Io(error)) => {
                !matches!(error.kind(), InvalidData | PermissionDenied)
            }
            _ => self.has_state(&["08", "57P", "25P03"]),
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        const SQLITE_FULL: &str = "13";
        self.has_state(&["53100"]) || self.code().is_some_and(|code| code == SQLITE_FULL)
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.has_state(&["55P03"])
    }

    /// Whether another session's lock has stopped the statement. If so, the statement has changed
    /// nothing.
    #[must_use]
    pub fn is_locked_out(&self) -> bool {
        matches!(self, Self::TableLocked(_)) || self.is_lock_timeout()
    }

    /// Whether a commit that has ended with this error has certainly written nothing.
    pub(crate) fn rules_out_commit(&self) -> bool {
        matches!(self, Self::Outdated) || self.is_locked_out()
    }

    /// Whether a statement has failed with the overflow that the guard of a presumption causes.
    pub(crate) fn is_failed_guard(&self) -> bool {
        match self {
            Self::Engine(EngineError::Sqlite(error)) => {
                error.as_database_error().is_some_and(|it| it.message() == "integer overflow")
            }
            _ => self.has_state(&["22003"]),
        }
    }

    /// Whether PostgreSQL has ended a statement at `lock_timeout` or `statement_timeout`.
    pub(crate) fn is_server_timeout(&self) -> bool {
        self.is_lock_timeout() || self.has_state(&["57014"])
    }

    /// Converts a failure to connect into `TooManyConnections` if a limit was its cause. PgBouncer
    /// uses one SQLSTATE for all its refusals, so its limit is recognized by the message.
    pub(crate) fn of_connecting(self) -> Self {
        match self {
            Self::Engine(EngineError::Server { state, message })
                if state == "53300" || message.contains("connections allowed") =>
            {
                Self::TooManyConnections(message)
            }
            other => other,
        }
    }

    /// Whether PostgreSQL's SQLSTATE begins with one of `prefixes`.
    fn has_state(&self, prefixes: &[&str]) -> bool {
        let state = self.code().filter(|code| code.len() == 5);
        state.is_some_and(|state| prefixes.iter().any(|prefix| state.starts_with(prefix)))
    }

    pub(crate) fn code(&self) -> Option<std::borrow::Cow<'_, str>> {
        let Self::Engine(error) = self else { return None };
        error.code()
    }
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        Self::Engine(error.into())
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Engine(error.into())
    }
}

impl From<Error> for casemate_aws_wire::Error {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<&Error> for casemate_aws_wire::Error {
    fn from(error: &Error) -> Self {
        if matches!(error, Error::Overloaded) {
            let message = "Rate exceeded: the service has too many writes waiting.".into();
            return Self { message, ..Self::throttled() };
        }

        if matches!(error, Error::Outdated) {
            return Self::unavailable(
                "A record changed while the call was in progress. Try again.",
            );
        }

        if matches!(error, Error::UnstorableName(_)) {
            return Self::validation("A name contains a NUL character, or is too long.");
        }

        let internal = Self::internal(error);
        if matches!(error, Error::TooLarge(_)) {
            let message = "The account's records exceed the service's memory. Tell its operator.";
            return Self { message: message.into(), ..internal };
        }

        let Error::Refused(refusal) = error else { return internal };
        let message = format!("The service refused its record {refusal}. Tell its operator.");
        Self { message, ..internal }
    }
}

/// The error for a closed semaphore or channel, which happens only when the process is ending.
pub(crate) fn closed<E>(_: E) -> Error {
    Error::Unavailable("the process is stopping".into())
}

/// Fails with [`Error::Timeout`] if `work` takes longer than `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    what: &'static str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    timeout(limit, work).await.unwrap_or(Err(Error::Timeout(what, limit)))
}

/// Like [`within`], for a wait that began at `start`.
pub(crate) async fn since<T>(
    start: Instant,
    limit: Duration,
    what: &'static str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    timeout_at(start + limit, work).await.unwrap_or(Err(Error::Timeout(what, limit)))
}
