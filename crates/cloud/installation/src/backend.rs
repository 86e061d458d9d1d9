//! Opens an installation: its configuration, its database and the driver of its HSMs. The front end
//! and the operator's commands all work on the resulting [`Backend`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use casemate_control_plane::driver::{Driver, Fabric, NetnsDriver, ProcessDriver};
use casemate_control_plane::pool::{Hosts, KeyStores, PoolDriver};
use casemate_control_plane::{CredentialsFile, HostingError, Installation, Reconciler, model};
use casemate_database::{Database, Secrets};
use casemate_iam::{Activity, Iam};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::config;
use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Exit, Result};
use crate::parent_death::end_with_parent;

/// How long a command waits for the first service cluster to become ready.
pub const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Lets the pool driver find the clusters that back KMS's custom key stores. The control plane does
/// not depend on the KMS crate, so the lookup is passed in.
const KEY_STORES: KeyStores = KeyStores {
    tables: casemate_kms::STORE_TABLES,
    clusters: |database, account, region| {
        Box::pin(casemate_kms::store_clusters(database, account, region))
    },
};

/// An installation's configuration, database and HSMs, as one process has opened them.
pub struct Backend {
    /// The contents of `cloud.toml`.
    pub config: Config,
    /// The database with the installation's records.
    pub database: Database,
    /// Starts and stops the HSMs.
    pub driver: Arc<dyn Driver>,
    /// The customers' networks, if the driver builds them.
    pub fabric: Option<Arc<Fabric>>,
    /// The control plane.
    pub installation: Installation,
    /// Accounts, principals and policies.
    pub iam: Arc<Iam>,
    /// The runtime of the database's connections. It is the last field, so that it is dropped last.
    pub runtime: Runtime,
}

impl Backend {
    /// Opens and migrates the database, without contacting any HSM. Fails if the installation has
    /// been handed over.
    pub fn open(config_file: &Path) -> Result<Self> {
        let backend = Self::open_even_if_handed_over(config_file)?;
        backend.check_not_handed_over()?;
        Ok(backend)
    }

    /// Fails if `installation hand-over` has retired this installation in favor of a restored one,
    /// which later changes would never reach.
    ///
    /// A hand-over record that is permanently unreadable is ignored, so that it does not block the
    /// commands that repair the database.
    pub fn check_not_handed_over(&self) -> Result<()> {
        let refusal = "this installation has been handed over: use the new one, or run \
                       `casemate-cloud installation hand-over --cancel`";
        match self.installation.hand_overs.current() {
            Ok(Some(_)) => Err(Exit::Configuration.because(refusal)),
            Err(HostingError::Database(error)) if error.is_transient() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Like [`Self::open`], but also opens an installation that has been handed over.
    pub fn open_even_if_handed_over(config_file: &Path) -> Result<Self> {
        let config = Self::load_config(config_file)?;
        let runtime = Runtime::new()?;
        let url = config.prepare_database_url().exit(Exit::Configuration)?;
        let database = runtime.block_on(Database::open(&url))?;
        Self::with_database(config, runtime, database)
    }

    /// Loads the configuration. Fails with advice for the operator if the credentials file is
    /// missing or empty.
    pub fn load_config(config_file: &Path) -> Result<Config> {
        let config = Config::load(config_file)?;
        let file = config.hsms.credentials_file();
        if !CredentialsFile::exists(&config.hsms) || file.metadata().is_ok_and(|it| it.len() == 0) {
            let has_run = config.hsms.directory.join("backups").exists();
            return Err(Exit::Configuration.because(match has_run {
                true => format!(
                    "{} is missing or empty: put it back, or stop the front ends and run `casemate-cloud restore merge`",
                    file.display()
                ),
                false if config.backup.is_some() => "there is no installation on this machine: \
                    `casemate-cloud status` says whether to restore one from the backup store, \
                    or to create one with `casemate-cloud installation init \
                    --recovery-key /dev/shm/recovery.key`"
                    .into(),
                false => "there is no installation yet: run `casemate-cloud installation init \
                    --recovery-key /dev/shm/recovery.key`, or bring a lost one back with `casemate-cloud restore all`"
                    .into(),
            }));
        }

        Ok(config)
    }

    /// Builds the backend on a database that `runtime` has already opened, and migrates that
    /// database. It does not check for a hand-over.
    pub fn with_database(config: Config, runtime: Runtime, database: Database) -> Result<Self> {
        let handle = runtime.handle();
        if let Some(file) = config.database_file.clone() {
            database.follow_login(move || config::read_database_url(&file).ok());
        }

        database.on_refusal(|refusal| {
            let details = json!({ "table": refusal.table, "id": refusal.id });
            Activity::service("casemate", "RefuseRecord").details(details).failed(refusal).record();
        });

        runtime.block_on(database.migrate(&model::SCHEMA))?;
        // The history's table is created at every start, because the database may have been
        // restored from an older dump that lacks it.
        runtime.block_on(database.migrate_history())?;

        let process = || {
            let driver = ProcessDriver::new(&config.hsms).exit(Exit::Configuration);
            driver
                .map(|it| if config.is_foreground { it.in_foreground(end_with_parent) } else { it })
        };
        let (driver, fabric): (Arc<dyn Driver>, _) = match config.driver {
            DriverKind::Process => (Arc::new(process()?), None),
            DriverKind::Kubernetes => {
                (config.kubernetes()?.into_driver(database.clone(), handle.clone())?, None)
            }
            DriverKind::Pool => {
                let hosts = Hosts::new(config.pool()?, &config.hsms).exit(Exit::Configuration)?;
                (
                    Arc::new(PoolDriver::new(hosts, KEY_STORES, database.clone(), handle.clone())),
                    None,
                )
            }
            DriverKind::Netns => {
                let fabric = Arc::new(Fabric::new(&config.hsms, database.clone(), handle.clone())?);
                (Arc::new(NetnsDriver::new(process()?, Arc::clone(&fabric))), Some(fabric))
            }
        };

        let installation = Installation::open(
            config.hsms.clone(),
            database.clone(),
            Arc::clone(&driver),
            handle.clone(),
        );
        let installation = installation.map_err(|error| match error {
            HostingError::Database(error) => error.into(),
            // The fault is in the `[hsms]` table or in the credentials file.
            other => Exit::Configuration.because(other),
        })?;

        let secrets = Secrets::new(installation.secrets_key.clone());
        let iam = runtime.block_on(Iam::open(database.clone(), secrets))?;
        Ok(Self { config, database, driver, fabric, installation, iam, runtime })
    }

    /// Returns the helper that encrypts and decrypts the secrets stored in the database.
    pub fn secrets(&self) -> Secrets {
        Secrets::new(self.installation.secrets_key.clone())
    }

    /// Starts the reconciler, which creates and repairs the HSM clusters.
    ///
    /// The caller must have bound the listen address. The lease holder's name contains that
    /// address, so binding it ensures that no other process uses the same name.
    pub fn start_reconciler(&self) -> Result<Reconciler> {
        Ok(self.installation.start_reconciler(self.lease_holder()?)?)
    }

    /// The name under which this process holds leases in the database. The name is stable across
    /// restarts, so that a restarted front end resumes its leases at once.
    pub fn lease_holder(&self) -> Result<String> {
        self.config.front_end_name()
    }

    /// Lists the backup streams for which the store has writes that the running installation has
    /// lost, and that `restore merge` has not brought back yet.
    pub fn diverged_streams(&self) -> Result<Vec<String>> {
        let lost = self.runtime.block_on(self.database.lost_writes())?;
        let chains = self.installation.chains.open()?.into_iter().map(|it| it.stream);
        Ok(lost.map(|_| casemate_backup::METADATA.into()).into_iter().chain(chains).collect())
    }
}
