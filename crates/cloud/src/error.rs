//! Failures that end a command, and their exit codes.

use std::fmt::Display;

use casemate_control_plane::HostingError;
use casemate_database::Error as DatabaseError;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The daemon's exit codes. A restart can cure only `Failed`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exit {
    Failed = 1,
    Configuration = 2,
    Corrupt = 3,
    InUse = 4,
    NewerVersion = 5,
}

#[derive(Debug)]
struct Classified(Exit, String);

impl Display for Classified {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.1)
    }
}

impl std::error::Error for Classified {}

impl Exit {
    pub(crate) fn because(self, message: impl Display) -> Error {
        Box::new(Classified(self, message.to_string()))
    }

    pub(crate) fn of(error: &Error) -> Self {
        let database = match error.downcast_ref() {
            Some(HostingError::Database(error)) => Some(error),
            _ => error.downcast_ref(),
        };
        match database {
            Some(
                DatabaseError::UnknownEngine
                | DatabaseError::Url(_)
                | DatabaseError::ImportUnfinished(_),
            ) => Self::Configuration,
            Some(error) if error.is_corrupt() => Self::Corrupt,
            Some(DatabaseError::NewerSchema(..)) => Self::NewerVersion,
            _ => error.downcast_ref().map_or(Self::Failed, |Classified(exit, _)| *exit),
        }
    }
}

pub(crate) trait Context<T> {
    /// Prefixes the error with what it concerns, such as a file name. It drops the exit code.
    fn context(self, subject: impl Display) -> Result<T>;

    /// Sets the error's exit code.
    fn exit(self, exit: Exit) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn context(self, subject: impl Display) -> Result<T> {
        self.map_err(|error| format!("{subject}: {error}").into())
    }

    fn exit(self, exit: Exit) -> Result<T> {
        self.map_err(|error| exit.because(error))
    }
}
