//! Reads passphrases from files or from the terminal. They protect a recovery key's files or a
//! sealed machine.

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

/// Reads a passphrase from a file that the operator has named.
pub fn read(file: &Path) -> Result<Passphrase> {
    with_operators_files(|| Ok(Passphrase::read(file)?))
}

/// Whether the passphrase protects `file` against someone who steals its disk. It does not if it is
/// trivial, or if `source`, the file that it came from, is on the same disk.
pub(crate) fn protects(file: &Path, passphrase: &Passphrase, source: Option<&PathBuf>) -> bool {
    let is_beside = |source| with_operators_files(|| Ok(disks::share_a_disk(file, source)));
    !is_trivial(passphrase.expose())
        && source.is_none_or(|path| is_beside(path).is_ok_and(|beside| !beside))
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
