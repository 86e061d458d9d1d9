//! `installation unseal`.

use std::path::Path;

use casemate_backend::error::Result;
use casemate_backend::service_user::{as_root, check_root};
use casemate_control_plane::sealed_credentials::SEAL_FILE;
use casemate_custody::key_files::KeyFiles;
use casemate_custody::passphrases;
use casemate_keyfile::Passphrase;
use casemate_seal::stored::Stored;
use casemate_seal::unlock;

use crate::commands::arguments::KeyArguments;

#[derive(clap::Args)]
#[command(
    mut_arg("recovery_keys", |it| it.help("Use the recovery key instead; repeat for each share")),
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
        as_root(|| unlock::with_binding(|| self.passphrase()))?;
        println!("This machine is unlocked until its next boot.");
        Ok(())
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
