//! Moves the credentials file through a rotation. It needs neither the database nor the HSMs.

use std::path::Path;

use crate::config::HostingConfig;
use crate::installation::hosted::BackupKeys;
use crate::site::credentials::{Credentials, KeyForm};
use crate::site::error::Result;

/// The content of the credentials file. Changes take effect with [`Self::write`].
pub struct CredentialsFile(Credentials);

impl CredentialsFile {
    /// Reads the configured file.
    pub fn read(config: &HostingConfig) -> Result<Self> {
        Ok(Self(Credentials::read(&config.credentials_file())?))
    }

    /// See [`Installation::credentials_fingerprint`](crate::Installation::credentials_fingerprint).
    #[must_use]
    pub fn fingerprint(&self) -> String {
        self.0.fingerprint()
    }

    /// Where the new recovery key is, if a rotation is under way.
    #[must_use]
    pub fn new_key_file(&self) -> Option<&Path> {
        self.0.new_key_file()
    }

    /// The keys with which these credentials write to the backup store.
    pub fn backup_keys(&self) -> Result<BackupKeys> {
        BackupKeys::of(&self.0)
    }

    /// Adds new secrets and a new public recovery key.
    pub fn begin_rotation(
        &mut self,
        recovery_key: &[u8],
        form: KeyForm,
        key_file: &Path,
    ) -> Result<()> {
        self.0.begin_rotation(recovery_key, form, key_file)
    }

    /// Enters the next stage. Every front end must have reached the present one.
    pub fn advance_rotation(&mut self) -> Result<()> {
        self.0.advance_rotation()
    }

    /// Replaces the configured file, and the public roots.
    pub fn write(&self, config: &HostingConfig) -> Result<()> {
        self.0.write(&config.credentials_file())?;
        self.0.publish_roots(&config.directory)
    }
}
