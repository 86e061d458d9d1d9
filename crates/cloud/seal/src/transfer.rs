//! Moves secrets between hosts that have different keys, through standard input and output.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::path::Path;

use casemate_control_plane::RestoredCredentials;
use casemate_crypto::digest::sha256;
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::risks::{self, Risk, Risks};
use casemate_installation::service_user::{as_root, check_root};
use casemate_secrets::Kind;
use casemate_secrets::exposures::{self, Exposed};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::{change, credentials_key, weakness};

const INPUT_BYTES_MAX: usize = 1 << 20;
const STANDARD_INPUT: &str = "/proc/self/fd/0";
const STANDARD_OUTPUT: &str = "/proc/self/fd/1";

/// Reports an exposure if a shell redirection has made the standard stream a file on this host's
/// disk.
fn note_stream(stream: &str, secret: Exposed<'_>) -> Result<()> {
    as_root(|| Ok(exposures::note(Path::new(stream), secret)?))
}

/// Fails if a shell redirection has made standard output a file on this sealed host's disk. Call this
/// before printing a secret that would open that disk.
fn check_output(remedy: &str) -> Result<()> {
    if !as_root(|| Ok(exposures::is_on_sealed_disk(Path::new(STANDARD_OUTPUT))))? {
        return Ok(());
    }
    Err(Exit::Configuration.because(format!(
        "nothing was printed, because standard output is a file on this sealed host's disk, which \
         would keep the secret even after its deletion: {remedy}"
    )))
}

/// Whether standard input is a file on this host's disk. This needs root.
pub(crate) fn is_input_exposed() -> bool {
    exposures::is_exposed(Path::new(STANDARD_INPUT))
}

/// Returns the credentials in plaintext, for the caller to write to standard output.
///
/// The export is reported as a risk, unless the operator `accepts` it and an event has recorded that.
pub fn export(config: &Config, accepts: bool) -> Result<Zeroizing<Vec<u8>>> {
    load_key(config)?;
    check_output("pipe it to the other host")?;

    let content = casemate_secrets::read(&config.hsms.credentials_file())?;
    note_stream(STANDARD_OUTPUT, Exposed::Credentials(&content))?;

    if !accepts || risks::accept_in_advance(Risk::Export).is_err() {
        let name = as_root(|| Risks::of(&config.file).take(Risk::Export))
            .context("nothing was printed, because the export cannot be recorded")?;
        tracing::warn!(
            "this export is reported until `casemate-cloud installation accept-risk {name}` runs on this machine"
        );
    }
    Ok(content)
}

/// Describes the credentials without revealing them, so that hosts can be compared.
pub fn digest(config: &Config) -> Result<Value> {
    #[derive(serde::Deserialize)]
    struct Public {
        #[serde(default)]
        fips_mode: bool,
    }

    load_key(config)?;
    let path = config.hsms.credentials_file();
    let content = casemate_secrets::read(&path)?;
    let Public { fips_mode } = serde_json::from_slice(&content).context(path.display())?;
    Ok(json!({ "sha256": hex::encode(sha256(&[&content])), "fips_mode": fips_mode }))
}

/// Reads credentials from standard input, and stores them sealed.
pub fn import(config: &Config) -> Result<()> {
    if !load_key(config)? {
        return Err("this host has no seal: choose --tpm, --tang or --passphrase first".into());
    }
    replace(&config.hsms.credentials_file(), &read_credentials()?)
}

/// Loads the key for the credentials, and returns whether this host has one.
fn load_key(config: &Config) -> Result<bool> {
    check_root()?;
    let has_seal = casemate_secrets::has_host_seal();
    if has_seal {
        crate::check_unlocked()?;
    }
    let has_key = as_root(|| credentials_key::load(&config.hsms))?;
    Ok(has_seal || has_key)
}

/// Writes imported credentials, unless the present ones are newer or of another installation.
fn replace(path: &Path, imported: &[u8]) -> Result<()> {
    if let Ok(present) = casemate_secrets::read(path) {
        RestoredCredentials::parse(imported)?
            .check_replaces(&RestoredCredentials::parse(&present)?)?;
    }
    Ok(casemate_secrets::write(path, Kind::Credentials, imported)?)
}

/// Reports an exposure if standard output is on this host's disk, or fails if that disk is sealed and
/// the key would open it. Call this before printing a configuration with a private key. `host` is
/// the pool host for which the configuration is meant, if any.
pub fn note_printed_key(host: Option<Ipv4Addr>) -> Result<()> {
    let is_own = host.is_some_and(|it| weakness::is_own_address(&it.to_string()));
    if is_own {
        check_output(
            "pipe it into `casemate-cloud installation seal --file /etc/casemate/standby.toml`",
        )?;
    }
    note_stream(STANDARD_OUTPUT, if is_own { Exposed::PoolHostKey } else { Exposed::Replaceable })
}

/// Reads the content of the secret file `name` from standard input.
pub fn read_secret(name: &str) -> Result<Zeroizing<Vec<u8>>> {
    let content = read_input()?;
    if casemate_keyfile::decode_text(&content).expose().trim_ascii().is_empty() {
        return Err("standard input is empty, so nothing was changed".into());
    }

    let is_hosts = change::is_host_configuration(name);
    note_stream(
        STANDARD_INPUT,
        if is_hosts { Exposed::PoolHostKey } else { Exposed::Replaceable },
    )?;
    Ok(content)
}

fn read_input() -> Result<Zeroizing<Vec<u8>>> {
    let mut content = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX + 2));
    std::io::stdin().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > INPUT_BYTES_MAX {
        return Err("standard input is longer than 1 MiB".into());
    }
    Ok(content)
}

fn read_credentials() -> Result<Zeroizing<Vec<u8>>> {
    let content = read_input()?;
    RestoredCredentials::parse(&content)
        .map_err(|_error| "standard input is not the output of --export")?;
    note_stream(STANDARD_INPUT, Exposed::Credentials(&content))?;
    Ok(content)
}
