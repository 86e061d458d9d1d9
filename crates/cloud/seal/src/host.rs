//! Moves all of a host's secrets under its seal, or stores them in plaintext again.

use std::fs;
use std::path::{Path, PathBuf};

use casemate_control_plane::seal_report::SealReport;
use casemate_crypto::Secret;
use casemate_installation::config::{self, Config, DriverKind};
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::risks::{Risk, Risks};
use casemate_installation::service_user::{as_root, check_root};
use casemate_local::tpm;
use casemate_secrets::keys::{Protection, SERVICE_GROUP, tpm_key_file};
use casemate_secrets::{Form, Kind, Sealing, disks};

use crate::binding::Binding;
use crate::change::{self, Seal};
use crate::memory::{self, Memory};
use crate::scope::PACKAGED_CREDENTIALS;
use crate::stored::{SecretFile, Stored};
use crate::{credentials_key, systemd, transfer, unlock};

/// PCR 7 measures the state of Secure Boot, which a kernel update does not change.
const DEFAULT_PCRS: &str = "7";

/// Loads the configuration of the installation that the host's seal protects. Returns `None` on a
/// host that runs only HSMs.
pub fn configuration(file: &Path) -> Result<Option<Config>> {
    check_root()?;

    // A host with credentials cannot do without the configuration, which is needed to find them and
    // encrypt them under a new key.
    let is_bare = [file, Path::new(config::INSTALLED), Path::new(PACKAGED_CREDENTIALS)]
        .iter()
        .all(|it| !it.exists());
    if is_bare && (crate::covers(file) || file == Path::new(config::default_file())) {
        return Ok(None);
    }

    let config = Config::load(file)?;
    if config.driver == DriverKind::Kubernetes {
        return Err(
            "on Kubernetes the credentials are a Secret, which the cluster must encrypt".into()
        );
    }
    if !crate::covers(file) {
        return Err(Exit::Configuration.because(format!(
            "a host's seal protects the installation in /etc/casemate, and not {}",
            file.display()
        )));
    }
    Ok(Some(config))
}

/// Returns the PCRs for a new key: the `chosen` ones, or else the ones to which the host is bound
/// now, or else the default. Only a choice replaces a seal of another kind, such as a signed policy.
pub fn choose_pcrs(chosen: Option<&str>, config: Option<&Config>) -> Result<String> {
    let bindings = as_root(Stored::read).map(|it| it.bindings).unwrap_or_default();
    let bound = bindings.iter().find_map(|it| match it {
        Binding::Tpm { pcrs, .. } => Some(pcrs.as_str()),
        _ => None,
    });

    let file = config.map(|it| tpm_key_file(&it.hsms.credentials_file()));
    let credentials_key = file.and_then(|it| fs::read_to_string(it).ok());
    Ok(tpm::choose_pcrs(chosen.or(bound), credentials_key.as_deref(), DEFAULT_PCRS)?)
}

/// What may remain in the disk's free blocks after [`seal_all`].
pub struct Remnants {
    /// Whether secrets were on the disk in plaintext.
    pub has_plaintext: bool,
    /// Whether the disk held a seal that a former passphrase decrypts, and credentials under that
    /// seal's key.
    pub has_former_passphrase: bool,
}

/// Seals every secret that is in plaintext.
///
/// If `bindings` is given, the host first gets a new machine key, and the closure creates the
/// bindings for that key.
pub fn seal_all(
    config: Option<&Config>,
    bindings: Option<impl FnOnce(&Secret) -> Result<Vec<Binding>>>,
) -> Result<Remnants> {
    if !Stored::exists() {
        refuse_swap()?;
    }

    let mut seal = as_root(Seal::open)?;
    if let Some(config) = config {
        as_root(|| credentials_key::load(&config.hsms))?;
        if is_unsealed(&config.hsms.credentials_file()) {
            seal.note_plaintext();
        }
        note_database_password(&mut seal, config)?;
    }

    // A seal keeps only one former key, so finish any interrupted change of the key first.
    if seal.has_former_key() {
        seal_services_files(config)?;
        as_root(|| seal.forget_former_key())?;
    }

    let mut has_former_passphrase = false;
    if let Some(bindings) = bindings {
        // Reading the service files here fails before the key changes, if any of them cannot be
        // decrypted.
        has_former_passphrase = !services_files(config)?.is_empty() && seal.has_passphrase();
        let note_risk = || match config.filter(|_| has_former_passphrase) {
            Some(config) => Risks::of(&config.file).take(Risk::FormerPassphrase).map(drop),
            None => Ok(()),
        };
        as_root(|| seal.bind(bindings, note_risk))?;
    }

    // The former key is kept until the service files are encrypted under the new one.
    let had_plaintext = config.is_some_and(|it| !plaintext_of(it).is_empty());
    seal_services_files(config)?;
    let has_moved = as_root(|| {
        seal.forget_former_key()?;
        seal_named_files(&mut seal, config)
    })?;
    drop(seal);

    config.map(retire_credentials_key).transpose()?;
    if Path::new("/run/systemd/system").exists() {
        as_root(|| systemd::systemctl(&["start", "--no-block", "casemate-unseal.service"]))?;
    }
    Ok(Remnants { has_plaintext: had_plaintext || has_moved, has_former_passphrase })
}

/// Seals a file from standard input, under the name that [`change::name_of`] has returned.
pub fn seal_file(config: Option<&Config>, name: &str, file: SecretFile) -> Result<()> {
    as_root(|| {
        let mut seal = Seal::open()?;
        if transfer::is_input_exposed() {
            seal.note_exposed(file.content.expose());
        }
        config.map(|it| note_database_password(&mut seal, it)).transpose()?;
        seal.put(name, file)
    })
}

/// Notes a database URL whose password is in `cloud.toml`, from where the operator will move it
/// into a sealed file.
fn note_database_password(seal: &mut Seal, config: &Config) -> Result<()> {
    if config.has_database_password() {
        seal.note_exposed(config.prepare_database_url()?.as_bytes());
    }
    Ok(())
}

/// Fails if a secret is still in plaintext, because [`seal_all`] could not seal it.
pub fn check_no_plaintext(config: &Config) -> Result<()> {
    match plaintext_of(config).first() {
        Some(file) => Err(format!(
            "{} is still in plaintext: make it a file directly in /etc/casemate, and repeat this \
             command; the other secrets are sealed",
            file.display()
        )
        .into()),
        None => Ok(()),
    }
}

/// Fails unless every unattended binding releases the key.
pub fn check_next_boot() -> Result<SealReport> {
    let (report, _) = as_root(|| unlock::check(&Memory::acquire()?))?;
    match report.faults() {
        Some(faults) => Err(format!("the next boot would not get the key from {faults}").into()),
        None => Ok(report),
    }
}

fn is_unsealed(credentials: &Path) -> bool {
    casemate_secrets::sealing(credentials).is_ok_and(|it| it != Sealing::Sealed)
}

fn plaintext_of(config: &Config) -> Vec<PathBuf> {
    let credentials = Some(config.hsms.credentials_file()).filter(|it| is_unsealed(it));
    credentials.into_iter().chain(crate::plaintext_secrets(config)).collect()
}

fn refuse_swap() -> Result<()> {
    let areas = disks::unencrypted_swap()?;
    if areas.is_empty() {
        return Ok(());
    }
    Err(Exit::Configuration.because(format!(
        "secrets would reach the disk through the swap space {}: encrypt it, or run `swapoff -a` \
         and `systemctl mask swap.target`",
        areas.join(", ")
    )))
}

/// Returns the existing service files, the credentials first. These are the secrets that the
/// service itself writes, and they are encrypted in place.
pub(crate) fn services_paths(config: &Config) -> impl DoubleEndedIterator<Item = (PathBuf, Kind)> {
    let credentials = (config.hsms.credentials_file(), Kind::Credentials);
    let identity = (config.generated_identity(), Kind::ApiIdentity);
    [credentials, identity].into_iter().filter(|(path, _)| path.exists())
}

/// Reads and decrypts the service files.
fn services_files(config: Option<&Config>) -> Result<Vec<(PathBuf, Kind, Secret)>> {
    let read = |(path, kind): (PathBuf, Kind)| {
        let content = Secret::from_slice(&casemate_secrets::read(&path)?);
        Ok((path, kind, content))
    };
    config.into_iter().flat_map(services_paths).map(read).collect()
}

fn seal_services_files(config: Option<&Config>) -> Result<()> {
    for (path, kind, content) in services_files(config)? {
        casemate_secrets::write(&path, kind, content.expose())?;
    }
    Ok(())
}

/// Encrypts the service files under the machine key if they are under a derived key, but now belong
/// to the host's own installation.
///
/// This happens when an installation was restored with another `cloud.toml` first. Only after this
/// step does the installation's recovery key unlock the host.
pub fn take_over(config: &Config) -> Result<()> {
    let form = casemate_secrets::form(&config.hsms.credentials_file());
    let is_own =
        casemate_secrets::has_host_seal() && Protection::current() == Protection::MachineKey;
    if is_own && matches!(form, Ok(Form::DerivedKey)) {
        seal_services_files(Some(config))?;
    }
    Ok(())
}

/// Moves files into the seal: the secrets that the configuration refers to, the pool key, and the
/// configurations of pool hosts and the relay. Returns whether any file was moved.
fn seal_named_files(seal: &mut Seal, config: Option<&Config>) -> Result<bool> {
    let named = config.map(crate::plaintext_secrets).unwrap_or_default();
    let mut has_moved = false;
    for entry in fs::read_dir(memory::link_of(""))? {
        let entry = entry?;
        let path = entry.path();
        let is_file = entry.file_type()?.is_file();
        let Some(name) = change::name_of(&path).ok().filter(|_| is_file) else { continue };

        let group = named.contains(&path).then(|| SERVICE_GROUP.to_owned());
        let is_pools = ["pool.key", "relay.toml"].contains(&name.as_str());
        if group.is_some() || change::is_host_configuration(&name) || is_pools {
            let content = Secret::from_vec(fs::read(&path).context(path.display())?);
            seal.put(&name, SecretFile { group, content })?;
            has_moved = true;
        }
    }
    Ok(has_moved)
}

/// Removes the key that sealed only the credentials, and the drop-in that passed it to the service.
fn retire_credentials_key(config: &Config) -> Result<()> {
    let key_file = tpm_key_file(&config.hsms.credentials_file());
    if Path::new(credentials_key::DROP_IN).exists() {
        as_root(|| {
            fs::remove_file(credentials_key::DROP_IN)?;
            systemd::systemctl(&["daemon-reload"])
        })?;
    }
    if key_file.exists() { fs::remove_file(&key_file).context(key_file.display()) } else { Ok(()) }
}

/// Stores all secrets in plaintext again, and deletes the key.
pub fn undo(config: Option<&Config>) -> Result<()> {
    let seal = as_root(Seal::open)?;
    for (path, kind, content) in services_files(config)? {
        casemate_secrets::write_plaintext(&path, kind, content.expose())?;
    }
    as_root(|| seal.remove())
}
