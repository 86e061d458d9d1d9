//! The passphrases of a recovery key's files and of a machine, from files or from the terminal.

use std::path::{Path, PathBuf};

use crate::error::{Error, Exit, Result};
use crate::service_user::with_operators_files;
use casemate_keyfile::Passphrase;
use casemate_secrets::disks;
use casemate_secrets::passphrase::is_trivial;
use casemate_usage::secrets;
use zeroize::Zeroizing;

fn ask(prompt: &str) -> Result<Zeroizing<String>> {
    let typed = rpassword::prompt_password(format!("{prompt}: ")).map(Zeroizing::new);
    typed.map_err(|cause| {
        Exit::Configuration.because(secrets::no_terminal("--passphrase-file", &cause))
    })
}

/// Reads a file that the operator has named.
pub fn read(file: &Path) -> Result<Passphrase> {
    with_operators_files(|| Ok(Passphrase::read(file)?))
}

/// Whether the passphrase keeps `file` from a thief of its disk. `source` is the file that it came from.
pub(crate) fn protects(file: &Path, passphrase: &Passphrase, source: Option<&PathBuf>) -> bool {
    let is_beside = |source| with_operators_files(|| Ok(disks::share_a_disk(file, source)));
    !is_trivial(passphrase.expose()) && source.is_none_or(|it| is_beside(it).is_ok_and(|it| !it))
}

pub(crate) fn ask_existing(key_file: &Path) -> Result<Passphrase> {
    ask_once(&secrets::file_prompt(key_file))
}

/// Asks for an existing passphrase on the terminal.
pub fn ask_once(prompt: &str) -> Result<Passphrase> {
    Ok(Passphrase::new(ask(prompt)?.as_bytes()))
}

pub(crate) fn ask_new(share: u8) -> Result<Passphrase> {
    ask_twice(&secrets::share_prompt(share))
}

/// Asks for a new passphrase on the terminal, and for its confirmation.
pub fn ask_twice(prompt: &str) -> Result<Passphrase> {
    let typed = secrets::confirmed(prompt, "passphrase", ask, Error::from)?;
    Ok(Passphrase::new(typed.as_bytes()))
}
