//! `installation unseal`.

use std::path::Path;

use casemate_backend::error::Result;
use casemate_backend::service_user::{as_root, check_root};
use casemate_control_plane::sealed_credentials::{self, SEAL_FILE};
use casemate_crypto::{Secret, hybrid};
use casemate_custody::key_files::KeyFiles;
use casemate_custody::passphrases;
use casemate_seal::memory::Memory;
use casemate_seal::stored::Stored;
use casemate_seal::unlock;

use super::seal::configuration;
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
        as_root(|| {
            let key = self.release()?;
            unlock::unlock(&Memory::acquire()?, &key)
        })?;
        println!("This machine is unlocked until its next boot.");
        Ok(())
    }

    fn release(&self) -> Result<Secret> {
        let stored = Stored::read()?;
        if let Some(binding) = stored.bindings.iter().find(|it| !it.is_unattended()) {
            let passphrase = match self.keys.first_passphrase_file() {
                Some(file) => passphrases::read(file)?,
                None => passphrases::ask_once("Passphrase of this machine")?,
            };
            return binding.release(Some(&passphrase));
        }
        let (report, key) = unlock::check(&Memory::acquire()?)?;
        let faults = report.faults().unwrap_or_default();
        key.ok_or_else(|| {
            format!("no key comes from {faults}: repair that, or pass --recovery-key").into()
        })
    }

    fn recover(config_file: &Path, files: &KeyFiles) -> Result<()> {
        let config = configuration(config_file)?.ok_or_else(|| format!(
            "only a front end's key is wrapped for the recovery key: delete {SEAL_FILE}, and seal \
             and configure this host again"
        ))?;
        let private = files
            .read()?
            .into_iter()
            .map(|key| Ok(hybrid::PrivateKey::from_bytes(key.to_bytes()?.expose())?));
        let private = private.collect::<Result<Vec<_>>>()?;
        let key = sealed_credentials::recover_key(&config.hsms.credentials_file(), &private)?;
        if !as_root(|| unlock::unlock_credentials(&Memory::acquire()?, key))? {
            println!("{SEAL_FILE} was missing or damaged, so seal the files that it held again.");
        }
        println!("This machine is unlocked until its next boot.");
        println!("If its binding is lost, seal it again with --tpm, --tang or --passphrase.");
        Ok(())
    }
}
