//! `check-keys`.

use std::path::Path;
use std::sync::Arc;

use casemate_database::Secrets;
use casemate_kms::{ExternalKeys, Inventory};

use crate::backend::Backend;
use crate::error::Result;
use crate::kms_clusters::KmsClusters;

/// Compares the database with the service clusters and custom key stores that `is_wanted` accepts.
pub(crate) fn inventories(
    backend: &Backend,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<Inventory>> {
    let secrets = Secrets::new(backend.installation.clone());
    let clusters = Arc::new(KmsClusters::new(backend));
    let take = Inventory::take(&backend.database, secrets, clusters.clone(), is_wanted);
    let inventories = backend.runtime.block_on(take);
    clusters.close();
    Ok(inventories?)
}

/// One line per key material: `unknown`, `missing` or `unreachable`, the cluster or store, the
/// `CKA_ID` and the ARN.
pub(crate) fn differences(inventory: &Inventory) -> Vec<String> {
    let Inventory { location, unknown, missing, unchecked, failure, .. } = inventory;
    let unreachable = if failure.is_some() { &unchecked[..] } else { &[] };
    let kinds = [("unknown", &unknown[..]), ("missing", missing), ("unreachable", unreachable)];
    let lines = kinds.into_iter().flat_map(|(kind, entries)| {
        entries.iter().map(move |entry| format!("{kind} {location} {} {}", entry.id, entry.arn))
    });
    lines.collect()
}

pub(crate) fn external_keys(backend: &Backend) -> Result<Vec<ExternalKeys>> {
    Ok(backend.runtime.block_on(ExternalKeys::list(&backend.database))?)
}

/// One line for each external key store that has keys.
pub(crate) fn outer_key_notes(backend: &Backend) -> Result<Vec<String>> {
    let note = |ExternalKeys { store, account, endpoint, keys }| {
        format!(
            "Not covered: the outer keys of the external key store {store} ({keys}). Account \
             {account} keeps them behind {endpoint}, and must back them up."
        )
    };
    Ok(external_keys(backend)?.into_iter().filter(|it| it.keys > 0).map(note).collect())
}

/// Names the external key stores whose keys cannot work with this configuration.
pub(crate) fn warn_of_unlisted_endpoints(backend: &Backend) -> Result<()> {
    for ExternalKeys { store, account, endpoint, .. } in external_keys(backend)? {
        if !backend.config.xks_endpoints.iter().any(|it| it.permits(&endpoint, &account)) {
            println!(
                "Warning: {store} cannot be used, because `xks_endpoints` does not permit \
                 {endpoint} for account {account}."
            );
        }
    }
    Ok(())
}

pub(super) fn run(config: &Path) -> Result<()> {
    let backend = Backend::open(config)?;
    if backend.installation.service_clusters()?.is_empty() {
        return Err("the database knows no service cluster".into());
    }
    let (mut differ, mut failures) = (false, Vec::new());
    for inventory in inventories(&backend, |_| true)? {
        let (lines, Inventory { location, unchecked, .. }) = (differences(&inventory), &inventory);
        differ |= !lines.is_empty();
        lines.iter().for_each(|line| println!("{line}"));
        match &inventory.failure {
            Some(cause) => failures.push(format!("cannot examine {location}: {cause}")),
            None if unchecked.is_empty() => {}
            None => println!(
                "Skipped {location}, which is disconnected and has {} keys.",
                unchecked.len()
            ),
        }
    }
    outer_key_notes(&backend)?.iter().for_each(|note| println!("{note}"));
    warn_of_unlisted_endpoints(&backend)?;
    if !failures.is_empty() {
        return Err(failures.join("; ").into());
    }
    if differ {
        return Err("the database and the clusters differ; no key was changed".into());
    }
    println!("The database and the clusters hold the same keys.");
    Ok(())
}
