//! Why a benchmark could not run.

use std::io;
use std::path::PathBuf;

use casemate_pkcs11_loader::{Code, LoadError};

/// What stopped a measurement, and what to do about it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// AWS-LC refused a call that cannot fail with sound inputs.
    #[error("AWS-LC refused {0}: the library or this benchmark is broken")]
    Raw(&'static str),
    /// The module could not be loaded.
    #[error("cannot load the PKCS#11 module {0}: {1}")]
    Load(PathBuf, LoadError),
    /// A PKCS#11 operation failed.
    #[error("the module answered {1} to {0}")]
    Pkcs11(&'static str, Code),
    /// A search for one object found another number of them.
    #[error("the search for one object found {0}")]
    Found(usize),
    /// A system under test does not have this operation.
    #[error("not offered here")]
    NotOffered,
    /// A program that is needed is not there, or failed.
    #[error("{program}: {cause}")]
    Program {
        /// What was started.
        program: String,
        /// What went wrong.
        cause: String,
    },
    /// A cell failed that must not.
    #[error("a load failed: {0}")]
    Cell(String),
    /// The disk that is to be slow is not: a lone key was durable too soon, in microseconds.
    #[error(
        "a lone durable key took {took:.0} µs where each fsync must take {fsync:.0} µs: tests/support/harness/shim.c does not slow the daemons down"
    )]
    NotSlow {
        /// What it took.
        took: f64,
        /// What one fsync must take.
        fsync: f64,
    },
    /// The bare connection to a daemon broke.
    #[error("the connection to the HSM: {0}")]
    Wire(String),
    /// A worker process said something else than was expected.
    #[error("the worker for {system} broke off: {cause}")]
    Worker {
        /// The system it measures.
        system: String,
        /// What it said, or that it ended.
        cause: String,
    },
    /// A thread of the load panicked.
    #[error("a thread of the load panicked; its message is on standard error")]
    Panicked,
    /// It ran, and is slower than it must be.
    #[error("{0} of the goals were not met")]
    NotMet(usize),
    /// Reading or writing failed.
    #[error("{what}: {cause}")]
    Io {
        /// What was read or written.
        what: String,
        /// The system's answer.
        cause: io::Error,
    },
}

impl Error {
    /// Wraps a module's return code with the operation that got it.
    pub(crate) fn pkcs11(operation: &'static str) -> impl FnOnce(Code) -> Self {
        move |code| Self::Pkcs11(operation, code)
    }

    /// Wraps a system error with what was being done.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |cause| Self::Io { what, cause }
    }
}
