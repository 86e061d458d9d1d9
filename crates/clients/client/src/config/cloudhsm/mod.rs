//! AWS's configuration files, and the one rule by which a client and its configure tool choose one.
//!
//! A client's `.cfg` is its whole cluster configuration once it names a server, and its tool edits
//! only that file. Under an `Exclusion`, both use `casemate.toml` instead.

mod edit;
mod format;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use casemate_keyfile::decode_strictly;

pub use self::edit::Edit;
pub use self::format::{Entry, Pin, Settings};
use self::format::{Origin, Parsed};
use super::error::ConfigError;
use super::search::{self, Caller};
use super::text::read;

/// Where AWS's clients keep their files.
pub const DIRECTORY: &str = "/opt/cloudhsm/etc";

/// One of AWS CloudHSM's clients. Each has a configuration file of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloudHsmClient {
    /// `cloudhsm-cli`.
    Cli,
    /// `libcloudhsm_pkcs11.so`.
    Pkcs11,
    /// `CloudHsmProvider`.
    Jce,
    /// The OpenSSL engine `cloudhsm`.
    Dyn,
    /// The OpenSSL provider `cloudhsm`.
    OpensslProvider,
}

/// Why a client and its tool do not use the client's `.cfg`.
#[derive(Debug)]
pub(super) enum Exclusion {
    /// `CASEMATE_CONFIG` names another file.
    Variable,
    /// AWS's own tool is installed at this path. `casemate migrate` reaches the former cluster
    /// through AWS's library, which needs the `.cfg` for itself.
    AwsTool(PathBuf),
}

impl CloudHsmClient {
    /// Every client.
    pub const ALL: &[Self] =
        &[Self::Cli, Self::Pkcs11, Self::Jce, Self::Dyn, Self::OpensslProvider];

    /// As in `cloudhsm-NAME.cfg` and `configure-NAME`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cli => "cli",
            Self::Pkcs11 => "pkcs11",
            Self::Jce => "jce",
            Self::Dyn => "dyn",
            Self::OpensslProvider => "openssl-provider",
        }
    }

    /// The `casemate.toml` that this client finds, if there is one.
    ///
    /// # Errors
    /// If it cannot choose between two.
    #[doc(hidden)]
    pub fn toml_path(self) -> Result<Option<PathBuf>, ConfigError> {
        match search::find(self.caller()) {
            Err(ConfigError::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?.path)),
        }
    }

    pub(super) const fn caller(self) -> Caller {
        match self {
            Self::Cli => Caller::Command,
            Self::Pkcs11 | Self::Jce | Self::Dyn | Self::OpensslProvider => Caller::Library,
        }
    }

    pub(super) fn exclusion(self) -> Option<Exclusion> {
        if search::variable(search::VARIABLE).is_some() {
            return Some(Exclusion::Variable);
        }

        // Casemate's tools are symbolic links.
        let tool = Path::new(DIRECTORY).with_file_name(format!("bin/configure-{}", self.name()));
        tool.symlink_metadata().is_ok_and(|it| it.is_file()).then_some(Exclusion::AwsTool(tool))
    }
}

/// Why a file is of no use.
enum Fault {
    Unreadable(ErrorKind, String),
    Invalid(String),
}

/// One client's file, which need not exist.
#[doc(hidden)]
pub struct CloudHsmFile {
    client: CloudHsmClient,
    path: PathBuf,
    text: Vec<u8>,
    fault: Option<Fault>,
    /// Empty if the file is missing or has a fault.
    parsed: Parsed,
}

fn path_of(client: CloudHsmClient) -> PathBuf {
    Path::new(DIRECTORY).join(format!("cloudhsm-{}.cfg", client.name()))
}

impl CloudHsmFile {
    /// Reads the file that the client's tool edits. `None` if the tool edits `casemate.toml`.
    #[must_use]
    pub fn for_tool(client: CloudHsmClient) -> Option<Self> {
        let has_directory = cfg!(unix) && Path::new(DIRECTORY).is_dir();
        (has_directory && client.exclusion().is_none()).then(|| Self::read(client))
    }

    /// Reads it from [`DIRECTORY`].
    #[must_use]
    pub fn read(client: CloudHsmClient) -> Self {
        // On Windows, any user could create that directory.
        Self::of(client, if cfg!(unix) { read(&path_of(client)) } else { Ok(Vec::new()) })
    }

    fn of(client: CloudHsmClient, bytes: Result<Vec<u8>, ConfigError>) -> Self {
        let decoded = bytes.map(|it| decode_strictly(&it));
        let text = decoded.iter().flatten().flat_map(|it| it.bytes()).collect::<Vec<_>>();
        let parsed = match decoded {
            Err(ConfigError::Unreadable { cause, .. }) if cause.kind() == ErrorKind::NotFound => {
                Ok(Parsed::default())
            }
            Err(ConfigError::Unreadable { cause, .. }) => {
                Err(Fault::Unreadable(cause.kind(), cause.to_string()))
            }
            Err(error) => Err(Fault::Invalid(error.to_string())),
            Ok(Err(cause)) => Err(Fault::Invalid(cause.to_string())),
            Ok(_) if text.trim_ascii().is_empty() => Ok(Parsed::default()),
            Ok(_) => serde_json::from_slice(&text)
                .map_err(|error| error.to_string())
                .and_then(|file| format::parse(&file, Path::new(DIRECTORY)))
                .map_err(Fault::Invalid),
        };

        let (parsed, fault) = match parsed {
            Ok(parsed) => (parsed, None),
            Err(fault) => (Parsed::default(), Some(fault)),
        };
        Self { client, path: path_of(client), text, fault, parsed }
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whose file it is.
    #[must_use]
    pub const fn client(&self) -> CloudHsmClient {
        self.client
    }

    /// Its content, in UTF-8.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// # Errors
    /// If it cannot be read, or is invalid.
    pub fn check(&self) -> Result<(), ConfigError> {
        let path = self.path.display().to_string();
        match &self.fault {
            None => Ok(()),
            Some(Fault::Invalid(cause)) => Err(ConfigError::Wrong { path, cause: cause.clone() }),
            Some(Fault::Unreadable(kind, cause)) => {
                let cause = std::io::Error::new(*kind, cause.as_str());
                Err(ConfigError::Unreadable { path, cause })
            }
        }
    }

    /// Its cluster's members, even if they name no server yet.
    #[must_use]
    pub const fn entry(&self) -> Option<&Entry> {
        self.parsed.entry.as_ref()
    }

    /// Its cluster's members, if they name a server.
    #[must_use]
    pub fn cluster(&self) -> Option<&Entry> {
        self.entry().filter(|it| !it.addresses.is_empty())
    }

    /// Whether the file was meant for a cluster of its own, unlike AWS's template or a file with
    /// only options. Such a file never yields to `casemate.toml`, even if it has no usable server.
    /// `id` and `addresses` are those of `casemate.toml`, whose pin the file may merely repeat.
    pub(super) fn claims_cluster(&self, id: &str, addresses: &[String]) -> bool {
        let is_other =
            |pin: &Pin| pin.id != id || !pin.addresses.iter().any(|it| addresses.contains(it));

        self.is_standalone()
            || self.settings().is_some_and(|it| it.pin.as_ref().is_some_and(is_other))
            || self.entry().is_some_and(|it| it.hides_servers)
    }

    /// Why a file without a server is no configuration. `None` if it is missing, or has no cluster.
    pub(super) fn lack(&self) -> Option<ConfigError> {
        let cause = match self.entry() {
            Some(entry) => format!(
                "{} names no HSM, apart from placeholders and servers whose `enable` is false",
                entry.key("servers")
            ),
            None if cfg!(unix) && self.text.trim_ascii().is_empty() && self.path.exists() => {
                "it is empty".to_owned()
            }
            None => return None,
        };

        let cause = format!("{cause}: run `configure-{} -a ADDRESS`", self.client.name());
        Some(ConfigError::Wrong { path: self.path.display().to_string(), cause })
    }

    /// `None` unless its own tool has edited it.
    #[must_use]
    pub const fn settings(&self) -> Option<&Settings> {
        self.parsed.settings.as_ref()
    }

    /// The pin, unless the user has since replaced all servers, which may be another cluster's.
    #[must_use]
    pub fn pin(&self) -> Option<&Pin> {
        let entry = self.entry()?;
        self.settings()?.pin.as_ref().filter(|pin| entry.shares_hsm(&pin.addresses))
    }

    /// Whether the user has chosen its cluster with its tool. No `casemate.toml` contradicts it then.
    #[must_use]
    pub const fn is_standalone(&self) -> bool {
        self.parsed.is_standalone
    }

    /// The file that `logging` names.
    #[must_use]
    pub fn log_file(&self) -> Option<&Path> {
        self.parsed.log_file.as_deref()
    }

    pub(super) const fn logs_to_terminal(&self) -> bool {
        self.parsed.logs_to_terminal
    }

    pub(super) const fn origin(&self) -> Option<&Origin> {
        self.parsed.origin.as_ref()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::config) fn file(text: &str) -> CloudHsmFile {
        CloudHsmFile::of(CloudHsmClient::Cli, Ok(text.into()))
    }

    #[test]
    fn only_a_file_that_was_never_given_a_server_may_yield_to_casemate_toml() {
        let pin = |id, address| {
            format!(r#"{{"settings": {{"pin": {{"id": "{id}", "addresses": ["{address}"]}}}}}}"#)
        };
        let (same, other, clone) = (pin("x", "a:1"), pin("y", "a:1"), pin("x", "b:1"));
        for (members, own, is_claimed) in [
            (r#"{"servers": []}"#, r#"{"settings": {"slot": 1}}"#, false),
            (r#"{"servers": [{"hostname": "%%HSM_IP_ADDRESS%%"}]}"#, "null", false),
            (r#"{"servers": [{"hostname": "a", "enable": false}]}"#, "null", true),
            (r#"{"sevrers": [{"hostname": "a"}]}"#, "null", true),
            (r#"{"servers": []}"#, r#"{"standalone": true}"#, true),
            (r#"{"servers": []}"#, same.as_str(), false),
            (r#"{"servers": []}"#, other.as_str(), true),
            (r#"{"servers": []}"#, clone.as_str(), true),
        ] {
            let text = format!(r#"{{"clusters": [{{"cluster": {members}}}], "casemate": {own}}}"#);
            assert_eq!(file(&text).claims_cluster("x", &["a:1".into()]), is_claimed, "{text}");
        }
    }

    #[test]
    fn utf16_without_a_mark_is_named() {
        let refusal = file("{\0}\0").check().unwrap_err().to_string();
        assert!(refusal.contains("byte-order mark"), "{refusal}");
    }
}
