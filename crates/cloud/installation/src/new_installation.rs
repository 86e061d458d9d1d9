//! Decides whether a new installation may be created. Its secrets must be safe from a thief of the
//! disk, its keys must outlive that disk, and a pool needs its pool key. A *trial* is exempt.
//!
//! `installation init` applies the rules. So does a front end that is about to set up its first
//! service cluster, because `installation create-credentials` knows neither the host nor the store.

use std::path::Path;

use casemate_secrets::{SEAL_FILE, has_host_seal};

use crate::Backend;
use crate::backup::empty_database;
use crate::config::{Config, DriverKind};
use crate::error::{Exit, Result};

/// How to protect the secrets of a host without a seal. The command names its configuration,
/// because a seal belongs to the host and not to the installation that is being created.
pub const SEAL_THE_HOST: &str = "run `casemate-cloud installation seal --passphrase --config \
    /etc/casemate/cloud.toml` on this host as root, or choose --tpm or --tang there. If this \
    machine's disks are encrypted, set `disk_encrypted = true` instead";

const JOIN_THE_GROUP: &str = "This host is sealed, but the owner of `hsms.directory` cannot read \
    its key: give the directory to root, or add its owner to the group casemate-cloud.";
const NAME_A_STORE: &str = "There is no backup store, so the loss of a disk would lose every key: \
    set `backup.url`.";
const NAME_THE_POOL_KEY: &str = "The pool has no pool key, so a thief of the credentials could \
    take every key: give the hosts the output of `casemate-cloud pool new-key`, and set \
    `pool.key_sha256`.";

/// What keeps the credentials from a thief of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    /// The host's seal, or the encryption that the operator has declared.
    Protected,
    /// Nothing, because this process cannot use the host's seal.
    SealUnusable,
    /// Nothing.
    Plaintext,
}

impl Disk {
    fn of(config: &Config) -> Self {
        if config.disk_encrypted || has_host_seal() {
            Self::Protected
        } else if Path::new(SEAL_FILE).exists() {
            Self::SealUnusable
        } else {
            Self::Plaintext
        }
    }
}

/// Names everything that the installation lacks, with the remedies. Returns `None` if it lacks
/// nothing.
fn faults(disk: Disk, has_store: bool, lacks_pool_key: bool) -> Option<String> {
    let disk = match disk {
        Disk::Protected => None,
        Disk::SealUnusable => Some(JOIN_THE_GROUP.into()),
        Disk::Plaintext => Some(format!(
            "This host is not sealed, so a copy of its disk would reveal every key: {SEAL_THE_HOST}."
        )),
    };
    let store = (!has_store).then(|| NAME_A_STORE.into());
    let pool_key = lacks_pool_key.then(|| NAME_THE_POOL_KEY.into());
    [disk, store, pool_key].into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}

fn faults_of(config: &Config, disk: Disk) -> Option<String> {
    let lacks_pool_key = config.driver == DriverKind::Pool && config.hsms.pool_key_sha256.is_none();
    faults(disk, config.backup.is_some(), lacks_pool_key)
}

/// Fails unless `installation init` may create an installation that is not a trial.
pub fn check_init(config: &Config) -> Result<()> {
    let Some(faults) = faults_of(config, Disk::of(config)) else { return Ok(()) };
    Err(Exit::Configuration.because(format!(
        "nothing was created. {faults} For an installation whose keys do not matter, pass --trial."
    )))
}

/// Fails if this front end would set up a new installation that breaks the rules. An installation
/// that exists always starts.
pub fn check_first_start(backend: &Backend) -> Result<()> {
    let config = &backend.config;
    if config.is_dev || backend.installation.credentials.is_trial() {
        return Ok(());
    }

    // In a pod, the credentials are a Secret, which the Kubernetes cluster must encrypt.
    let is_pod = config.driver == DriverKind::Kubernetes;
    let disk = if is_pod { Disk::Protected } else { Disk::of(config) };
    match faults_of(config, disk) {
        // A database that cannot be read is left to the health checks.
        Some(faults) if empty_database::is_new(backend).unwrap_or(false) => {
            Err(Exit::Configuration
                .because(format!("this new installation was not set up. {faults}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_named_at_once() {
        for disk in [Disk::Protected, Disk::SealUnusable, Disk::Plaintext] {
            for (has_store, lacks_key) in
                [(false, false), (false, true), (true, false), (true, true)]
            {
                let found = faults(disk, has_store, lacks_key);
                let names = |remedy| found.as_ref().is_some_and(|it| it.contains(remedy));

                assert_eq!(found.is_none(), disk == Disk::Protected && has_store && !lacks_key);
                assert_eq!(names(SEAL_THE_HOST), disk == Disk::Plaintext);
                assert_eq!(names(JOIN_THE_GROUP), disk == Disk::SealUnusable);
                assert_eq!(names(NAME_A_STORE), !has_store);
                assert_eq!(names(NAME_THE_POOL_KEY), lacks_key);
            }
        }
    }
}
