//! Moves the credentials between hosts that have different keys.

use std::io::Read as _;
use std::path::Path;

use casemate_backend::config::Config;
use casemate_backend::error::Result;
use casemate_backend::service_user::{as_root, check_root};
use casemate_control_plane::{RestoredCredentials, sealed_credentials};
use zeroize::Zeroizing;

use crate::credentials_key;

const INPUT_BYTES_MAX: usize = 1 << 20;

/// The credentials in plaintext.
pub fn export(config: &Config) -> Result<Zeroizing<Vec<u8>>> {
    load_key(config)?;
    Ok(sealed_credentials::read(&config.hsms.credentials_file())?)
}

/// Seals the credentials that standard input has.
pub fn import(config: &Config) -> Result<()> {
    if !load_key(config)? {
        return Err("this host has no seal: choose --tpm, --tang or --passphrase first".into());
    }
    replace(&config.hsms.credentials_file(), &read_credentials()?)
}

/// Returns whether this host has a key for its credentials.
fn load_key(config: &Config) -> Result<bool> {
    check_root()?;
    let has_seal = sealed_credentials::has_host_seal();
    if has_seal {
        crate::check_unlocked()?;
    }
    let has_key = as_root(|| credentials_key::load(&config.hsms))?;
    Ok(has_seal || has_key)
}

pub(crate) fn replace(path: &Path, imported: &[u8]) -> Result<()> {
    if let Ok(present) = sealed_credentials::read(path) {
        RestoredCredentials::parse(imported)?
            .check_replaces(&RestoredCredentials::parse(&present)?)?;
    }
    Ok(sealed_credentials::write(path, imported)?)
}

/// Reads a secret from standard input.
pub fn read_input() -> Result<Zeroizing<Vec<u8>>> {
    let mut content = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX + 2));
    std::io::stdin().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > INPUT_BYTES_MAX {
        return Err("standard input is longer than 1 MiB".into());
    }
    Ok(content)
}

pub(crate) fn read_credentials() -> Result<Zeroizing<Vec<u8>>> {
    let content = read_input()?;
    RestoredCredentials::parse(&content)
        .map_err(|_error| "standard input is not the output of --export")?;
    Ok(content)
}
