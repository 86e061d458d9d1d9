//! The passphrases of a recovery key's files and of a machine, from files or from the terminal.

use std::path::Path;

use casemate_keyfile::Passphrase;
use casemate_usage::secrets;
use zeroize::Zeroizing;

use crate::error::{Error, Exit, Result};
use crate::service_user::with_operators_files;

fn ask(prompt: &str) -> Result<Zeroizing<String>> {
    let typed = rpassword::prompt_password(format!("{prompt}: ")).map(Zeroizing::new);
    typed.map_err(|cause| {
        Exit::Configuration.because(secrets::no_terminal("--passphrase-file", &cause))
    })
}

pub(crate) fn read(file: &Path) -> Result<Passphrase> {
    with_operators_files(|| Ok(Passphrase::read(file)?))
}

pub(crate) fn ask_existing(key_file: &Path) -> Result<Passphrase> {
    ask_once(&secrets::file_prompt(key_file))
}

pub(crate) fn ask_once(prompt: &str) -> Result<Passphrase> {
    Ok(Passphrase::new(ask(prompt)?.as_bytes()))
}

pub(super) fn ask_new(share: u8) -> Result<Passphrase> {
    ask_twice(&secrets::share_prompt(share))
}

pub(crate) fn ask_twice(prompt: &str) -> Result<Passphrase> {
    let typed = secrets::confirmed(prompt, "passphrase", ask, Error::from)?;
    Ok(Passphrase::new(typed.as_bytes()))
}
