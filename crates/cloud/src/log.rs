//! The log on standard error, as text or JSON.

use std::io::Write as _;

use tracing_subscriber::EnvFilter;

use crate::error::{Error, Exit, Result};

const FORMAT: &str = "CASEMATE_CLOUD_LOG_FORMAT";
/// What a shell reports for a program that SIGPIPE ended.
const CLOSED_PIPE: i32 = 141;

fn is_json() -> bool {
    std::env::var_os(FORMAT).is_some_and(|format| format == "json")
}

pub(crate) fn start(server: bool) -> Result<()> {
    handle_panics();
    let default = if server { "info,sqlx=error" } else { "warn,sqlx=error" };
    let filter = EnvFilter::try_from_env("CASEMATE_CLOUD_LOG").unwrap_or_else(|_| default.into());
    // Reporting a failed write would panic, and the log's disk may be full.
    let log = tracing_subscriber::fmt().log_internal_errors(false);
    let log = log.with_env_filter(filter).with_writer(std::io::stderr);
    match std::env::var(FORMAT).unwrap_or_default().as_str() {
        "json" => log.json().init(),
        "text" | "" => log.init(),
        _ => return Err(Exit::Configuration.because(format!("{FORMAT} must be text or json"))),
    }
    Ok(())
}

/// `println!` panics when its reader has gone. The command then ends quietly, as Unix tools do.
#[expect(clippy::exit, reason = "it stands in for SIGPIPE, which would also end the server")]
fn handle_panics() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        if message.starts_with("failed printing to std") && message.contains("Broken pipe") {
            std::process::exit(CLOSED_PIPE);
        } else if is_json() {
            tracing::error!(%panic, "a thread panicked");
        } else {
            default(panic);
        }
    }));
}

/// Writes the last line of a command that failed.
pub(crate) fn fatal(error: &Error, exit: Exit) {
    if is_json() {
        tracing::error!(exit_code = exit as u8, "{error}");
    } else {
        writeln!(std::io::stderr(), "casemate-cloud: {error}").unwrap_or_default();
    }
}
