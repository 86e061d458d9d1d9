//! Failures that end a command, and their exit codes.

use std::fmt::Display;

/// Its text is the whole message for the operator, and its sources are its causes.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
/// An error, or one of its causes.
pub type Cause = dyn std::error::Error + 'static;
/// The result of a command, or of a part of one.
pub type Result<T> = std::result::Result<T, Error>;

/// The daemon's exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

/// Gives its cause another text, or an exit code.
#[derive(Debug)]
struct Explained {
    message: String,
    exit: Option<Exit>,
    cause: Error,
}

impl Display for Explained {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Explained {
    fn source(&self) -> Option<&Cause> {
        Some(&*self.cause)
    }
}

/// Replaces an error's text. It keeps its causes and its exit code.
pub fn reword(error: impl Into<Error>, message: impl FnOnce(&Error) -> String) -> Error {
    let cause = error.into();
    Box::new(Explained { message: message(&cause), exit: None, cause })
}

/// An error and all its causes, the outermost first.
pub fn causes(error: &Error) -> impl Iterator<Item = &Cause> {
    std::iter::successors::<&Cause, _>(Some(&**error), |it| it.source())
}

impl Exit {
    /// An error with this exit code, whichever its cause has.
    pub fn because(self, cause: impl Into<Error>) -> Error {
        let cause = cause.into();
        Box::new(Explained { message: cause.to_string(), exit: Some(self), cause })
    }

    /// The outermost exit code among an error's causes, or else [`Self::Failed`].
    #[must_use]
    pub fn of(error: &Error) -> Self {
        causes(error).find_map(Self::given_to).unwrap_or(Self::Failed)
    }

    /// The exit code that was given to exactly this error.
    #[must_use]
    pub fn given_to(error: &Cause) -> Option<Self> {
        error.downcast_ref::<Explained>()?.exit
    }
}

/// Adds to the error of a result, which keeps its causes.
pub trait Context<T> {
    /// Prefixes the error with what it concerns, such as a file name. It keeps the exit code.
    fn context(self, subject: impl Display) -> Result<T>;

    /// Sets the error's exit code.
    fn exit(self, exit: Exit) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for std::result::Result<T, E> {
    fn context(self, subject: impl Display) -> Result<T> {
        self.map_err(|error| reword(error, |cause| format!("{subject}: {cause}")))
    }

    fn exit(self, exit: Exit) -> Result<T> {
        self.map_err(|error| exit.because(error))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Error as IoError, ErrorKind};

    use super::*;

    fn denied() -> std::io::Result<()> {
        Err(IoError::new(ErrorKind::PermissionDenied, "denied"))
    }

    #[test]
    fn context_keeps_the_cause_and_the_exit_code() {
        let error = denied().context("file").exit(Exit::InUse).context("start").unwrap_err();

        assert_eq!(error.to_string(), "start: file: denied");
        assert_eq!(Exit::of(&error), Exit::InUse);
        let cause = causes(&error).find_map(|it| it.downcast_ref::<IoError>());
        assert_eq!(cause.map(IoError::kind), Some(ErrorKind::PermissionDenied));
    }

    #[test]
    fn the_outermost_exit_code_counts() {
        let twice = denied().exit(Exit::InUse).exit(Exit::Configuration);
        assert_eq!(Exit::of(&twice.unwrap_err()), Exit::Configuration);
        assert_eq!(Exit::of(&denied().context("file").unwrap_err()), Exit::Failed);
    }
}
