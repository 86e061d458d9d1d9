//! `installation seal`: encrypts this host's secret files under a machine key, so that its disk
//! alone reveals nothing. A *binding* is what releases that key at boot: the TPM, a Tang server or
//! a passphrase.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use casemate_crypto::Secret;
use casemate_installation::config::Config;
use casemate_installation::error::{Exit, Result};
use casemate_installation::recovery_key::passphrases;
use casemate_installation::service_user::as_root;
use casemate_keyfile::Passphrase;
use casemate_seal::binding::{Binding, TangServer};
use casemate_seal::stored::{SecretFile, Stored};
use casemate_seal::{change, host, transfer, weakness};
use casemate_secrets::passphrase::CHARACTERS_MIN;

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct SealHost {
    /// Give the host a new key that its TPM releases
    #[arg(long, group = "mode")]
    tpm: bool,
    /// The PCRs that the TPM checks first [default: those that it checks now, or 7]
    #[arg(long, requires = "tpm")]
    pcrs: Option<String>,
    /// Give it a new key that this Tang server releases; if you name several, any one is enough
    #[arg(long, group = "mode", value_name = "URL=THUMBPRINT")]
    tang: Vec<TangServer>,
    /// Give it a new key that a passphrase releases, which someone enters after each boot
    #[arg(long, group = "mode")]
    passphrase: bool,
    /// The same, with the passphrase in this file
    #[arg(long, group = "mode", value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Seal standard input as this file of /etc/casemate
    #[arg(long, group = "mode")]
    file: Option<PathBuf>,
    /// The group that reads that file besides root, such as casemate-cloud
    #[arg(long, requires = "file")]
    group: Option<String>,
    /// Only test that every Tang server, or the TPM, releases the key
    #[arg(long, group = "mode")]
    check: bool,
    /// Only print the credentials in plaintext, for another host's --import
    #[arg(long, group = "mode")]
    export: bool,
    /// Accept the risk of that export at once, with an event in your name
    #[arg(long, requires = "export")]
    accept: bool,
    /// Only print the credentials' SHA-256 and FIPS mode, to compare hosts
    #[arg(long, group = "mode")]
    digest: bool,
    /// Take the credentials from standard input
    #[arg(long, group = "mode")]
    import: bool,
    /// Store all secrets in plaintext again, and delete the key
    #[arg(long, group = "mode")]
    undo: bool,
}

impl SealHost {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        if self.export {
            let credentials = transfer::export(&Config::load(config_file)?, self.accept)?;
            return Ok(std::io::stdout().write_all(&credentials)?);
        }
        if self.digest {
            println!("{}", transfer::digest(&Config::load(config_file)?)?);
            return Ok(());
        }
        if self.import {
            transfer::import(&Config::load(config_file)?)?;
            println!("The credentials are sealed.");
            return Ok(());
        }

        let config = host::configuration(config_file)?;
        if !self.binds() && !Stored::exists() {
            return Err(Exit::Configuration
                .because("this host has no seal: choose --tpm, --tang or --passphrase"));
        }

        if self.check {
            return check();
        }
        if self.undo {
            return undo(config.as_ref());
        }

        let Some(path) = &self.file else { return self.seal_all(config.as_ref()) };
        let name = change::name_of(path)?;
        let content = transfer::read_secret(&name)?;
        host::seal_file(
            config.as_ref(),
            &name,
            SecretFile { group: self.group, content: Secret::from_slice(&content) },
        )
    }

    /// Whether the options choose a new binding.
    const fn binds(&self) -> bool {
        self.tpm || !self.tang.is_empty() || self.passphrase || self.passphrase_file.is_some()
    }

    fn new_passphrase(&self) -> Result<Passphrase> {
        let passphrase = if let Some(file) = &self.passphrase_file {
            passphrases::read(file)?
        } else {
            println!(
                "Choose at least {CHARACTERS_MIN} characters that a thief of the disk cannot guess."
            );
            passphrases::ask_twice("New passphrase of this machine")?
        };

        weakness::check_passphrase(&passphrase, self.passphrase_file.as_deref())?;
        Ok(passphrase)
    }

    fn seal_all(&self, config: Option<&Config>) -> Result<()> {
        as_root(|| self.tang.iter().try_for_each(weakness::check_tang_server))?;

        let pcrs = self.tpm.then(|| host::choose_pcrs(self.pcrs.as_deref(), config)).transpose()?;
        let bindings = |key: &Secret| match &pcrs {
            Some(pcrs) => Ok(vec![Binding::tpm(key, pcrs)?]),
            None if self.tang.is_empty() => {
                Ok(vec![Binding::passphrase(key, &self.new_passphrase()?)?])
            }
            None => self.tang.iter().map(|server| Binding::tang(key, server)).collect(),
        };
        let remnants = host::seal_all(config, self.binds().then_some(bindings))?;

        if let Some(pcrs) = pcrs {
            println!("The TPM checks these PCRs: {pcrs}.");
        }
        if remnants.has_plaintext {
            println!("Free blocks and snapshots of the disk may keep what was in plaintext.");
        }
        if remnants.has_former_passphrase {
            println!(
                "The disk's free blocks and snapshots may keep the former seal, so anyone who knows the \
                 former passphrase and gets this disk can still read every key. To end that, move to a \
                 new disk and destroy this one: see \"After a leak\" in the manual. The risk is \
                 reported until then, or until you accept it."
            );
        }
        config.map(host::check_no_plaintext).transpose()?;
        println!("This host's secrets are sealed.");
        Ok(())
    }
}

fn check() -> Result<()> {
    match &*host::check_next_boot()?.provider {
        "passphrase" => println!("The next boot waits for the passphrase."),
        _ => println!("Every binding releases the key."),
    }
    Ok(())
}

fn undo(config: Option<&Config>) -> Result<()> {
    host::undo(config)?;
    println!("This host's secrets are not sealed.");
    Ok(())
}
