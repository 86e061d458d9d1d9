//! The settings in `casemate.toml` that the interfaces above the client read.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::{Config, ConfigError, locate, read, search};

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
    /// `client.clear_key_extraction`: whether the `CloudHSM` JCE provider reveals extractable keys.
    pub clear_key_extraction: bool,
    /// Set if `./casemate.toml` competed with another file. [`Self::find`] also logs it.
    pub warning: Option<String>,
}

impl ConfigFile {
    /// Reads the file that [`Config::path`] returns.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn find() -> Result<Self, ConfigError> {
        let search::Choice { path, warning } = locate()?;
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
        let file = Config::parse(&read(path)?, path)?;
        Ok(Self { profile: Profile::from_environment()?.unwrap_or(file.profile), ..file })
    }

    /// Checks a label for PKCS#11, which pads it with spaces to 32 bytes.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn check_token_label(label: &str) -> Result<(), &'static str> {
        if (1..=32).contains(&label.len())
            && !label.ends_with(' ')
            && !label.contains(char::is_control)
        {
            return Ok(());
        }
        Err("a label has 1 to 32 bytes, without control characters or a trailing space")
    }

    /// Returns the directory of further clusters: `casemate.d` beside `casemate.toml`.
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
