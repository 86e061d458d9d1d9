//! The control plane's part in `rotate credentials`: the stages of the credentials in [`file`], the
//! service clusters' logins in [`service`], and what still has old secrets in [`leftovers`].

mod file;
mod leftovers;
mod service;

pub use self::file::CredentialsFile;
pub use self::leftovers::Leftover;
use super::Installation;
use super::service_access::FIRST_SERVICE_CLUSTER;
use crate::pool::takes_passphrase_lists;
use crate::site::credentials::RotationStage;
use crate::site::error::{Result, invalid};

/// The daemons and front ends of the release that has this level can follow a rotation.
const FEATURE_LEVEL: u32 = 4;

impl Installation {
    /// Takes over the credentials file if a rotation has advanced in it.
    pub fn reload_credentials(&self) -> Result<()> {
        let site = &self.site;
        let file = site.config.credentials_file();
        site.credentials.reload(&file, |credentials| {
            site.driver.inventory().map(|pool| pool.reload_credentials(&file)).transpose()?;
            credentials.publish_roots(&site.config.directory)?;
            site.database.use_record_keys(credentials.record_keys());
            Ok(())
        })
    }

    /// Whether the credentials file has a CA or a recovery key that this process takes only at its start.
    pub fn credentials_need_restart(&self) -> Result<bool> {
        self.site.credentials.need_restart(&self.site.config.credentials_file())
    }

    /// Writes the public roots of the credentials in use into the state directory.
    pub fn publish_roots(&self) -> Result<()> {
        self.site.credentials.publish_roots(&self.site.config.directory)
    }

    /// Equal in two processes whose credentials are at the same stage of the same rotation.
    #[must_use]
    pub fn credentials_fingerprint(&self) -> String {
        self.site.credentials.fingerprint()
    }

    /// `None` unless a rotation is under way.
    #[must_use]
    pub fn rotation_stage(&self) -> Option<RotationStage> {
        self.site.credentials.stage()
    }

    /// Fails if a rotation would lock out an HSM or a front end of an older release.
    pub fn check_rotation(&self) -> Result<()> {
        let view = self.view_of(FIRST_SERVICE_CLUSTER)?;
        if view.status.feature_level < FEATURE_LEVEL {
            return Err(invalid(format!(
                "{FIRST_SERVICE_CLUSTER} is below feature level {FEATURE_LEVEL}: upgrade all front \
                 ends, and run `casemate-cloud installation finish-upgrade`"
            )));
        }
        for host in self.hosts()?.unwrap_or_default() {
            if let Some(version) = host.version.filter(|it| !takes_passphrase_lists(it)) {
                return Err(invalid(format!("{} runs {version}: upgrade it first", host.address)));
            }
        }
        Ok(())
    }

    /// Lets this process use service clusters that are restored from before a rotation.
    pub fn accept_retired_logins(&self) -> Result<()> {
        self.site.credentials.accept_retired_logins(&self.site.config.credentials_file())
    }

    /// Lets this process read a database from the time when generation `oldest` of the credentials
    /// was in use. `has_macs` is whether its records were verified then.
    pub fn accept_retired_records(&self, oldest: usize, has_macs: bool) {
        let credentials = &self.site.credentials;
        let mut keys = credentials.record_keys_since(oldest.min(credentials.oldest_in_use()));
        keys.required &= has_macs;
        self.site.database.use_record_keys(keys);
    }
}
