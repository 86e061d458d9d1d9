//! The library's log: the configured file or, without one, warnings and errors on standard error.
//!
//! The log has no thread. Lines that could not be written wait for the host's next call, or for its exit.
//!
//! A Rust application's own `tracing` subscriber is separate, because the library has its own copy of that crate.

use std::path::PathBuf;
use std::sync::OnceLock;

use casemate_log::{Lines, Log, Sink};
use casemate_sdk::Config;
use tracing::Level;

use crate::process;

/// The log file of the first configuration, which forked children use too.
static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Creates the log of one process.
pub(crate) fn open() -> Log {
    let log = casemate_log::diagnostics();
    if let Some(path) = FILE.get() {
        log.redirect(Sink::Path(path.clone()));
    }
    log
}

/// Starts the log. Later calls in the same process change nothing and return false.
pub(crate) fn start(config: Option<&Config>) -> bool {
    let file = config.and_then(|config| config.log_file.as_ref());
    let level = if file.is_some() { Level::INFO } else { Level::WARN };
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_target(false);
    let subscriber = subscriber.with_max_level(level).with_writer(Lines::to(process::log));
    if subscriber.try_init().is_err() {
        return false;
    }

    if let Some((file, log)) = file.zip(process::log()) {
        log.redirect(Sink::Path(FILE.get_or_init(|| file.clone()).clone()));
    }

    // Tests and fuzzers link this crate into their own programs, and need their own hooks.
    #[cfg(not(any(test, fuzzing)))]
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!("{}", casemate_log::describe_panic(panic));
    }));
    true
}
