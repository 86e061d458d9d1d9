//! The configured clusters, and the PIN.
//!
//! Both are read for each key that a program loads, so a server's reload sees changes. What was read last stands in
//! for what can no longer be read, because a worker may have lost its environment, its user and its root directory.

use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use casemate_crypto::Secret;
use casemate_device_key::Token;
use casemate_keyfile::Passphrase;
use casemate_sdk::{ConfigFile, Credentials};

use crate::account::Account;
use crate::error::{Error, Result};
use crate::name::Name;
use crate::reference::{PinSource, Uri};

/// Asks the program for the PIN, which passes on `-passin` or prompts.
pub(crate) type Prompt<'a> = &'a dyn Fn() -> Result<Option<Secret>>;

/// The last value that could be read. It never waits for its lock, which a forked child may have inherited as held.
struct Last<T>(RwLock<Option<T>>);

impl<T: Clone> Last<T> {
    fn or_fresh(&self, fresh: Result<T>) -> Result<T> {
        match fresh {
            Ok(fresh) => {
                if let Ok(mut last) = self.0.try_write() {
                    *last = Some(fresh.clone());
                }
                Ok(fresh)
            }
            Err(cause) => {
                let last = self.0.try_read().ok().and_then(|last| last.clone());
                let Some(last) = last else { return Err(cause) };
                tracing::warn!(%cause, "using the setting that was read before");
                Ok(last)
            }
        }
    }
}

#[derive(Clone)]
struct Cluster {
    file: ConfigFile,
    token: Token,
}

pub(crate) struct Settings {
    pub(crate) name: Name,
    /// Whether the program's caller may not choose a file for it to read, as with a setuid program.
    is_privileged: bool,
    clusters: Last<Vec<Cluster>>,
    pin: Last<Credentials>,
}

impl Settings {
    /// Reads what it can. A failure matters only once a key is loaded, and is reported then.
    pub(crate) fn new(name: Name, is_privileged: bool) -> Self {
        let (clusters, pin) = (Last(RwLock::new(None)), Last(RwLock::new(None)));
        let settings = Self { name, is_privileged, clusters, pin };
        drop(settings.clusters());
        drop(settings.pin_of_environment());
        settings
    }

    /// Returns the account for the cluster and the PIN that `uri` selects, without logging in.
    pub(crate) fn account(&self, uri: Option<&Uri>, prompt: Prompt<'_>) -> Result<Arc<Account>> {
        let clusters = self.clusters()?;
        let tokens = Vec::from_iter(clusters.iter().map(|cluster| cluster.token.clone()));
        let chosen = uri.map_or(Some(0), |uri| uri.choose(&tokens));
        let chosen = chosen.and_then(|at| clusters.into_iter().nth(at));
        let Cluster { file, token } = chosen.ok_or(Error::NoCluster)?;
        crate::log::start(&file);

        let credentials = match uri.and_then(|uri| uri.pin.as_ref()) {
            Some(source) => read(source),
            None => match self.pin_of_environment() {
                Err(unset @ Error::NoPin(_)) => parse(prompt()?.ok_or(unset)?.expose()),
                outcome => outcome,
            },
        };
        Ok(Account::shared(file.config, token, credentials?))
    }

    fn clusters(&self) -> Result<Vec<Cluster>> {
        self.clusters.or_fresh(self.name.find_config().map(with_further).map_err(Error::from))
    }

    fn pin_of_environment(&self) -> Result<Credentials> {
        let variables = self.name.pin_variables();
        let value = variables.iter().filter_map(std::env::var_os).find(|value| !value.is_empty());
        let source = value.filter(|_| !self.is_privileged).map(|value| {
            match value.to_str().and_then(|text| text.strip_prefix("file:")) {
                Some(path) => PinSource::File(path.into()),
                None => PinSource::Value(Secret::from_vec(value.into_vec())),
            }
        });
        self.pin.or_fresh(source.ok_or(Error::NoPin(variables[0])).and_then(|it| read(&it)))
    }
}

fn read(source: &PinSource) -> Result<Credentials> {
    match source {
        PinSource::Value(pin) => parse(pin.expose()),
        PinSource::File(path) => parse(Passphrase::read(path).map_err(Error::PinFile)?.expose()),
    }
}

/// Reads a source of `openssl-passphrase-options(1)` again, after the command has read it. A pipe is empty by then.
pub(crate) fn read_passin(source: &str) -> Result<Secret> {
    let path = PathBuf::from(match source.split_once(':') {
        Some(("pass", pin)) => return Ok(Secret::from_slice(pin.as_bytes())),
        Some(("env", name)) => {
            return Ok(Secret::from_vec(std::env::var_os(name).unwrap_or_default().into_vec()));
        }
        Some(("file", path)) => path.to_owned(),
        Some(("fd", number)) => format!("/dev/fd/{number}"),
        _ => "/dev/stdin".to_owned(),
    });
    if !path.is_file() {
        return Err(Error::PinConsumed);
    }

    let content = Passphrase::read(&path).map_err(Error::PinFile)?;
    let first_line = content.expose().split(|byte| *byte == b'\n').next();
    Ok(Secret::from_slice(first_line.unwrap_or_default()))
}

fn parse(pin: &[u8]) -> Result<Credentials> {
    let credentials = str::from_utf8(pin).ok().and_then(|pin| Credentials::from_pin(pin).ok());
    credentials.ok_or(Error::PinForm)
}

/// The main cluster, and then those of `casemate.d`.
fn with_further(main: ConfigFile) -> Vec<Cluster> {
    let main_path = main.path.clone();
    let further = ConfigFile::further_paths(&main_path).into_iter().map(|path| {
        let file = ConfigFile::load(&path);
        file.inspect_err(|cause| tracing::warn!(%cause, "a cluster is left out")).ok()
    });
    let files = Vec::from_iter(std::iter::once(Some(main)).chain(further));

    let slot_ids = ConfigFile::slot_ids(&Vec::from_iter(files.iter().map(|it| it.as_ref()?.slot)));
    let cluster = |(file, slot_id): (Option<ConfigFile>, u64)| {
        file.map(|file| Cluster { token: token(&file, &main_path, slot_id), file })
    };
    files.into_iter().zip(slot_ids).filter_map(cluster).collect()
}

/// Describes a cluster as the PKCS#11 module does, so that its URIs work here.
fn token(file: &ConfigFile, main: &Path, slot_id: u64) -> Token {
    const MANUFACTURER: &str = "Casemate";
    const VERSION: &str =
        concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));

    Token {
        token: file.token_label_under(main),
        serial: file.token_serial().unwrap_or_default(),
        manufacturer: MANUFACTURER.into(),
        model: "Casemate HSM".into(),
        slot_id: slot_id.to_string(),
        slot_description: "Casemate cluster".into(),
        slot_manufacturer: MANUFACTURER.into(),
        library_manufacturer: MANUFACTURER.into(),
        library_description: "Casemate PKCS#11 module".into(),
        library_version: VERSION.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_stands_in_while_another_thread_reads_it() {
        let last = Last(RwLock::new(None));
        assert!(last.or_fresh(Err(Error::NoCluster)).is_err());
        assert_eq!(last.or_fresh(Ok(7)).unwrap(), 7);

        let _other_reader = last.0.read().unwrap();
        assert_eq!(last.or_fresh(Err(Error::NoCluster)).unwrap(), 7);
    }
}
