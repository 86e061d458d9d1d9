//! Reads `casemate.toml`, including the settings of the interfaces above the client.

mod cloudhsm;
mod conflict;
mod sources;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use casemate_keyfile::{Identity, Passphrase, Reader, decode_strictly};
use casemate_protocol::limits;
use hex::FromHex as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::sources::{Source, Sources};
use super::error::ConfigError;
use super::search::{self, Caller};
use super::settings::{Config, Trust};
use super::text::read;

const POLLING_US: u64 = 40;
const DEFAULT_TOKEN_LABEL: &str = "casemate";
const TOKEN_LABEL_BYTES: usize = 32;
const NO_TRUST: &str = "`cluster.id` and `cluster.ca` are needed: `casemate configure -a ADDRESS --hsm-ca-cert FILE` writes them";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// Has no effect, but generated files contain it.
    #[serde(rename = "search_working_directory")]
    _search_working_directory: Option<bool>,
    cluster: ClusterSection,
    #[serde(default)]
    client: ClientSection,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterSection {
    id: Option<String>,
    api_id: Option<String>,
    addresses: Vec<String>,
    ca: Option<PathBuf>,
    cluster_key_sha256: Option<String>,
    token_label: Option<String>,
    slot: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ClientSection {
    deadline_ms: Option<u64>,
    polling_us: Option<u64>,
    keep_password: Option<bool>,
    log_file: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    passphrase_file: Option<PathBuf>,
    profile: Profile,
    clear_key_extraction: bool,
    unstored_keys: UnstoredKeys,
    public_objects: Option<bool>,
    prefetch_attributes: Option<bool>,
}

fn parse_toml<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> Result<T, ConfigError> {
    let wrong = |cause: String| ConfigError::Wrong { path: path.display().to_string(), cause };
    let text = decode_strictly(bytes).map_err(|cause| wrong(cause.to_string()))?;
    casemate_config::parse(&text).map_err(|error| wrong(error.to_string()))
}

#[derive(Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum UnstoredKeys {
    #[default]
    Token,
    Session,
}

/// Which behaviour applications expect where PKCS#11 and AWS CloudHSM differ.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Profile {
    /// As the PKCS#11 standard specifies.
    #[default]
    Standard,
    /// As AWS CloudHSM behaves.
    CloudHsm,
}

impl Profile {
    /// Reads `CASEMATE_PROFILE`.
    ///
    /// # Errors
    /// [`ConfigError::Wrong`] for an unknown profile.
    pub fn from_environment() -> Result<Option<Self>, ConfigError> {
        const NAME: &str = "CASEMATE_PROFILE";
        let value = search::variable(NAME).unwrap_or_default();
        match value.to_ascii_lowercase().to_str() {
            Some("") => Ok(None),
            Some("standard") => Ok(Some(Self::Standard)),
            Some("cloudhsm") => Ok(Some(Self::CloudHsm)),
            _ => Err(ConfigError::Wrong {
                path: NAME.to_owned(),
                cause: format!("expected `standard` or `cloudhsm`, found {value:?}"),
            }),
        }
    }
}

/// A configuration file: the connection settings, and those of the interfaces above the client.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct ConfigFile {
    /// Where it was found.
    pub path: PathBuf,
    /// The connection settings.
    pub config: Config,
    /// `CASEMATE_PROFILE`, or else `client.profile`.
    pub profile: Profile,
    /// `cluster.api_id`: the cluster's id in the `cloudhsmv2` API.
    pub api_id: Option<String>,
    /// `cluster.token_label`: the label of the cluster's PKCS#11 token.
    pub token_label: Option<String>,
    /// `cluster.slot`: the id of the cluster's PKCS#11 slot.
    pub slot: Option<u64>,
    /// Whether `client.unstored_keys` is `session`: the `CloudHSM` JCE provider then imports a key as a session key
    /// until its key store is stored.
    pub unstored_session_keys: bool,
    /// `client.clear_key_extraction`: whether the `CloudHSM` JCE provider reveals extractable keys.
    pub clear_key_extraction: bool,
    /// `client.public_objects`: whether searches find other users' objects that are public but not shared.
    pub public_objects: bool,
    /// `client.prefetch_attributes`: whether the PKCS#11 library keeps the public attributes of a search's results for a second.
    pub prefetch_attributes: bool,
    /// Set if another user's `./casemate.toml` was ignored. [`Self::find`] also logs it.
    pub warning: Option<String>,
}

impl ConfigFile {
    /// Reads the file that [`Config::path`] returns.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn find() -> Result<Self, ConfigError> {
        Self::find_for(Caller::Library)
    }

    /// Reads the file that [`Config::path_for_command`] returns.
    ///
    /// # Errors
    /// [`ConfigError`].
    #[doc(hidden)]
    pub fn find_for_command() -> Result<Self, ConfigError> {
        Self::find_for(Caller::Command)
    }

    fn find_for(caller: Caller) -> Result<Self, ConfigError> {
        let search::Choice { path, warning } = search::find(caller)?;
        if let Some(warning) = &warning {
            tracing::warn!("{warning}");
        }
        Ok(Self { warning, ..Self::load(&path)? })
    }

    /// Reads the given file.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Config::parse(&read(path)?, path)?.with_chosen_profile()
    }

    fn with_chosen_profile(self) -> Result<Self, ConfigError> {
        Ok(Self { profile: Profile::from_environment()?.unwrap_or(self.profile), ..self })
    }

    /// Checks a label for PKCS#11, which pads it with spaces to 32 bytes.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn check_token_label(label: &str) -> Result<(), &'static str> {
        if (1..=TOKEN_LABEL_BYTES).contains(&label.len())
            && !label.ends_with(' ')
            && !label.contains(char::is_control)
        {
            return Ok(());
        }
        Err("a label has 1 to 32 bytes, without control characters or a trailing space")
    }

    /// Returns the label that the PKCS#11 module gives this cluster's token when it reads the configuration `main`.
    #[must_use]
    pub fn token_label_under(&self, main: &Path) -> String {
        match &self.token_label {
            Some(label) => label.clone(),
            None if self.path == main => DEFAULT_TOKEN_LABEL.into(),
            None => Self::further_token_label(&self.path),
        }
    }

    /// Returns the label of a further cluster's token, if its file at `path` sets none.
    #[doc(hidden)]
    #[must_use]
    pub fn further_token_label(path: &Path) -> String {
        let label = path.file_stem().unwrap_or_default().to_string_lossy();
        let fitting = label.get(..label.floor_char_boundary(TOKEN_LABEL_BYTES));
        fitting.unwrap_or_default().trim_end_matches(' ').to_owned()
    }

    /// Returns the serial number of the cluster's PKCS#11 token, which has none if any cluster is accepted.
    #[must_use]
    pub fn token_serial(&self) -> Option<String> {
        let cluster = self.config.trust.as_ref()?.cluster_id()?.to_string();
        cluster.strip_prefix("cluster-").map(str::to_owned)
    }

    /// Returns the directory of further clusters: `casemate.d` beside `casemate.toml`, and
    /// `cloudhsm-NAME.d` beside `cloudhsm-NAME.cfg`.
    #[must_use]
    pub fn further_directory(main: &Path) -> PathBuf {
        main.with_extension("d")
    }

    /// Lists the configurations in [`Self::further_directory`], sorted.
    #[must_use]
    pub fn further_paths(main: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(Self::further_directory(main)).into_iter().flatten();
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
        paths.sort();
        paths
    }
}

impl Config {
    /// Returns the file that counts: `$CASEMATE_CONFIG`, then `~/.config/casemate/casemate.toml`, then
    /// `/etc/casemate/casemate.toml`. A setuid program uses only the last.
    ///
    /// # Errors
    /// [`ConfigError::NotFound`] with the places.
    pub fn path() -> Result<PathBuf, ConfigError> {
        Ok(search::find(Caller::Library)?.path)
    }

    /// Like [`Self::path`], for Casemate's own commands, which also take the caller's own
    /// `./casemate.toml`.
    ///
    /// # Errors
    /// Also [`ConfigError::Ambiguous`], if that file competes with an installed one.
    #[doc(hidden)]
    pub fn path_for_command() -> Result<PathBuf, ConfigError> {
        Ok(search::find(Caller::Command)?.path)
    }

    /// Finds and reads the configuration.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn find() -> Result<Self, ConfigError> {
        Ok(ConfigFile::find()?.config)
    }

    /// Reads a configuration. Paths in it are relative to it.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::read(&read(path)?, path)
    }

    /// Parses the content of the configuration at `path`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn read(bytes: &[u8], path: &Path) -> Result<Self, ConfigError> {
        Ok(Self::parse(bytes, path)?.config)
    }

    fn parse(bytes: &[u8], path: &Path) -> Result<ConfigFile, ConfigError> {
        Self::build(parse_toml(bytes, path)?, path, &Sources::of(path))
    }

    /// Relative paths begin at the directory of `path`.
    fn build(file: File, path: &Path, sources: &Sources) -> Result<ConfigFile, ConfigError> {
        let directory = path.parent().unwrap_or_else(|| Path::new(""));
        let name = path.display().to_string();
        let wrong = |cause: String| ConfigError::Wrong { path: name.clone(), cause };
        check_addresses(&file.cluster.addresses).map_err(wrong)?;
        let mut files = key_reader(file.client.passphrase_file.map(|file| directory.join(file)));
        let trust = match (file.cluster.id, file.cluster.ca) {
            (Some(id), Some(ca)) => {
                let cluster = if id == Trust::ANY { Ok(Trust::ANY_CLUSTER) } else { id.parse() };
                let cluster = cluster.map_err(|error| sources.id.wrong(format!(": {error}")))?;
                let ca = files.certificates(&directory.join(ca));
                let ca = ca.map_err(|error| sources.ca.without_certificate(error))?.concat();
                let pin = file.cluster.cluster_key_sha256.map(<[u8; 32]>::from_hex).transpose();
                let pin =
                    pin.map_err(|_cause| sources.pin.wrong(" is not 64 hexadecimal digits"))?;
                Some(Trust { cluster, ca, key_sha256: pin })
            }
            _ => return Err(wrong(NO_TRUST.to_owned())),
        };
        let (certificate, key) = (file.client.certificate, file.client.key);
        let identity = identity(&mut files, directory, certificate, key, &sources.identity)?;
        let config = Self {
            addresses: file.cluster.addresses,
            every_hsm: true,
            trust,
            deadline: deadline(file.client.deadline_ms).map_err(wrong)?,
            start_patience: Duration::MAX,
            polling: Duration::from_micros(file.client.polling_us.unwrap_or(POLLING_US).min(1_000)),
            keep_password: file.client.keep_password.unwrap_or(true),
            log_file: file.client.log_file.map(|file| directory.join(file)),
            identity: identity.map(|it| Arc::new(it.into())),
        };
        let token_label = file.cluster.token_label;
        let checked = token_label.as_deref().map_or(Ok(()), ConfigFile::check_token_label);
        checked.map_err(|rule| sources.token_label.wrong(format!(": {rule}")))?;
        Ok(ConfigFile {
            path: path.to_owned(),
            config,
            profile: file.client.profile,
            api_id: file.cluster.api_id,
            token_label,
            slot: file.cluster.slot,
            unstored_session_keys: file.client.unstored_keys == UnstoredKeys::Session,
            clear_key_extraction: file.client.clear_key_extraction,
            public_objects: file.client.public_objects.unwrap_or(true),
            prefetch_attributes: file.client.prefetch_attributes.unwrap_or(true),
            warning: None,
        })
    }
}

/// The client certificate and its key, which may be in one file.
fn identity(
    files: &mut Reader<'_>,
    directory: &Path,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    source: &Source,
) -> Result<Option<Identity>, ConfigError> {
    let key = match (&certificate, key) {
        (_, Some(key)) => directory.join(key),
        (None, None) => return Ok(None),
        _ => return Err(source.wrong(" go together")),
    };

    let certificate = certificate.map_or_else(|| key.clone(), |it| directory.join(it));
    let identity = files.identity(&key, &certificate);
    identity.map(Some).map_err(|error| source.wrong(format!(": {error}")))
}

/// One usable address is enough to discover the others.
fn check_addresses(addresses: &[String]) -> Result<(), String> {
    let mut ports = addresses.iter().filter_map(|address| address.rsplit_once(':'));
    if ports.any(|(_, port)| port.parse::<u16>().is_ok()) {
        return Ok(());
    }
    let form = "it must list hosts with their ports, such as [\"192.0.2.10:2223\"]";
    Err(format!("`cluster.addresses` names no HSM: {form}"))
}

fn deadline(configured_ms: Option<u64>) -> Result<Duration, String> {
    match configured_ms.unwrap_or(limits::DEADLINE_MS) {
        ms @ ..=limits::DEADLINE_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err(format!(
            "`client.deadline_ms` is at most {}: a write that is retried later could be applied twice",
            limits::DEADLINE_MS_MAX
        )),
    }
}

fn key_reader(passphrase_file: Option<PathBuf>) -> Reader<'static> {
    Reader::new(move |_path| {
        let file = passphrase_file.as_ref().ok_or("set `client.passphrase_file`")?;
        Passphrase::read(file).map_err(|error| error.to_string())
    })
}

#[cfg(test)]
mod tests;
