//! Asks for secrets at the terminal.

use std::path::Path;

use casemate_keyfile::{Passphrase, Reader};
use casemate_usage::secrets;
use zeroize::Zeroizing;

use super::script;
use crate::error::{Result, failed, usage};

type Password = Zeroizing<String>;

/// Asks for an existing secret. `option` is the alternative to typing it.
pub(crate) fn secret(prompt: &str, option: &str) -> Result<Password> {
    if script::is_running() {
        let ended = || usage(format!("the input ended at a prompt: pass {option}"));
        return script::next_line()?.ok_or_else(ended);
    }
    let typed = rpassword::prompt_password(format!("{prompt}: "));
    typed.map(Password::new).map_err(|cause| usage(secrets::no_terminal(option, &cause)))
}

fn new_secret(prompt: &str, kind: &str, option: &str) -> Result<Password> {
    secrets::confirmed(prompt, kind, |prompt| secret(prompt, option), failed)
}

pub(crate) fn password(given: Option<String>) -> Result<Password> {
    given.map_or_else(|| secret("Enter password", "--password"), |given| Ok(given.into()))
}

pub(crate) fn new_password(given: Option<String>) -> Result<Password> {
    given.map_or_else(
        || new_secret("Enter password", "password", "--password"),
        |given| Ok(given.into()),
    )
}

/// Runs `prepare` before anybody types a password, and tells it whether a prompt follows.
///
/// A script's answers are read first, so that a failure does not run them as commands.
pub(crate) fn new_password_after<T>(
    given: Option<String>,
    prepare: impl FnOnce(bool) -> Result<T>,
) -> Result<(Password, T)> {
    if given.is_some() || script::is_running() {
        return Ok((new_password(given)?, prepare(false)?));
    }
    let prepared = prepare(true)?;
    Ok((new_password(None)?, prepared))
}

pub(crate) fn new_passphrase(prompt: &str, option: &str) -> Result<Passphrase> {
    Ok(Passphrase::new(new_secret(prompt, "passphrase", option)?.as_bytes()))
}

pub(crate) fn passphrase_for(path: &Path) -> Result<Password> {
    secret(&secrets::file_prompt(path), "--passphrase-file")
}

/// A reader that decrypts files with the passphrase in `passphrase_file`, or else prompts.
pub(crate) fn key_reader(passphrase_file: Option<&Path>) -> Reader<'_> {
    Reader::new(move |path| match passphrase_file {
        Some(file) => Passphrase::read(file).map_err(|error| error.to_string()),
        None => passphrase_for(path)
            .map(|typed| Passphrase::new(typed.as_bytes()))
            .map_err(|error| error.to_string()),
    })
}
