//! `casemate.toml`: the cluster's addresses, how it is authenticated, and the client's settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use casemate_keyfile::{Cause, Identity, Passphrase, Reader, decode_text};
use casemate_protocol::identity::ClusterId;
use casemate_protocol::limits;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;

mod file;
mod search;

pub use file::{ConfigFile, Profile};

/// Why there is no usable configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// No file exists in any of the searched places.
    #[error("no configuration: set CASEMATE_CONFIG, or create one of {}", .searched.join(", "))]
    NotFound {
        /// The places, in order.
        searched: Vec<String>,
    },
    /// The file cannot be read.
    #[error("{path} cannot be read: {cause}")]
    Unreadable {
        /// The file.
        path: String,
        /// The operating system's error.
        cause: std::io::Error,
    },
    /// The file is invalid.
    #[error("{path} is invalid: {cause}")]
    Wrong {
        /// The file.
        path: String,
        /// The line or key, and what is wrong with it.
        cause: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(rename = "search_working_directory")]
    _read_by_search: Option<bool>,
    cluster: ClusterSection,
    #[serde(default)]
    client: ClientSection,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterSection {
    id: Option<String>,
    api_id: Option<String>,
    addresses: Vec<String>,
    ca: Option<PathBuf>,
    cluster_key_sha256: Option<String>,
    token_label: Option<String>,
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
}

/// The client's certificate and key for mutual TLS.
pub struct ClientIdentity {
    /// The certificate, followed by its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
}

impl std::fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClientIdentity({} certificates)", self.chain.len())
    }
}

impl From<Identity> for ClientIdentity {
    fn from(Identity { key, chain }: Identity) -> Self {
        let chain = chain.into_iter().map(CertificateDer::from).collect();
        Self { chain, key: PrivateKeyDer::Pkcs8(key.pkcs8().to_vec().into()) }
    }
}

/// How the cluster is authenticated.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The id that its certificate must name, or [`Self::ANY_CLUSTER`].
    pub cluster: ClusterId,
    /// The customer's CA certificates, as concatenated DER.
    pub ca: Vec<u8>,
    /// SHA-256 of the cluster key's SubjectPublicKeyInfo, if it is pinned.
    pub key_sha256: Option<[u8; 32]>,
}

impl Trust {
    /// The value of `cluster.id` that stands for [`Self::ANY_CLUSTER`].
    pub const ANY: &str = "any";

    /// Accepts any cluster that the CA certified. A client stays with the first one it reaches.
    pub const ANY_CLUSTER: ClusterId = ClusterId::from_bytes(*b"anycluster");

    /// Returns the required cluster, or `None` if any is accepted.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        Some(self.cluster).filter(|id| *id != Self::ANY_CLUSTER)
    }

    /// Names the accepted clusters in a message.
    #[must_use]
    pub fn describe(&self) -> String {
        self.cluster_id().map_or_else(|| "a cluster under the CA".to_owned(), |id| id.to_string())
    }
}

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct Config {
    /// Addresses of HSMs, `host:port`.
    pub addresses: Vec<String>,
    /// Whether to discover and use all HSMs. If false, the first address that answers is used until it fails, which
    /// suits short commands.
    pub every_hsm: bool,
    /// `None` for a cluster that is not initialized yet.
    pub trust: Option<Trust>,
    /// The timeout of a call, including its retries.
    pub deadline: Duration,
    /// How long a call waits while every HSM refuses connections, as during a restart. Applications wait until the
    /// deadline.
    pub start_patience: Duration,
    /// How long to busy-poll for a reply before sleeping.
    pub polling: Duration,
    /// Whether to keep the password in memory, to log in again when the ticket expires after an idle hour.
    pub keep_password: bool,
    /// Where the library writes its log, if anywhere.
    pub log_file: Option<PathBuf>,
    /// The certificate for mutual TLS.
    pub identity: Option<Arc<ClientIdentity>>,
}

const POLLING_US: u64 = 40;
/// A restarted HSM listens again within a second or two.
const COMMAND_START_TIMEOUT: Duration = Duration::from_secs(5);

impl Config {
    /// Creates the configuration for a cluster that has no certificate yet.
    #[must_use]
    pub fn uninitialized(address: &str) -> Self {
        Self {
            addresses: vec![address.to_owned()],
            every_hsm: false,
            trust: None,
            deadline: Duration::from_millis(limits::DEADLINE_MS),
            start_patience: Duration::MAX,
            polling: Duration::ZERO,
            keep_password: false,
            log_file: None,
            identity: None,
        }
    }

    /// Returns a copy that uses only this HSM.
    #[must_use]
    pub fn only(&self, address: String) -> Self {
        Self { addresses: vec![address], every_hsm: false, ..self.clone() }
    }

    /// Adapts the configuration to an interactive command: it uses the first HSM that answers, and fails early if none
    /// runs.
    #[must_use]
    pub fn for_command(self) -> Self {
        Self { every_hsm: false, start_patience: COMMAND_START_TIMEOUT, ..self }
    }

    /// Returns the file that counts: `$CASEMATE_CONFIG`, then `./casemate.toml`, `~/.config/casemate/casemate.toml`,
    /// `/etc/casemate/casemate.toml`. The last two can forbid `./casemate.toml`; a setuid program uses only the last.
    ///
    /// # Errors
    /// [`ConfigError::NotFound`] with the places.
    pub fn path() -> Result<PathBuf, ConfigError> {
        Ok(locate()?.path)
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
        let name = path.display().to_string();
        let wrong = |cause: String| ConfigError::Wrong { path: name.clone(), cause };
        let text = decode_text(bytes);
        let text = std::str::from_utf8(text.expose()).map_err(|error| wrong(error.to_string()))?;
        let file: File = toml::from_str(text).map_err(|error| wrong(locate_error(text, &error)))?;
        if file.cluster.addresses.is_empty() {
            return Err(wrong("`cluster.addresses` names no HSM".to_owned()));
        }
        let directory = path.parent().unwrap_or_else(|| Path::new(""));
        let mut files = key_reader(file.client.passphrase_file.map(|file| directory.join(file)));
        let unusable_ca = |error: casemate_keyfile::Error| match error.cause {
            Cause::Io(cause) => {
                ConfigError::Unreadable { path: error.path.display().to_string(), cause }
            }
            _ => wrong(format!("no certificate in `cluster.ca`: {error}")),
        };
        let trust = match (file.cluster.id, file.cluster.ca) {
            (Some(id), Some(ca)) => {
                let cluster = if id == Trust::ANY { Ok(Trust::ANY_CLUSTER) } else { id.parse() };
                let cluster = cluster.map_err(|error| wrong(format!("`cluster.id`: {error}")))?;
                let ca =
                    files.certificates(&ca_path(directory, &ca)).map_err(unusable_ca)?.concat();
                let pin = file.cluster.cluster_key_sha256.as_deref().map(read_pin);
                let invalid = "`cluster.cluster_key_sha256` is not 64 hexadecimal digits";
                let pin = pin.map(|pin| pin.ok_or_else(|| wrong(invalid.to_owned())));
                Some(Trust { cluster, ca, key_sha256: pin.transpose()? })
            }
            _ => return Err(wrong("`cluster.id` and `cluster.ca` are needed".to_owned())),
        };
        let identity = match (file.client.certificate, file.client.key) {
            (certificate, Some(key)) => {
                let certificate = directory.join(certificate.as_ref().unwrap_or(&key));
                let identity = files.identity(&directory.join(key), &certificate);
                Some(
                    identity
                        .map_err(|error| {
                            wrong(format!("`client.certificate` and `client.key`: {error}"))
                        })?
                        .into(),
                )
            }
            (None, None) => None,
            _ => return Err(wrong("`client.certificate` and `client.key` go together".to_owned())),
        };
        let deadline = deadline(file.client.deadline_ms).map_err(wrong)?;
        let config = Self {
            addresses: file.cluster.addresses,
            every_hsm: true,
            trust,
            deadline,
            start_patience: Duration::MAX,
            polling: Duration::from_micros(file.client.polling_us.unwrap_or(POLLING_US).min(1_000)),
            keep_password: file.client.keep_password.unwrap_or(true),
            log_file: file.client.log_file.map(|file| directory.join(file)),
            identity: identity.map(Arc::new),
        };
        let token_label = file.cluster.token_label;
        let checked = token_label.as_deref().map_or(Ok(()), ConfigFile::check_token_label);
        checked.map_err(|rule| wrong(format!("`cluster.token_label`: {rule}")))?;
        Ok(ConfigFile {
            path: path.to_owned(),
            config,
            profile: file.client.profile,
            api_id: file.cluster.api_id,
            token_label,
            clear_key_extraction: file.client.clear_key_extraction,
            warning: None,
        })
    }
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

fn locate() -> Result<search::Choice, ConfigError> {
    search::find().map_err(|searched| ConfigError::NotFound { searched })
}

/// The size limit of a configuration.
const FILE_BYTES_MAX: u64 = 1 << 20;

fn read(file: &Path) -> Result<Vec<u8>, ConfigError> {
    use std::io::Read as _;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(file)
        .and_then(|open| open.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 > FILE_BYTES_MAX => Err(ConfigError::Wrong {
            path: file.display().to_string(),
            cause: Cause::TooLarge.to_string(),
        }),
        Ok(_) => Ok(bytes),
        Err(cause) => Err(ConfigError::Unreadable { path: file.display().to_string(), cause }),
    }
}

/// Formats a TOML error as one line with its line number.
fn locate_error(text: &str, error: &toml::de::Error) -> String {
    let cause = error.message().replace('\n', ", ");
    let before = error.span().and_then(|span| text.get(..span.start));
    match before {
        Some(before) => format!("line {}: {cause}", before.matches('\n').count() + 1),
        None => cause,
    }
}

/// Version 0.2 wrote an absolute path, which a copy of both files on another machine cannot follow.
fn ca_path(directory: &Path, configured: &Path) -> PathBuf {
    let beside = directory.join(configured.file_name().unwrap_or_default());
    let moved = configured.is_absolute()
        && matches!(configured.try_exists(), Ok(false))
        && beside.is_file();
    if moved { beside } else { directory.join(configured) }
}

fn key_reader(passphrase_file: Option<PathBuf>) -> Reader<'static> {
    Reader::new(move |_path| {
        let file = passphrase_file.as_ref().ok_or("set `client.passphrase_file`")?;
        Passphrase::read(file).map_err(|error| error.to_string())
    })
}

fn read_pin(text: &str) -> Option<[u8; 32]> {
    let mut pin = [0; 32];
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    for (byte, digits) in pin.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some(pin)
}

#[cfg(test)]
mod tests {
    use super::search::FILE;
    use super::*;

    #[test]
    fn a_syntax_error_is_one_line_with_its_line_number() {
        for text in
            ["[cluster]\naddresses = ['a:1']\nport = 3", "[cluster]\n\naddresses = [", "\n\n[x"]
        {
            let message = message(text);
            assert!(message.contains("line 3: "), "{message}");
            assert_eq!(message.lines().count(), 1, "{message}");
        }
    }

    fn message(text: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        std::fs::write(&path, text).unwrap();
        Config::load(&path).map(drop).unwrap_err().to_string()
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("", "missing field `cluster`"),
            ("[cluster]\naddresses = []", "names no HSM"),
            ("[cluster]\naddresses = ['a:1']\nport = 3", "port"),
            ("[cluster]\naddresses = ['a:1']", "`cluster.id` and `cluster.ca`"),
            ("[cluster]\naddresses = ['a:1']\nid = 'x'\nca = 'y'", "cluster-aaaaaaaaaaaaaaaa"),
            (
                "[cluster]\naddresses = ['a:1']\nid = 'cluster-aaaaaaaaaaaaaaaa'\nca = 'y'",
                "cannot be read",
            ),
        ] {
            assert!(message(text).contains(cause), "{text}: {}", message(text));
        }
    }

    #[test]
    fn the_manual_has_every_key_and_default() {
        const MANUAL: &str = include_str!("../../../../docs/operate/configuration.md");
        let section = MANUAL.split("\n## ").find(|section| section.starts_with("casemate.toml"));
        let rows = section.unwrap().lines().filter(|line| line.starts_with("| `"));
        let cells = rows.map(|row| row.split('|').map(|cell| cell.trim().trim_matches('`')));
        let rows: Vec<_> =
            cells.map(|mut cells| (cells.nth(1).unwrap(), cells.next().unwrap())).collect();
        let mut wanted = vec!["search_working_directory".to_owned()];
        for section in ["cluster", "client"] {
            let addresses =
                if section == "client" { "[cluster]\naddresses = ['a:1']\n" } else { "" };
            let refusal = message(&format!("{addresses}[{section}]\nnonsense = 1"));
            let names = refusal.split("expected").nth(1).unwrap_or_else(|| panic!("{refusal}"));
            wanted.extend(
                names.split('`').skip(1).step_by(2).map(|name| format!("{section}.{name}")),
            );
        }
        let shown: Vec<_> = rows.iter().map(|(key, _)| (*key).to_owned()).collect();
        assert_eq!(shown, wanted);
        let default = |key: &str| rows.iter().find(|(known, _)| *known == key).unwrap().1;
        assert_eq!(default("client.deadline_ms"), limits::DEADLINE_MS.to_string());
        assert_eq!(default("client.polling_us"), POLLING_US.to_string());
    }
}
