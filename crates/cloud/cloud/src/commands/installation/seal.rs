//! `installation seal`.

use std::fs;
use std::path::{Path, PathBuf};

use casemate_backend::config::{Config, DriverKind};
use casemate_backend::error::{Context as _, Exit, Result};
use casemate_backend::service_user::{as_root, check_root};
use casemate_backend::{config, files};
use casemate_control_plane::sealed_credentials::{self, Sealing};
use casemate_crypto::Secret;
use casemate_custody::passphrases;
use casemate_seal::binding::{Binding, TangServer};
use casemate_seal::change::Seal;
use casemate_seal::memory::Memory;
use casemate_seal::stored::{SecretFile, Stored};
use casemate_seal::{change, credentials_key, memory, program, unlock};

use super::transfer::{self, Transfer};

const PACKAGED_CREDENTIALS: &str = "/var/lib/casemate-cloud/credentials.json";

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct SealHost {
    /// Give the host a new key that its TPM releases
    #[arg(long, group = "mode")]
    tpm: bool,
    /// The PCRs that the TPM checks first [default: 7]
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
    #[command(flatten)]
    transfer: Transfer,
    /// Store all secrets in plaintext again, and delete the key
    #[arg(long, group = "mode")]
    undo: bool,
}

/// The configuration under the host's seal. A host that runs only HSMs has none.
pub(super) fn configuration(file: &Path) -> Result<Option<Config>> {
    check_root()?;
    // With credentials, a new key needs the configuration that says where they are.
    let is_bare = [file, Path::new(config::INSTALLED), Path::new(PACKAGED_CREDENTIALS)]
        .iter()
        .all(|it| !it.exists());
    if is_bare && (casemate_seal::covers(file) || file == Path::new(config::default_file())) {
        return Ok(None);
    }
    let config = Config::load(file)?;
    if config.driver == DriverKind::Kubernetes {
        return Err(transfer::ON_KUBERNETES.into());
    }
    if !casemate_seal::covers(file) {
        return Err(Exit::Configuration.because(format!(
            "a host's seal protects the installation in /etc/casemate, and not {}",
            file.display()
        )));
    }
    Ok(Some(config))
}

impl SealHost {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        if self.transfer.is_chosen() {
            return self.transfer.run(config_file);
        }
        let config = configuration(config_file)?;
        if !self.binds() && !Stored::exists() {
            return Err(Exit::Configuration
                .because("this host has no seal: choose --tpm, --tang or --passphrase"));
        }
        if self.check {
            return as_root(check);
        }
        if self.undo {
            return undo(config.as_ref());
        }
        let Some(path) = &self.file else { return self.seal_all(config.as_ref()) };
        let (name, content) = (change::name_of(path)?, transfer::read_input()?);
        let file = SecretFile { group: self.group, content: Secret::from_slice(&content) };
        as_root(|| Seal::open()?.put(&name, file))
    }

    const fn binds(&self) -> bool {
        self.tpm || !self.tang.is_empty() || self.passphrase || self.passphrase_file.is_some()
    }

    fn bindings(&self, key: &Secret) -> Result<Vec<Binding>> {
        if self.tpm {
            return Ok(vec![Binding::tpm(key, self.pcrs.as_deref().unwrap_or("7"))?]);
        }
        if !self.tang.is_empty() {
            return self.tang.iter().map(|server| Binding::tang(key, server)).collect();
        }
        let passphrase = match &self.passphrase_file {
            Some(file) => passphrases::read(file)?,
            None => passphrases::ask_twice("New passphrase of this machine")?,
        };
        Ok(vec![Binding::passphrase(key, &passphrase)?])
    }

    fn seal_all(&self, config: Option<&Config>) -> Result<()> {
        if !Stored::exists() {
            refuse_swap()?;
        }
        let mut seal = as_root(Seal::open)?;
        if let Some(config) = config {
            as_root(|| credentials_key::load(&config.hsms))?;
            if sealed_credentials::sealing(&config.hsms.credentials_file())
                .is_ok_and(|it| it != Sealing::Sealed)
            {
                seal.note_plaintext();
            }
        }
        // A seal remembers one former key, so an interrupted change ends first.
        if seal.has_former_key() {
            seal_services_files(config)?;
            as_root(|| seal.forget_former_key())?;
        }
        if self.binds() {
            // Fails before the change if one of them does not open.
            services_files(config)?;
            as_root(|| seal.bind(|key| self.bindings(key)))?;
        }
        let had_plaintext = config.is_some_and(|it| !plaintext_of(it).is_empty());
        seal_services_files(config)?;
        let has_moved = as_root(|| {
            seal.forget_former_key()?;
            seal_named_files(&mut seal, config)
        })?;
        drop(seal);
        config.map(retire_credentials_key).transpose()?;
        if Path::new("/run/systemd/system").exists() {
            as_root(|| program::systemctl(&["start", "--no-block", "casemate-unseal.service"]))?;
        }
        if had_plaintext || has_moved {
            println!("Free blocks and snapshots of the disk may keep what was in plaintext.");
        }
        let left = config.map(plaintext_of).unwrap_or_default();
        if let Some(file) = left.first() {
            return Err(format!(
                "{} is still in plaintext: make it a file directly in /etc/casemate, and repeat this \
                 command; the other secrets are sealed",
                file.display()
            )
            .into());
        }
        println!("This host's secrets are sealed.");
        Ok(())
    }
}

fn plaintext_of(config: &Config) -> Vec<PathBuf> {
    let credentials = Some(config.hsms.credentials_file())
        .filter(|it| sealed_credentials::sealing(it).is_ok_and(|it| it != Sealing::Sealed));
    credentials.into_iter().chain(casemate_seal::plaintext_secrets(config)).collect()
}

fn refuse_swap() -> Result<()> {
    let areas = casemate_seal::unencrypted_swap()?;
    if areas.is_empty() {
        return Ok(());
    }
    Err(Exit::Configuration.because(format!(
        "secrets would reach the disk through the swap space {}: encrypt it, or run `swapoff -a` \
         and take it out of /etc/fstab",
        areas.join(", ")
    )))
}

fn check() -> Result<()> {
    let (report, _) = unlock::check(&Memory::acquire()?)?;
    if let Some(faults) = report.faults() {
        return Err(format!("the next boot would not get the key from {faults}").into());
    }
    match &*report.provider {
        "passphrase" => println!("The next boot waits for the passphrase."),
        _ => println!("Every binding releases the key."),
    }
    Ok(())
}

/// The secrets that the service itself writes, which are encrypted in place. The credentials come first.
fn services_files(config: Option<&Config>) -> Result<[Option<(PathBuf, Secret)>; 2]> {
    let read = |path: Option<PathBuf>| -> Result<_> {
        let Some(path) = path.filter(|it| it.exists()) else { return Ok(None) };
        let content = Secret::from_slice(&sealed_credentials::read(&path)?);
        Ok(Some((path, content)))
    };
    let credentials = config.map(|it| it.hsms.credentials_file());
    Ok([read(credentials)?, read(config.map(Config::generated_identity))?])
}

fn seal_services_files(config: Option<&Config>) -> Result<()> {
    let [credentials, identity] = services_files(config)?;
    if let Some((path, content)) = credentials {
        sealed_credentials::write(&path, content.expose())?;
    }
    if let Some((path, content)) = identity {
        sealed_credentials::write_secret(&path, content.expose())?;
    }
    Ok(())
}

/// Seals what the configuration names, and what the packaged units read. Returns whether there was any.
fn seal_named_files(seal: &mut Seal, config: Option<&Config>) -> Result<bool> {
    let named = config.map(casemate_seal::plaintext_secrets).unwrap_or_default();
    let mut has_moved = false;
    for entry in fs::read_dir(memory::link_of(""))? {
        let entry = entry?;
        let (path, is_file) = (entry.path(), entry.file_type()?.is_file());
        let Some(name) = change::name_of(&path).ok().filter(|_| is_file) else { continue };
        let group = named.contains(&path).then(|| memory::SERVICE_GROUP.to_owned());
        if group.is_some() || change::is_host_configuration(&name) || name == "relay.toml" {
            let content = Secret::from_vec(fs::read(&path).context(path.display())?);
            seal.put(&name, SecretFile { group, content })?;
            has_moved = true;
        }
    }
    Ok(has_moved)
}

/// Removes what `installation seal-credentials` has set up.
fn retire_credentials_key(config: &Config) -> Result<()> {
    let key_file = sealed_credentials::key_file(&config.hsms.credentials_file());
    if Path::new(credentials_key::DROP_IN).exists() {
        as_root(|| {
            fs::remove_file(credentials_key::DROP_IN)?;
            program::systemctl(&["daemon-reload"])
        })?;
    }
    if key_file.exists() { fs::remove_file(&key_file).context(key_file.display()) } else { Ok(()) }
}

pub(super) fn undo(config: Option<&Config>) -> Result<()> {
    let seal = as_root(Seal::open)?;
    for (path, content) in services_files(config)?.into_iter().flatten() {
        files::write(&path, files::PRIVATE, content.expose())?;
    }
    as_root(|| seal.remove())?;
    println!("This host's secrets are not sealed.");
    Ok(())
}
