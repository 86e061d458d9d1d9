//! Starts the shipper of a front end, and lets its reconciler read the store.

use std::sync::Arc;

use casemate_backup::{Error, Files, Host, HostedCluster, Identity, Settings, Shipper, Store};
use casemate_control_plane::Installation;
use casemate_iam::Activity;
use casemate_sdk::provider::Connection;

use super::installation_files::Locations;
use super::recovery_key;
use super::stored_copies::StoredCopies;
use crate::backend::Backend;
use crate::error::{Context as _, Exit, Result};

/// Does nothing without `[backup]`. Call it before the reconciler starts, with the listen address
/// bound and the API's certificate in place.
pub(crate) fn start(backend: &Backend) -> Result<Option<Shipper>> {
    let Some(config) = &backend.config.backup else { return Ok(None) };
    let (database, runtime) = (backend.database.clone(), backend.runtime.handle().clone());
    backend
        .installation
        .require_shipping(move || runtime.block_on(casemate_backup::metadata_lag(&database)));
    let (store, hsms) = (config.clone(), backend.config.hsms.clone());
    let (database, runtime) = (backend.database.clone(), backend.runtime.handle().clone());
    backend.installation.use_store(Box::new(move || {
        let opened = StoredCopies::open((&store, &hsms), &database, &runtime, &[]);
        Ok(Box::new(opened.map_err(|error| std::io::Error::other(error.to_string()))?))
    }));
    let host = InstallationHost {
        installation: Arc::clone(&backend.installation),
        locations: Locations::of(&backend.config),
    };
    Ok(Some(Shipper::start(Settings {
        store: Store::open(config).exit(Exit::Configuration)?,
        retention_days: config.retention_days,
        host: Box::new(host),
        database: backend.database.clone(),
        holder: backend.lease_holder()?,
        runtime: backend.runtime.handle().clone(),
    })?))
}

struct InstallationHost {
    installation: Arc<Installation>,
    locations: Locations,
}

impl Host for InstallationHost {
    fn identity(&self) -> casemate_backup::Result<Identity> {
        Ok(recovery_key::identity_of(
            &self.installation.backup_keys_in_use().map_err(Error::other)?,
        ))
    }

    fn files(&self) -> casemate_backup::Result<Files> {
        let files = self.locations.read().map_err(Error::other)?;
        self.installation.reload_credentials().map_err(Error::other)?;
        Ok(files)
    }

    /// A service cluster counts as one once it is set up, because the metadata then waits for it.
    fn clusters(&self) -> casemate_backup::Result<Vec<HostedCluster>> {
        let services = self.installation.service_clusters().map_err(Error::other)?;
        let hosted = self.installation.hosted_clusters().map_err(Error::other)?;
        let others = hosted.into_iter().map(|it| it.id).filter(|id| !services.contains(id));
        let others = others.map(|id| HostedCluster { id, is_service: false });
        let services = services.iter().map(|id| HostedCluster { id: id.clone(), is_service: true });
        Ok(services.chain(others).collect())
    }

    fn connect(&self, cluster: &str) -> casemate_backup::Result<Option<Connection>> {
        let found = self.installation.backup_connection(cluster).map_err(Error::other)?;
        Ok(found.map(|(connection, _)| connection))
    }

    fn lineage(&self, cluster: &str, incarnation: &str) -> casemate_backup::Result<String> {
        self.installation.lineage(cluster, incarnation).map_err(Error::other)
    }

    fn deletion_time(&self) -> Option<i64> {
        self.installation.deletion_time().ok().flatten()
    }

    fn chain_deleted(&self, folder: &str) {
        Activity::service("casemate", "DeleteBackupChain").resource(folder).record();
    }

    fn objects_lost(&self, folder: &str) {
        Activity::service("casemate", "ReplaceBackupChain").resource(folder).record();
    }
}
