//! Creates and opens an installation: its credentials and its service clusters.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod abandoned;
pub(crate) mod census;
mod damaged_backups;
pub(crate) mod deletions;
mod feature_level;
pub(crate) mod hand_over;
pub(crate) mod health;
pub(crate) mod hosted;
mod hosts;
mod kms_identity;
pub(crate) mod merge;
pub(crate) mod mirrors;
pub(crate) mod obstacles;
pub(crate) mod reachability;
mod references;
mod relocation;
pub(crate) mod rotation;
pub(crate) mod secrets_key;
pub(crate) mod service_access;
mod tenant_access;
mod trail_key;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use casemate_database::{Database, LastKnown, Migration, Schema};
use tokio::runtime::Handle;

use crate::config::HostingConfig;
use crate::deployment::monitor::{Lease, Monitor};
use crate::driver::Driver;
use crate::files;
use crate::reconciler::copies;
use crate::site::Site;
use crate::site::credentials::{Credentials, KeyForm, LiveCredentials};
use crate::site::error::{HostingError, Result, invalid};

const SCHEMA: Schema = Schema {
    component: "maintenance",
    migrations: &[Migration::Tables(&["deployments", "service_clusters"])],
};

/// The control plane's tables.
pub const SCHEMAS: &[&Schema] = &[
    &crate::model::SCHEMA,
    &SCHEMA,
    &secrets_key::SCHEMA,
    &copies::SCHEMA,
    &abandoned::SCHEMA,
    &hand_over::SCHEMA,
];

/// The provider's side of all clusters. Its methods block.
pub struct Installation {
    pub(crate) site: Site,
    pub(crate) mirrors: mirrors::Mirrors,
    session: Mutex<Option<Arc<service_access::Session>>>,
    service_names: LastKnown<Vec<String>>,
    routes: LastKnown<Option<service_access::Route>>,
    interface_hosts: tenant_access::InterfaceHosts,
    /// The reconciler's lease.
    pub(crate) lease: Arc<Lease>,
    jobs: Mutex<BTreeMap<String, health::JobState>>,
    /// By cluster, as of its last pass.
    obstacles: Mutex<BTreeMap<String, obstacles::Obstacles>>,
    /// By service cluster.
    surveys: Mutex<BTreeMap<String, Monitor>>,
    clock: Mutex<deletions::ClockWatch>,
    shipping_lag: OnceLock<deletions::ShippingLag>,
    pub(crate) store: OnceLock<copies::StoreOpener>,
}

impl Installation {
    /// Whether [`Self::init`] has completed.
    #[must_use]
    pub fn exists(config: &HostingConfig) -> bool {
        config.credentials_file().exists()
    }

    /// Whether it was created by a release that has the quotas on objects and bytes.
    #[must_use]
    pub fn has_usage_quotas(&self) -> bool {
        self.site.credentials.usage_quotas
    }

    /// Writes the public roots, and returns the backup's keys and the step that writes the credentials.
    /// Store the recovery key before that step. The first reconciler then creates the service cluster.
    pub fn init(
        config: &HostingConfig,
        recovery_public_key: &[u8],
        form: KeyForm,
        fips_mode: bool,
    ) -> Result<(hosted::BackupKeys, impl FnOnce() -> Result<()>)> {
        config.check().map_err(invalid)?;
        if Self::exists(config) {
            return Err(HostingError::AlreadyInitialized);
        }
        if !files::list(&config.directory.join("instances"))?.is_empty() {
            return Err(invalid(format!(
                "{} already holds HSMs: restore their credentials to {}",
                config.directory.display(),
                config.credentials_file().display()
            )));
        }
        let mut credentials = Credentials::generate(recovery_public_key)?;
        credentials.recovery_key_form = form;
        credentials.fips_mode = fips_mode;
        credentials.publish_roots(&config.directory)?;
        let keys = hosted::BackupKeys::of(&credentials)?;
        Ok((keys, move || credentials.write(&config.credentials_file())))
    }

    /// Adds a new installation CA to the credentials. Restarted front ends roll it out.
    pub fn rotate_authority(config: &HostingConfig) -> Result<()> {
        let mut credentials = Credentials::read(&config.credentials_file())?;
        credentials.add_authority()?;
        credentials.write(&config.credentials_file())
    }

    /// Reads the credentials and migrates the control plane's tables. It contacts no HSM.
    pub fn open(
        config: HostingConfig,
        database: Database,
        driver: Arc<dyn Driver>,
        runtime: Handle,
    ) -> Result<Arc<Self>> {
        config.check().map_err(invalid)?;
        let credentials = LiveCredentials::read(&config.credentials_file())?;
        database.use_record_keys(credentials.record_keys());
        let site = Site { config, credentials, database, driver, runtime };
        site.run(site.database.migrate_all(SCHEMAS))?;
        Ok(Arc::new(Self {
            service_names: LastKnown::new(&site.database),
            routes: LastKnown::new(&site.database),
            mirrors: mirrors::Mirrors::new(&site.database),
            site,
            session: Mutex::default(),
            interface_hosts: Arc::default(),
            lease: Arc::default(),
            jobs: Mutex::default(),
            obstacles: Mutex::default(),
            surveys: Mutex::default(),
            clock: Mutex::default(),
            shipping_lag: OnceLock::new(),
            store: OnceLock::new(),
        }))
    }

    /// Whether it was created by a release whose events have CloudTrail's error codes.
    #[must_use]
    pub fn began_with_cloudtrail_error_codes(&self) -> bool {
        self.site.credentials.cloudtrail_error_codes
    }
}
