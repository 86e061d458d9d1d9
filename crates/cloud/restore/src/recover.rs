//! `cluster recover`: rebuilds the clusters that have lost their majority, each from the copy of
//! its state that has the most writes.

use std::path::Path;

use casemate_control_plane::copies::CopyStore;
use casemate_control_plane::{HostingError, Recovery};
use casemate_installation::Backend;
use casemate_installation::backup::stored_copies::StoredCopies;
use casemate_installation::error::{Result, reword};
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_restore_rules::Ending;
use casemate_sdk::admin::backup::RecoveryKey;

use casemate_installation::keys;
use casemate_installation::report::{Report, SUSPENDED};
use casemate_rotation::catch_up;

const WITHOUT_STORE: &str = "repair that, or pass --without-store to give the store's copy up";

/// What `cluster recover` was asked to do.
pub struct Request<'a> {
    /// The path of `cloud.toml`.
    pub config: &'a Path,
    /// A backup file to consider as a further copy. It also selects the cluster to recover.
    pub backup: Option<&'a Path>,
    /// Whether to restore that backup even if there is a more advanced copy.
    pub exact: bool,
    /// Whether to give up the copies in the backup store.
    pub without_store: bool,
    /// The recovery keys.
    pub keys: &'a KeyFiles,
    /// Receives the progress and the findings.
    pub report: &'a Report,
}

impl Request<'_> {
    /// Rebuilds the clusters, and compares the service clusters among them with the database.
    pub fn run(&self) -> Result<()> {
        let report = self.report;
        let backend = Backend::open(self.config)?;

        // The best copy can be from before a rotation of the credentials.
        backend.installation.credentials.accept_retired_logins()?;

        report.progress.step("Looking for the most advanced copy");
        let keys = self.keys.read()?;
        let store = self.store(&backend, &keys)?;
        let request = Recovery {
            backup: self.backup,
            exact: self.exact,
            recovery_keys: &keys,
            store: store.as_ref().map(|it| -> &dyn CopyStore { it }),
            progress: &|line| report.step(line),
            chosen: &|copy| report.recovered(copy),
        };
        let recovered = backend.installation.restorer.recover(&request);
        let recovered =
            recovered.inspect_err(|error| report.list_outdated_hosts(error)).map_err(|error| {
                match error {
                    HostingError::StoreUnreadable(_) => {
                        reword(error, |it| format!("{it}; {WITHOUT_STORE}"))
                    }
                    HostingError::HasMajority(_) => {
                        report.failure_means(Ending::Unneeded);
                        error.into()
                    }
                    error => error.into(),
                }
            })?;

        if backend.installation.deletions.state()?.suspended.is_some() {
            report.advise(SUSPENDED);
        }

        // The other service clusters may be stopped, and are needed only to replace the secrets.
        let is_recovered = |name: &str| recovered.iter().any(|it| it == name);
        if catch_up::has_retired_logins_among(&backend, is_recovered)? {
            backend.installation.restorer.wake_service_clusters(&|step| report.step(step))?;
            catch_up::after_restore(&backend, report);
        }
        check_keys(&backend, &recovered, report)
    }

    /// Opens the backup store, if there is one. With `exact`, a failure to open it is ignored.
    fn store(&self, backend: &Backend, keys: &[RecoveryKey]) -> Result<Option<StoredCopies>> {
        let Backend { config, database, runtime, .. } = backend;
        let Some(store) = config.backup.as_ref().filter(|_| !self.without_store) else {
            return Ok(None);
        };
        match StoredCopies::open((store, &config.hsms), database, runtime.handle(), keys) {
            Err(_) if self.exact => Ok(None),
            Err(error) => Err(reword(error, |it| {
                format!("cannot open the backup store: {it}; {WITHOUT_STORE}")
            })),
            opened => opened.map(Some),
        }
    }
}

/// Compares the recovered service clusters with the database, and reports missing key material.
fn check_keys(backend: &Backend, recovered: &[String], report: &Report) -> Result<()> {
    let is_recovered = |name: &str| recovered.iter().any(|it| it == name);
    for inventory in keys::inventories(backend, &report.progress, is_recovered)? {
        keys::differences(&inventory).for_each(|it| report.add(it));
        if let Some(cause) = inventory.failure {
            return Err(format!("cannot examine {}: {cause}", inventory.location).into());
        }
        keys::check_secrets_key(backend, &inventory.location, report)?;
        report.note(format!("The service cluster {} is restored.", inventory.location));
    }
    Ok(())
}
