//! The log on standard error, as text or JSON.

use std::io::Write as _;

use tracing_subscriber::EnvFilter;

use crate::{Error, Exit, Result};

/// What a shell reports for a program that SIGPIPE ended.
const CLOSED_PIPE: i32 = 141;

/// A program's log.
#[derive(Clone, Copy)]
pub struct Log {
    /// The program's name.
    pub program: &'static str,
    /// The environment variable that holds the filter. With `_FORMAT`, it selects the format.
    pub variable: &'static str,
}

impl Log {
    fn format(self) -> String {
        std::env::var(format!("{}_FORMAT", self.variable)).unwrap_or_default()
    }

    /// Installs the log. `default` is the filter if the environment has none.
    pub fn start(self, default: &str) -> Result<()> {
        self.handle_panics();
        let filter = EnvFilter::try_from_env(self.variable).unwrap_or_else(|_| default.into());
        // Reporting a failed write would panic, and the log's disk may be full.
        let log = tracing_subscriber::fmt().log_internal_errors(false);
        let log = log.with_env_filter(filter).with_writer(std::io::stderr);
        match self.format().as_str() {
            "json" => log.json().init(),
            "text" | "" => log.init(),
            _ => {
                let message = format!("{}_FORMAT must be text or json", self.variable);
                return Err(Exit::Configuration.because(message));
            }
        }
        Ok(())
    }

    /// `println!` panics when its reader has gone. The command then ends quietly, as Unix tools do.
    fn handle_panics(self) {
        let default = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let message = panic.payload_as_str().unwrap_or_default();
            if message.starts_with("failed printing to std") && message.contains("Broken pipe") {
                std::process::exit(CLOSED_PIPE);
            } else if self.format() == "json" {
                tracing::error!(%panic, "a thread panicked");
            } else {
                default(panic);
            }
        }));
    }

    /// Writes the last line of a command that failed.
    pub fn fatal(self, error: &Error, exit: Exit) {
        if self.format() == "json" {
            tracing::error!(exit_code = exit as u8, "{error}");
        } else {
            writeln!(std::io::stderr(), "{}: {error}", self.program).unwrap_or_default();
        }
    }
}
