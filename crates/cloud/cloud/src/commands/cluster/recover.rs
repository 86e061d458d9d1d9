//! `cluster recover`.

use std::path::{Path, PathBuf};

use casemate_backend::Backend;
use casemate_backend::error::{Error, Result};
use casemate_control_plane::copies::CopyStore;
use casemate_control_plane::{HostingError, Recovery};
use casemate_custody::key_files::KeyFiles;
use casemate_procedures::keys;
use casemate_procedures::report::{Report, SUSPENDED};
use casemate_procedures::rotation::catch_up;
use casemate_recovery::Operation;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_shipping::stored_copies::StoredCopies;

use crate::commands::arguments::KeyArguments;
use crate::commands::outcome;

const WITHOUT_STORE: &str = "repair that, or pass --without-store to give the store's copy up";

#[derive(clap::Args)]
pub(crate) struct Recover {
    /// A backup to consider besides the surviving HSMs, local backups and the store; it selects the cluster
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Restore that backup even if there is a more advanced copy
    #[arg(long, requires = "backup")]
    exact: bool,
    /// Do not look for copies in the backup store, for example because it is lost
    #[arg(long)]
    without_store: bool,
    #[command(flatten)]
    keys: KeyArguments,
}

impl Recover {
    fn store(&self, backend: &Backend, keys: &[RecoveryKey]) -> Result<Option<StoredCopies>> {
        let Backend { config, database, runtime, .. } = backend;
        let Some(store) = config.backup.as_ref().filter(|_| !self.without_store) else {
            return Ok(None);
        };
        match StoredCopies::open((store, &config.hsms), database, runtime.handle(), keys) {
            Err(_) if self.exact => Ok(None),
            Err(error) => {
                Err(format!("cannot open the backup store: {error}; {WITHOUT_STORE}").into())
            }
            opened => opened.map(Some),
        }
    }

    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let files = self.keys.unlock()?;
        outcome::run(config_file, Operation::Recover, |report| {
            self.recover(config_file, &files, report)
        })
    }

    fn recover(&self, config_file: &Path, files: &KeyFiles, report: &Report) -> Result<()> {
        let backend = Backend::open(config_file)?;
        backend.installation.accept_retired_logins()?;
        report.progress.step("Looking for the most advanced copy");
        let keys = files.read()?;
        let store = self.store(&backend, &keys)?;
        let request = Recovery {
            backup: self.backup.as_deref(),
            exact: self.exact,
            recovery_keys: &keys,
            store: store.as_ref().map(|it| -> &dyn CopyStore { it }),
            progress: &|line| report.step(line),
            chosen: &|copy| report.recovered(copy),
        };
        let recovered = backend.installation.recover(&request).map_err(|error| match error {
            HostingError::StoreUnreadable(_) => Error::from(format!("{error}; {WITHOUT_STORE}")),
            error => error.into(),
        })?;
        if backend.installation.deletion_state()?.suspended.is_some() {
            report.note(SUSPENDED);
        }
        if !recovered.is_empty() && catch_up::has_retired_logins(&backend)? {
            catch_up::after_restore(&backend, report);
        }
        for inventory in keys::inventories(&backend, &report.progress, |name| {
            recovered.iter().any(|it| it == name)
        })? {
            keys::differences(&inventory).for_each(|it| report.add(it));
            if let Some(cause) = inventory.failure {
                return Err(format!("cannot examine {}: {cause}", inventory.location).into());
            }
            report.note(format!("The service cluster {} is restored.", inventory.location));
        }
        Ok(())
    }
}
