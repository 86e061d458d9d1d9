//! Failures that end a command, and their exit codes.

use std::fmt::Display;

/// A message for the operator.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
/// The result of a command, or of a part of one.
pub type Result<T> = std::result::Result<T, Error>;

/// The daemon's exit codes.
#[derive(Clone, Copy, Debug)]
pub enum Exit {
    /// The only failure that a restart can cure.
    Failed = 1,
    /// The configuration, or a file that it names, is unusable.
    Configuration = 2,
    /// Stored data is corrupt.
    Corrupt = 3,
    /// Another process holds an address or a file.
    InUse = 4,
    /// A newer version wrote the data.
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
    /// An error with this exit code.
    pub fn because(self, message: impl Display) -> Error {
        Box::new(Classified(self, message.to_string()))
    }

    /// The exit code that an error was given, or else [`Self::Failed`].
    #[must_use]
    pub fn of(error: &Error) -> Self {
        error.downcast_ref().map_or(Self::Failed, |Classified(exit, _)| *exit)
    }
}

/// Adds to the error of a result.
pub trait Context<T> {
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
