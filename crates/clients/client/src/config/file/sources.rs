//! Where the user wrote each setting, so that an error names that file and key.

use std::path::Path;

use casemate_keyfile::Cause;

use crate::config::error::ConfigError;

/// A file, and one or two of its keys in backticks.
pub(super) struct Source {
    file: String,
    key: String,
}

impl Source {
    pub(super) fn new(file: &Path, key: &str) -> Self {
        Self { file: file.display().to_string(), key: key.to_owned() }
    }

    /// The message is the key, followed directly by `rest`.
    pub(super) fn wrong(&self, rest: impl std::fmt::Display) -> ConfigError {
        ConfigError::Wrong { path: self.file.clone(), cause: format!("{}{rest}", self.key) }
    }

    /// For a key that names a file of certificates.
    pub(super) fn without_certificate(&self, error: casemate_keyfile::Error) -> ConfigError {
        let Self { file, key } = self;
        match error.cause {
            Cause::Io(cause) => {
                let cause =
                    std::io::Error::new(cause.kind(), format!("{cause}; see {key} in {file}"));
                ConfigError::Unreadable { path: error.path.display().to_string(), cause }
            }
            _ => {
                let cause = format!("no certificate in {key}: {error}");
                ConfigError::Wrong { path: file.clone(), cause }
            }
        }
    }
}

/// The settings that can be invalid, and that can come from either kind of file.
pub(super) struct Sources {
    pub(super) id: Source,
    pub(super) pin: Source,
    pub(super) ca: Source,
    pub(super) identity: Source,
    pub(super) token_label: Source,
}

impl Sources {
    /// All are in the `casemate.toml` at `path`.
    pub(super) fn of(path: &Path) -> Self {
        Self {
            id: Source::new(path, "`cluster.id`"),
            pin: Source::new(path, "`cluster.cluster_key_sha256`"),
            ca: Source::new(path, "`cluster.ca`"),
            identity: Source::new(path, "`client.certificate` and `client.key`"),
            token_label: Source::new(path, "`cluster.token_label`"),
        }
    }
}
