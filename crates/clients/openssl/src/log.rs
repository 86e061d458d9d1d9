//! The library's log: the configured file or, without one, warnings and errors on standard error.
//!
//! The log has no thread. Lines that could not be written wait for the next call to an HSM.

use std::path::PathBuf;
use std::sync::OnceLock;

use casemate_log::{Lines, Log, Sink};
use casemate_sdk::ConfigFile;
use tracing::Level;

use crate::error::Error;
use crate::ffi::PerProcess;

/// The log file of the first configuration, which forked children use too.
static FILE: OnceLock<Option<PathBuf>> = OnceLock::new();

/// A child must not write the lines that its parent has queued.
static LOG: PerProcess<ProcessLog> = PerProcess::new();

struct ProcessLog(Log);

impl Default for ProcessLog {
    fn default() -> Self {
        let log = casemate_log::diagnostics();
        if let Some(Some(path)) = FILE.get() {
            log.redirect(Sink::Path(path.clone()));
        }
        Self(log)
    }
}

/// Starts the log once a program uses a key, so that merely loading the library prints nothing.
pub(crate) fn start(file: &ConfigFile) {
    if FILE.set(file.config.log_file.clone()).is_err() {
        return;
    }

    let level = if file.config.log_file.is_some() { Level::INFO } else { Level::WARN };
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_target(false);
    let subscriber = subscriber.with_max_level(level).with_writer(Lines::to(|| Some(&LOG.get().0)));
    if subscriber.try_init().is_ok() {
        std::panic::set_hook(Box::new(|panic| {
            tracing::error!("{}", casemate_log::describe_panic(panic));
        }));
    }

    if let Some(warning) = &file.warning {
        tracing::warn!("{warning}");
    }
}

/// Says why a key cannot be loaded, also on standard error if the log is a file or has not started. Most programs
/// show only one entry of OpenSSL's error stack, which is not ours.
pub(crate) fn announce(cause: &Error) {
    if let Some(Some(_)) = FILE.get() {
        tracing::error!(%cause, "cannot load a key");
    }
    let line = format!("casemate: cannot load a key: {cause}\n");
    casemate_log::diagnostics().append(line.into());
}

pub(crate) fn resume() {
    LOG.get().0.resume();
}
