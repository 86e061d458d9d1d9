//! The configuration of a client that runs under one of AWS's names.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::sources::{Source, Sources};
use super::{ClientSection, ClusterSection, ConfigFile, File, UnstoredKeys, conflict, parse_toml};
use crate::config::cloudhsm::{CloudHsmClient, CloudHsmFile, Entry, Exclusion};
use crate::config::error::ConfigError;
use crate::config::settings::{Config, Trust};
use crate::config::text::read;

/// A `casemate.toml` beside a `.cfg`, where it needs no `[cluster]`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Companion {
    #[serde(rename = "search_working_directory")]
    _search_working_directory: Option<bool>,
    cluster: ClusterSection,
    client: ClientSection,
}

impl Companion {
    fn find(client: CloudHsmClient) -> Result<Option<(PathBuf, Self)>, ConfigError> {
        let Some(path) = client.toml_path()? else { return Ok(None) };
        let companion = parse_toml(&read(&path)?, &path)?;
        Ok(Some((path, companion)))
    }
}

/// Without a pin, any cluster under the CA is accepted.
pub(super) fn cluster_section(cfg: &CloudHsmFile, entry: &Entry) -> ClusterSection {
    let (pin, settings) = (cfg.pin(), cfg.settings());
    ClusterSection {
        id: Some(pin.map_or(Trust::ANY, |it| &it.id).to_owned()),
        api_id: entry.id.clone(),
        addresses: entry.addresses.clone(),
        ca: Some(entry.ca.clone()),
        cluster_key_sha256: pin.and_then(|it| it.key_sha256.clone()),
        token_label: settings.and_then(|it| it.token_label.clone()),
        slot: settings.and_then(|it| it.slot),
    }
}

/// Keeps those settings of `client` that `cfg` does not have, but never its certificate.
fn client_section(cfg: &CloudHsmFile, entry: &Entry, mut client: ClientSection) -> ClientSection {
    [client.certificate, client.key] = entry.identity.clone();
    let Some(settings) = cfg.settings() else { return client };

    if settings.owns_logging {
        let file = cfg.log_file().map(Path::to_owned).or(client.log_file);
        client.log_file = file.filter(|_| !cfg.logs_to_terminal());
    }
    if let Some(is_session) = settings.unstored_session_keys {
        client.unstored_keys = if is_session { UnstoredKeys::Session } else { UnstoredKeys::Token };
    }
    if let Some(is_enabled) = settings.clear_key_extraction {
        client.clear_key_extraction = is_enabled;
    }
    client
}

impl ConfigFile {
    /// Like [`Self::find`], for a program that runs as one of AWS's. That client's `cloudhsm-*.cfg`
    /// counts if it names a server, unless `CASEMATE_CONFIG` is set or AWS's own client is installed.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn find_as(client: CloudHsmClient) -> Result<Self, ConfigError> {
        let cfg = CloudHsmFile::read(client);
        match client.exclusion() {
            None => Self::find_with(&cfg),
            Some(exclusion) => Self::find_despite(&cfg, &exclusion),
        }
    }

    /// The configuration of a client whose own file is `cfg`, which need not be saved yet.
    ///
    /// # Errors
    /// [`ConfigError`].
    #[doc(hidden)]
    pub fn find_with(cfg: &CloudHsmFile) -> Result<Self, ConfigError> {
        cfg.check()?;
        let Some(entry) = cfg.cluster() else {
            return match Self::find_for(cfg.client().caller()) {
                Ok(toml) => conflict::check_fallback(cfg, &toml).map(|()| toml),
                Err(error @ ConfigError::NotFound { .. }) => Err(cfg.lack().unwrap_or(error)),
                Err(error) => Err(error),
            };
        };

        let (path, client) = match Companion::find(cfg.client())? {
            Some((path, Companion { cluster, client, .. })) => {
                conflict::check_cfg(cfg, entry, &path, &cluster)?;
                (path, client)
            }
            None => (cfg.path().to_owned(), ClientSection::default()),
        };

        let source = |key: &str| Source::new(cfg.path(), key);
        let sources = Sources {
            id: source("`casemate.settings.pin.id`"),
            pin: source("`casemate.settings.pin.key_sha256`"),
            ca: source(&entry.key("hsm_ca_file")),
            identity: source(&entry.identity_keys()),
            token_label: source("`casemate.settings.token_label`"),
        };
        let file = File {
            _search_working_directory: None,
            cluster: cluster_section(cfg, entry),
            client: client_section(cfg, entry, client),
        };

        let file = Config::build(file, &path, &sources)?.with_chosen_profile()?;
        Ok(Self { path: cfg.path().to_owned(), ..file })
    }

    fn find_despite(cfg: &CloudHsmFile, exclusion: &Exclusion) -> Result<Self, ConfigError> {
        if let Some(entry) = cfg.cluster().filter(|_| !cfg.is_standalone()) {
            match (Companion::find(cfg.client())?, exclusion) {
                (Some((path, Companion { cluster, client, .. })), _) => {
                    conflict::check_toml(cfg, entry, &path, (&cluster, &client), exclusion)?;
                }
                (None, Exclusion::AwsTool(tool)) => {
                    let (cfg, tool) =
                        (cfg.path().display().to_string(), tool.display().to_string());
                    return Err(ConfigError::AwsClient { cfg, tool });
                }
                (None, Exclusion::Variable) => {}
            }
        }
        Self::find_for(cfg.client().caller())
    }
}
