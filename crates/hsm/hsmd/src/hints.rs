//! What the operator can do about a failed start.

use std::path::Path;

use crate::configuration::ConfigurationError;
use crate::start::StartError;

/// Adds the keys of the configuration at `path` that name what the message is about.
pub(crate) fn with_keys(message: &str, path: &Path) -> String {
    // A pipe cannot be read again.
    let text = path.is_file().then(|| casemate_keyfile::read_text(path).ok()).flatten();
    casemate_config::with_keys(message, text.as_deref().unwrap_or_default())
}

/// `chain` is the message of `error` with all its causes.
pub(crate) fn of_start(error: &StartError, chain: &str) -> Option<&'static str> {
    match error {
        StartError::Claimed(error) => of_start(error, chain),
        StartError::SelfTest(casemate_crypto::Error::Integrity) => Some(
            "the program's file has changed since it was packaged, or /proc is not mounted: install the package again",
        ),
        _ => of_message(chain),
    }
}

fn of_message(message: &str) -> Option<&'static str> {
    // `EACCES`
    if message.contains("(os error 13)") {
        return Some(
            "start the service with `sudo systemctl start casemate-hsmd`; if you did, check the owner and mode of the file and its directories",
        );
    }
    casemate_config::hint(message)
}

pub(crate) fn of_configuration(error: &ConfigurationError) -> Option<&'static str> {
    if let ConfigurationError::Unreadable { cause, .. } = error
        && cause.kind() == std::io::ErrorKind::NotFound
    {
        return Some(
            "to write the configuration, see `casemate setup hsm --help`; `casemate dev up` starts a local cluster without one",
        );
    }
    of_message(&error.to_string())
}
