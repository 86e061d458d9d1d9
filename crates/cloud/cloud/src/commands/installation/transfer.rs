//! Moves the credentials between hosts that have different keys.

use std::io::{Read as _, Write as _};
use std::path::Path;

use casemate_backend::config::Config;
use casemate_backend::error::Result;
use casemate_backend::service_user::{as_root, check_root};
use casemate_control_plane::{RestoredCredentials, sealed_credentials};
use casemate_seal::credentials_key;
use zeroize::Zeroizing;

const INPUT_BYTES_MAX: usize = 1 << 20;
pub(super) const ON_KUBERNETES: &str =
    "on Kubernetes the credentials are a Secret, which the cluster must encrypt";

#[derive(clap::Args)]
pub(super) struct Transfer {
    /// Only print the credentials in plaintext, for another host's --import
    #[arg(long, group = "mode")]
    pub(super) export: bool,
    /// Take the credentials from standard input
    #[arg(long, group = "mode")]
    pub(super) import: bool,
}

impl Transfer {
    pub(super) const fn is_chosen(&self) -> bool {
        self.export || self.import
    }

    pub(super) fn run(&self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        check_root()?;
        let (path, has_seal) =
            (config.hsms.credentials_file(), sealed_credentials::has_host_seal());
        if has_seal {
            casemate_seal::check_unlocked()?;
        }
        let has_key = as_root(|| credentials_key::load(&config.hsms))?;
        if self.export {
            return Ok(std::io::stdout().write_all(&sealed_credentials::read(&path)?)?);
        }
        if !has_seal && !has_key {
            return Err("this host has no seal: choose --tpm, --tang or --passphrase first".into());
        }
        import(&path, &read_credentials()?)?;
        println!("The credentials are sealed.");
        Ok(())
    }
}

pub(super) fn import(path: &Path, imported: &[u8]) -> Result<()> {
    if let Ok(present) = sealed_credentials::read(path) {
        RestoredCredentials::parse(imported)?
            .check_replaces(&RestoredCredentials::parse(&present)?)?;
    }
    Ok(sealed_credentials::write(path, imported)?)
}

pub(super) fn read_input() -> Result<Zeroizing<Vec<u8>>> {
    let mut content = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX + 2));
    std::io::stdin().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > INPUT_BYTES_MAX {
        return Err("standard input is longer than 1 MiB".into());
    }
    Ok(content)
}

pub(super) fn read_credentials() -> Result<Zeroizing<Vec<u8>>> {
    let content = read_input()?;
    RestoredCredentials::parse(&content)
        .map_err(|_error| "standard input is not the output of --export")?;
    Ok(content)
}
