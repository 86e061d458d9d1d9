//! Lets a running process switch to a newer credentials file during a rotation.

use std::ops::Deref;
use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};

use super::Credentials;
use crate::context::error::{Result, invalid};

/// The credentials of this process. Dereferencing yields the most recently loaded ones.
///
/// A caller may still hold a reference to earlier credentials, so they are all kept, in a linked
/// list. The list grows by four entries for each rotation that the process lives through.
pub(crate) struct LiveCredentials {
    first: Version,
    replacing: Mutex<()>,
}

struct Version {
    credentials: Credentials,
    next: OnceLock<Box<Self>>,
}

impl From<Credentials> for Version {
    fn from(credentials: Credentials) -> Self {
        Self { credentials, next: OnceLock::new() }
    }
}

impl LiveCredentials {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Ok(Self { first: Credentials::read(path)?.into(), replacing: Mutex::default() })
    }

    fn newest(&self) -> &Version {
        let mut version = &self.first;
        while let Some(next) = version.next.get() {
            version = next;
        }
        version
    }

    /// Switches to the credentials in `path` if they are at a later stage of rotation.
    ///
    /// `prepare` runs before the switch. If it fails, nothing is switched, and the next call tries
    /// again. Any other change of the file takes effect only after a restart.
    pub(crate) fn reload(
        &self,
        path: &Path,
        prepare: impl FnOnce(&Credentials) -> Result<()>,
    ) -> Result<()> {
        let _replacing = self.replacing.lock().unwrap_or_else(PoisonError::into_inner);
        let read = Credentials::read(path)?;

        if read.ca(0)?.certificate != self.ca(0)?.certificate {
            return Err(invalid(format!("{} is another installation's", path.display())));
        }
        if read.progress() < self.progress() {
            return Err(invalid(format!(
                "{} is older than the credentials in use",
                path.display()
            )));
        }

        if read.progress() > self.progress() {
            prepare(&read)?;
            self.newest().next.get_or_init(|| Box::new(read.into()));
        }
        Ok(())
    }

    /// Whether the file has a new CA or recovery key that [`Self::reload`] would not pick up.
    pub(crate) fn need_restart(&self, path: &Path) -> Result<bool> {
        let read = Credentials::read(path)?;
        let used = &**self;
        let is_ahead = read.ca_version() > used.ca_version()
            || read.retired_recovery_keys.len() > used.retired_recovery_keys.len();
        Ok(is_ahead && read.progress() == used.progress())
    }

    /// Lets this process log in to service clusters with the retired versions of the secrets too.
    pub(crate) fn accept_retired_logins(&self, path: &Path) -> Result<()> {
        let _replacing = self.replacing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut read = Credentials::read(path)?;
        read.accepts_retired_logins = true;
        self.newest().next.get_or_init(|| Box::new(read.into()));
        Ok(())
    }
}

impl Deref for LiveCredentials {
    type Target = Credentials;

    fn deref(&self) -> &Credentials {
        &self.newest().credentials
    }
}
