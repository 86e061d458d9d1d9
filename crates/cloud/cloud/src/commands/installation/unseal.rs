//! `installation unseal`: unlocks a sealed host after a boot, with the host's binding or with the
//! recovery key.

use std::path::{Path, PathBuf};

use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_installation::recovery_key::passphrases;
use casemate_installation::service_user::{as_root, check_root};
use casemate_keyfile::Passphrase;
use casemate_seal::stored::Stored;
use casemate_seal::{adoption, unlock, weakness};
use casemate_secrets::SEAL_FILE;

use crate::commands::arguments::KeyArguments;

#[derive(clap::Args)]
#[command(
    mut_arg("recovery_keys", |it| it.help("Use the recovery key instead, or - for standard input; repeat for each share")),
    mut_arg("passphrase_file", |it| it.help(
        "File with the machine's passphrase, or one for each encrypted share; prompted for if omitted"
    ))
)]
pub(crate) struct Unseal {
    #[command(flatten)]
    keys: KeyArguments,
    /// Wait for the key, and then keep testing the bindings
    #[arg(long, hide = true, conflicts_with_all = ["recovery_keys", "passphrase_file"])]
    pub(crate) watch: bool,
}

impl Unseal {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let files = self.keys.names_a_key().then(|| as_root(|| self.keys.unlock())).transpose()?;
        check_root()?;
        if self.watch {
            return unlock::watch();
        }

        if let Some((files, config)) = files.as_ref().zip(foreign_installation(config_file)) {
            match adoption::adopt(config_file, &config, files)? {
                true => println!("The credentials are now under this host's seal."),
                false => println!("The credentials are now in plaintext: this host has no seal."),
            }
            return Ok(());
        }

        if Stored::exists() && !casemate_seal::is_locked() {
            println!("This machine is not locked.");
            return Ok(());
        }
        if let Some(files) = &files {
            return Self::recover(config_file, files);
        }
        if !Stored::exists() {
            return Err("this host has no seal".into());
        }

        let passphrase = as_root(|| unlock::with_binding(|| self.passphrase()))?;
        println!("This machine is unlocked until its next boot.");

        let source = self.keys.first_passphrase_file().map(PathBuf::as_path);
        passphrase.map_or(Ok(()), |it| as_root(|| weakness::note_passphrase(&it, source)))
    }

    fn passphrase(&self) -> Result<Passphrase> {
        match self.keys.first_passphrase_file() {
            Some(file) => passphrases::read(file),
            None => passphrases::ask_once("Passphrase of this machine"),
        }
    }

    fn recover(config_file: &Path, files: &KeyFiles) -> Result<()> {
        if !unlock::with_recovery_keys(config_file, files)? {
            println!("{SEAL_FILE} was missing or damaged, so seal the files that it held again.");
        }
        println!("This machine is unlocked until its next boot.");
        println!("If its binding is lost, seal it again with --tpm, --tang or --passphrase.");
        Ok(())
    }
}

/// Returns the configuration if the installation's credentials were sealed by another host, and so
/// must be adopted. Returns `None` if this host's own seal is locked or missing, because the
/// command then unlocks the host instead.
fn foreign_installation(config_file: &Path) -> Option<Config> {
    let is_missing = !Stored::exists() && casemate_seal::covers(config_file);
    let is_open = !is_missing && !casemate_seal::is_locked();
    Config::load(config_file).ok().filter(|it| is_open && adoption::is_needed(it))
}
