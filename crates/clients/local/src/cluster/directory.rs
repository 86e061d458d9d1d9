//! The files and daemons of a local cluster.
//!
//! ```text
//! DIR/casemate.toml  customerCA.crt  customerCA.key   for clients and the customer
//! DIR/recovery.pub  recovery.key                      for backups
//! DIR/hsm-1/ ...                                      one directory per daemon
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use casemate_keyfile::Reader;
use casemate_sdk::admin::{AdminError, Config, CustomerKey, HSMS_MAX};

use crate::daemon::Daemon;
use crate::error::{Error, at, removed};

const CONFIG: &str = "casemate.toml";
/// The name of the client configuration until the cluster is complete.
pub(super) const UNFINISHED: &str = "casemate.unfinished";
pub(super) const CA_CERTIFICATE: &str = "customerCA.crt";
pub(super) const CA_KEY: &str = "customerCA.key";
const RECOVERY_KEY: &str = "recovery.key";

/// Receives a description of each step of a long operation.
pub type Progress<'a> = &'a dyn Fn(&str);

/// A development cluster, whose CA key and recovery key are stored next to its HSMs.
#[derive(Clone, Debug)]
pub struct LocalCluster {
    pub(super) directory: PathBuf,
}

impl LocalCluster {
    /// Refers to a directory, which need not exist yet.
    pub fn at(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into() }
    }

    /// Whether the directory holds a completely created cluster.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.config_path().exists()
    }

    /// The path of the client configuration.
    #[must_use]
    pub fn config_path(&self) -> PathBuf {
        self.directory.join(CONFIG)
    }

    /// The path of the key that decrypts the cluster's backups.
    #[must_use]
    pub fn recovery_key_path(&self) -> PathBuf {
        self.directory.join(RECOVERY_KEY)
    }

    /// Reads the client configuration.
    ///
    /// # Errors
    /// If it is missing or invalid.
    pub fn config(&self) -> Result<Config, Error> {
        Ok(Config::load(&self.config_path()).map_err(AdminError::from)?)
    }

    /// Reads the CA's key.
    ///
    /// # Errors
    /// If it is missing or invalid.
    pub fn customer_key(&self) -> Result<CustomerKey, Error> {
        let [key, certificate] = [CA_KEY, CA_CERTIFICATE].map(|name| self.directory.join(name));
        Ok(Reader::default().identity(&key, &certificate)?.into())
    }

    /// The daemons by number. A witness comes last.
    ///
    /// # Errors
    /// If there are none.
    pub fn daemons(&self) -> Result<BTreeMap<u8, Daemon>, Error> {
        let all = (1..).take(HSMS_MAX).map(|number| (number, self.slot(number)));
        let found: BTreeMap<_, _> = all.filter(|(_, daemon)| daemon.exists()).collect();
        if found.is_empty() {
            return Err(Error::Invalid(format!(
                "there is no cluster in {}: create one with `casemate dev up`",
                self.directory.display()
            )));
        }
        Ok(found)
    }

    /// One daemon.
    ///
    /// # Errors
    /// If there is none with that number.
    pub fn daemon(&self, number: u8) -> Result<Daemon, Error> {
        let missing =
            || Error::Invalid(format!("there is no HSM {number} in {}", self.directory.display()));
        Some(self.slot(number)).filter(Daemon::exists).ok_or_else(missing)
    }

    pub(super) fn slot(&self, number: u8) -> Daemon {
        Daemon::at(self.directory.join(format!("hsm-{number}")))
    }

    /// Starts all daemons, and waits until they serve.
    ///
    /// # Errors
    /// If one does not start.
    pub fn start(&self) -> Result<(), Error> {
        let (daemons, config) = (self.daemons()?, self.config()?);
        daemons.values().try_for_each(Daemon::start)?;
        daemons.values().try_for_each(|daemon| daemon.wait_until_ready(&config))
    }

    /// Stops all daemons.
    ///
    /// # Errors
    /// If one does not stop.
    pub fn stop(&self) -> Result<(), Error> {
        self.daemons()?.values().try_for_each(Daemon::stop)
    }

    /// Stops the cluster and deletes it with all keys. Unrelated files in the directory are kept.
    ///
    /// # Errors
    /// If there is no cluster, or it cannot be deleted.
    pub fn wipe(&self) -> Result<(), Error> {
        for daemon in self.daemons()?.values() {
            daemon.stop()?;
            daemon.remove()?;
        }
        for name in [CONFIG, UNFINISHED, CA_CERTIFICATE, CA_KEY, "recovery.pub", RECOVERY_KEY] {
            let path = self.directory.join(name);
            removed(fs::remove_file(&path), &path)?;
        }
        match self.directory.canonicalize().and_then(fs::remove_dir) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            result => result.map_err(at(&self.directory)),
        }
    }
}
