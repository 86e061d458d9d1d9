//! What `casemate` and `casemate-cloud` ask for and accept when they protect a secret.

use std::fmt::Display;
use std::ops::Deref;
use std::path::Path;

/// The most shares into which a recovery key is split.
pub const SHARES_MAX: u8 = 32;

/// Checks the options that split a recovery key.
///
/// # Errors
/// What the user must change.
pub const fn check_shares(
    shares: u8,
    threshold: u8,
    passphrase_files: usize,
) -> Result<(), &'static str> {
    if threshold > shares || (threshold == 1 && shares > 1) {
        return Err("--threshold must be at least 2 and at most --shares");
    }
    if passphrase_files > 1 && passphrase_files != shares as usize {
        return Err("pass --passphrase-file once, or once for each share");
    }
    Ok(())
}

/// The prompt for the passphrase of a new share.
#[must_use]
pub fn share_prompt(number: u8) -> String {
    format!("Passphrase for share {number}")
}

/// The prompt for the passphrase of an existing file.
#[must_use]
pub fn file_prompt(path: &Path) -> String {
    format!("Passphrase for {}", path.display())
}

/// The message after a prompt has failed. `option` is the alternative to typing.
#[must_use]
pub fn no_terminal(option: &str, cause: &dyn Display) -> String {
    format!("pass {option}, because there is no terminal to prompt at: {cause}")
}

/// Invalid UTF-8 arrives as U+FFFD, so that different inputs collide.
#[must_use]
pub fn is_lossy(typed: &str) -> bool {
    typed.contains(char::REPLACEMENT_CHARACTER)
}

/// Asks twice for a new secret. `kind` is the word for it, such as "password".
///
/// # Errors
/// That of `ask`, or `refuse` with the reason why the answer is unusable.
pub fn confirmed<T: Deref<Target = String>, E>(
    prompt: &str,
    kind: &str,
    ask: impl Fn(&str) -> Result<T, E>,
    refuse: impl FnOnce(String) -> E,
) -> Result<T, E> {
    let first = ask(prompt)?;
    if is_lossy(&first) {
        return Err(refuse(format!(
            "the {kind} is not valid UTF-8: check the terminal's encoding"
        )));
    }
    if first.is_empty() {
        return Err(refuse(format!("the {kind} is empty")));
    }
    if *ask(&format!("Confirm {kind}"))? != *first {
        return Err(refuse(format!("the two {kind}s differ")));
    }
    Ok(first)
}
