//! Notices a database that is empty although its installation has a history.

use crate::Backend;
use crate::error::Result;
use crate::recovery_key;
use casemate_backup::{Archive, METADATA, Store};
use casemate_control_plane::Remedy;

/// The restore that such a database needs. HSMs or their local backups prove that the installation
/// is not new, also if the store is down or only an empty mount point. Without those it then starts,
/// and the shipper later reports any history in the store as lost writes.
pub fn needed_restore(backend: &Backend) -> Result<Option<Remedy>> {
    let Backend { config, driver, installation, runtime, .. } = backend;
    let Some(store) = &config.backup else { return Ok(None) };
    if !installation.clusters.service_clusters()?.is_empty()
        || !installation.clusters.deployed()?.is_empty()
    {
        return Ok(None);
    }

    let signer = recovery_key::identity(&config.hsms)?.signer();
    let archive =
        Store::open(store).and_then(|it| Archive::new(it, runtime.handle().clone(), signer, &[]));
    let has_history = |it: Archive| {
        casemate_backup::Result::Ok(!it.tips(METADATA, 1)?.is_empty() && !it.clusters()?.is_empty())
    };
    let daemons = driver.list();
    let has_run = daemons.as_ref().is_ok_and(|it| !it.is_empty())
        || config.hsms.directory.join("backups").exists();
    if !has_run && !archive.and_then(has_history).unwrap_or(false) {
        return Ok(None);
    }

    let restore = match daemons.is_ok_and(|it| it.is_empty()) {
        true => Remedy::run(&["restore", "all"]),
        false => Remedy::run(&["restore", "database"]),
    };
    Ok(Some(restore.with_recovery_key()))
}
