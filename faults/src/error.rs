//! Errors that prevent a verdict. A violated guarantee is a finding instead.

use std::io;
use std::process::{Command, Output};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A system call failed.
    #[error("{what}: {cause}")]
    Io { what: String, cause: io::Error },
    /// A program failed, or cannot be started.
    #[error("`{command}`: {said}")]
    Program {
        command: String,
        /// Its exit status and output.
        said: String,
    },
    /// A wait timed out.
    #[error("{what} did not happen in {seconds} s: {last}")]
    Late {
        what: String,
        seconds: u64,
        /// The last observation.
        last: String,
    },
    /// The machine or the cluster is not in the expected state.
    #[error("{0}")]
    Machine(String),
    /// Another part of this program wrote invalid output.
    #[error("{0} is invalid: `{1}`")]
    Unreadable(String, String),
    /// Ctrl-C.
    #[error("stopped; everything was removed")]
    Interrupted,
}

impl Error {
    /// Wraps a system error with what was being done.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |cause| Self::Io { what, cause }
    }
}

fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(std::ffi::OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Runs a program and returns its standard output. A nonzero exit code is an error.
pub(crate) fn run(command: &mut Command) -> Result<String, Error> {
    let ended = command.output();
    let failed = |said: &str| {
        Err(Error::Program { command: shown(command), said: said.trim_end().to_owned() })
    };
    match ended {
        Ok(Output { status, stdout, .. }) if status.success() => {
            Ok(String::from_utf8_lossy(&stdout).into_owned())
        }
        Ok(Output { status, stdout, stderr }) => {
            let said = [stdout, stderr].map(|said| String::from_utf8_lossy(&said).into_owned());
            failed(&format!("{status}: {}", said.concat()))
        }
        Err(cause) => failed(&cause.to_string()),
    }
}

/// Runs a command line that is split at white space.
pub(crate) fn run_words(line: &str) -> Result<String, Error> {
    let mut words = line.split_whitespace();
    run(Command::new(words.next().unwrap_or_default()).args(words))
}
