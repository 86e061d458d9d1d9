//! AWS's configuration files, and when one of them names the cluster instead of `casemate.toml`.
//!
//! A client's file decides once its own tool has edited it. For any other file, `configure` notes
//! what it named, and a change since then is the newer statement of the user's intent.

mod edit;
mod format;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use casemate_keyfile::decode_text;

pub use self::edit::Edit;
pub use self::format::{Cluster, Entry, Pin, Settings};
use self::format::{Origin, Parsed};
use super::error::ConfigError;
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
}

impl CloudHsmClient {
    /// As in `cloudhsm-NAME.cfg` and `configure-NAME`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cli => "cli",
            Self::Pkcs11 => "pkcs11",
            Self::Jce => "jce",
        }
    }
}

/// The cluster that a file names, or why it cannot be read.
type Content = Result<Option<Cluster>, String>;

/// Suffixes of a client's name among the notes, of which only the presence counts. As entries of
/// the same map, they leave the notes readable for release 0.9.
const PREFERRED: &str = ".preferred";
const OVERRULED: &str = ".overruled";

/// What the files named when `configure` ran for one `casemate.toml`.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Notes(BTreeMap<String, Content>);

impl Notes {
    /// Beside `config`, in which older clients would refuse a further key.
    #[must_use]
    pub fn path(config: &Path) -> PathBuf {
        config.with_added_extension("cloudhsm")
    }

    /// Empty if there are none.
    #[must_use]
    pub fn read(config: &Path) -> Self {
        serde_json::from_slice(&read(&Self::path(config)).unwrap_or_default()).unwrap_or_default()
    }

    /// Notes what `file` names now.
    pub fn note(&mut self, file: &CloudHsmFile) {
        self.0.insert(file.client.name().into(), file.content.clone());
    }

    /// Begins to follow `file`, without changing whether it decides.
    pub fn follow(&mut self, file: &CloudHsmFile, decides: bool) {
        let content = if decides { Ok(None) } else { file.content.clone() };
        self.0.entry(file.client.name().into()).or_insert(content);
    }

    /// Notes whether `file` decides even if its content is as noted.
    #[doc(hidden)]
    pub fn prefer(&mut self, file: &CloudHsmFile, is_preferred: bool) {
        let (new, old) = if is_preferred { (PREFERRED, OVERRULED) } else { (OVERRULED, PREFERRED) };
        self.0.remove(&[file.client.name(), old].concat());
        self.0.insert([file.client.name(), new].concat(), Ok(None));
    }

    fn has(&self, file: &CloudHsmFile, suffix: &str) -> bool {
        self.0.contains_key(&[file.client.name(), suffix].concat())
    }

    pub(super) fn tracks(&self, file: &CloudHsmFile) -> bool {
        self.has(file, "")
    }

    fn has_changed(&self, file: &CloudHsmFile) -> bool {
        match (self.0.get(file.client.name()), &file.content) {
            // The wording of an error can differ between releases.
            (None, _) | (Some(Err(_)), Err(_)) => false,
            (Some(Ok(noted)), Ok(_)) => !file.parsed.matches(noted.as_ref()),
            _ => true,
        }
    }
}

/// One client's file, which need not exist.
pub struct CloudHsmFile {
    client: CloudHsmClient,
    path: PathBuf,
    text: Vec<u8>,
    content: Content,
    /// Why the operating system refused to read it, if that is the cause in `content`.
    refusal: Option<ErrorKind>,
    /// Empty if the file is missing or invalid.
    parsed: Parsed,
}

impl CloudHsmFile {
    /// Reads it from [`DIRECTORY`].
    #[must_use]
    pub fn read(client: CloudHsmClient) -> Self {
        let path = Path::new(DIRECTORY).join(format!("cloudhsm-{}.cfg", client.name()));
        // On Windows, any user could create that directory.
        let bytes = if cfg!(unix) { read(&path) } else { Ok(Vec::new()) };
        Self::of(client, path, bytes)
    }

    fn of(client: CloudHsmClient, path: PathBuf, bytes: Result<Vec<u8>, ConfigError>) -> Self {
        let text = bytes.as_ref().map(|it| decode_text(it).expose().to_vec()).unwrap_or_default();
        let mut refusal = None;
        let parsed = match bytes {
            Err(ConfigError::Unreadable { cause, .. }) if cause.kind() == ErrorKind::NotFound => {
                Ok(Parsed::default())
            }
            Err(ConfigError::Unreadable { cause, .. }) => {
                refusal = Some(cause.kind());
                Err(cause.to_string())
            }
            Err(error) => Err(error.to_string()),
            Ok(_) if text.trim_ascii().is_empty() => Ok(Parsed::default()),
            Ok(_) => serde_json::from_slice(&text)
                .map_err(|error| error.to_string())
                .and_then(|file| format::parse(&file, Path::new(DIRECTORY))),
        };

        let content = parsed.as_ref().map(Parsed::cluster).map_err(Clone::clone);
        Self { client, path, text, content, refusal, parsed: parsed.unwrap_or_default() }
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whose file it is.
    #[doc(hidden)]
    #[must_use]
    pub const fn client(&self) -> CloudHsmClient {
        self.client
    }

    fn wrong(&self, cause: &str) -> ConfigError {
        let path = self.path.display().to_string();
        match self.refusal {
            Some(kind) => ConfigError::Unreadable { path, cause: std::io::Error::new(kind, cause) },
            None => ConfigError::Wrong { path, cause: cause.to_owned() },
        }
    }

    /// The cluster that it names.
    ///
    /// # Errors
    /// If it cannot be read, or is invalid.
    #[doc(hidden)]
    pub fn cluster(&self) -> Result<Option<&Cluster>, ConfigError> {
        self.content.as_ref().map(Option::as_ref).map_err(|cause| self.wrong(cause))
    }

    /// Its cluster's members, even if they name no server yet.
    #[doc(hidden)]
    #[must_use]
    pub const fn entry(&self) -> Option<&Entry> {
        self.parsed.entry.as_ref()
    }

    /// If no configuration was found, an empty file is the likelier mistake.
    pub(super) fn explain(&self, error: ConfigError) -> ConfigError {
        let is_empty = cfg!(unix) && self.text.trim_ascii().is_empty() && self.path.exists();
        match error {
            ConfigError::NotFound { .. } if is_empty => self
                .wrong(&format!("it is empty: run `configure-{} -a ADDRESS`", self.client.name())),
            error => error,
        }
    }

    pub(super) fn usable_entry(&self) -> Result<&Entry, ConfigError> {
        self.cluster()?;
        self.entry().filter(|it| !it.addresses.is_empty()).ok_or_else(|| {
            let key = self.entry().map_or_else(|| "`clusters`".into(), |it| it.key("servers"));
            let tool = self.client.name();
            self.wrong(&format!(
                "{key} names no HSM, apart from placeholders and servers whose `enable` is false: run `configure-{tool} -a ADDRESS`"
            ))
        })
    }

    /// `None` unless its own tool has edited it, in a release later than 0.9.
    #[doc(hidden)]
    #[must_use]
    pub const fn settings(&self) -> Option<&Settings> {
        self.parsed.settings.as_ref()
    }

    /// The pin, unless the user has since replaced all servers, which may be another cluster's.
    #[doc(hidden)]
    #[must_use]
    pub fn pin(&self) -> Option<&Pin> {
        let entry = self.entry()?;
        self.settings()?.pin.as_ref().filter(|pin| entry.shares_hsm(&pin.addresses))
    }

    /// The client's certificate and key, or `None` if it leaves them to `casemate.toml`.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> Option<&[Option<PathBuf>; 2]> {
        let is_owned = self.settings().is_some_and(|it| it.owns_client_certificate);
        Some(&self.entry()?.identity).filter(|it| is_owned || **it != [None, None])
    }

    /// Whether `logging` names a file.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_log_file(&self) -> bool {
        self.parsed.log_file.is_some()
    }

    /// Where `logging` sends the log.
    pub(super) fn log_file(&self, default: Option<PathBuf>) -> Option<PathBuf> {
        self.parsed.log_file.clone().or(default).filter(|_| !self.parsed.logs_to_terminal)
    }

    /// The `casemate.toml` for which a tool has written it. The path is empty if there was none.
    #[doc(hidden)]
    #[must_use]
    pub fn written_for(&self) -> Option<&Path> {
        Some(&self.parsed.origin.as_ref()?.config)
    }

    fn unedited_origin(&self) -> Option<&Origin> {
        self.parsed.origin.as_ref().filter(|it| self.parsed.matches(it.cluster.as_ref()))
    }

    /// Whether `configure` has written it for `config`, and it still names that cluster.
    #[must_use]
    pub fn is_copy_of(&self, config: &Path) -> bool {
        let config = std::path::absolute(config).unwrap_or_default();
        self.unedited_origin().is_some_and(|it| it.config == config)
    }

    /// Whether it names the cluster. `config` is the `casemate.toml` that names one too, if any does.
    #[must_use]
    pub fn decides(&self, config: Option<(&Path, &Notes)>) -> bool {
        let overrules = |(config, notes): (&Path, &Notes)| {
            // A tool that could not write `config` could not leave a note either.
            let is_edited = self.settings().is_some()
                && self.written_for() == std::path::absolute(config).ok().as_deref();
            let is_preferred =
                notes.has(self, PREFERRED) || (is_edited && !notes.has(self, OVERRULED));
            // Configuring another file on this machine is no statement about this one.
            let copies_other = self.unedited_origin().is_some_and(|it| it.config.exists())
                && !self.is_copy_of(config);
            (is_preferred || notes.has_changed(self)) && !copies_other
        };
        self.content != Ok(None) && config.is_none_or(overrules)
    }

    /// Its content once it names the cluster of `config`.
    #[must_use]
    pub fn rewritten(&self, config: &Path, cluster: Option<Cluster>) -> String {
        self.edited(&Edit {
            removes_cluster: true,
            addresses: cluster.clone().map(|it| it.addresses),
            ca: cluster.clone().map(|it| it.ca),
            identity: cluster.map(|it| [it.certificate, it.key]),
            config: Some(std::path::absolute(config).unwrap_or_default()),
            ..Edit::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn file(text: &str) -> CloudHsmFile {
        CloudHsmFile::of(CloudHsmClient::Cli, "a.cfg".into(), Ok(text.into()))
    }

    fn naming(host: &str) -> CloudHsmFile {
        let servers = serde_json::json!([{ "hostname": host }]);
        file(&format!(
            "\u{feff}{{\"clusters\": [{{\"cluster\": {{\"servers\": {servers}}}}}]}}\r\n"
        ))
    }

    #[test]
    fn a_file_decides_if_nothing_else_does_or_if_it_has_changed_since_it_was_noted() {
        let config = Path::new("/casemate.toml");
        let files = [file(""), naming("%%HSM_IP%%"), naming("a"), naming("b"), file("{")];
        for (now, present) in files.iter().enumerate() {
            let names_something = now > 1;
            assert_eq!(present.decides(None), names_something);
            assert!(!present.decides(Some((config, &Notes::default()))));

            for (then, noted) in files.iter().enumerate() {
                let mut notes = Notes::default();
                notes.note(noted);
                assert_eq!(present.decides(Some((config, &notes))), names_something && now != then);
            }
        }
    }

    #[test]
    fn a_file_that_its_tool_has_edited_decides_until_it_is_overruled() {
        let config = Path::new("/casemate.toml");
        let edit = Edit { config: Some(config.into()), is_by_own_tool: true, ..Edit::default() };
        let (edited, mut notes) = (file(&naming("a").edited(&edit)), Notes::default());
        assert!(edited.decides(Some((config, &notes))));
        assert!(!edited.decides(Some((Path::new("/other.toml"), &notes))));

        notes.note(&edited);
        notes.prefer(&edited, true);
        assert!(naming("a").decides(Some((config, &notes))));

        notes.prefer(&edited, false);
        assert!(!edited.decides(Some((config, &notes))));
        assert!(naming("b").decides(Some((config, &notes))));
    }

    #[test]
    fn a_copy_of_another_configuration_on_this_machine_does_not_overrule() {
        let (config, other) =
            (Path::new("/casemate.toml"), tempfile::NamedTempFile::new().unwrap());
        let mut notes = Notes::default();
        notes.note(&naming("a"));
        let copy = file(&file("").rewritten(other.path(), naming("b").content.unwrap()));

        assert!(!copy.decides(Some((config, &notes))));
        drop(other);
        assert!(copy.decides(Some((config, &notes))));
    }
}
