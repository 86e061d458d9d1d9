//! Compares the database's keys with the clusters, for a command.

use std::sync::Arc;

use crate::Backend;
use crate::error::Result;
use crate::kms_clusters::KmsClusters;
use casemate_kms::{ExternalKeys, Inventory, InventoryEntry, KeyCheck, Remark};
use casemate_restore_rules::{Difference, Fact};

use crate::progress::Progress;

/// Compares the database with the service clusters and custom key stores that `is_wanted` accepts.
pub fn inventories(
    backend: &Backend,
    progress: &Progress,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<Inventory>> {
    let secrets = backend.secrets();
    let clusters = Arc::new(KmsClusters::new(backend));

    // The inventory asks this just before it examines a location.
    let is_next = |name: &str| {
        let is_next = is_wanted(name);
        if is_next {
            progress.step(&format!("Checking the keys of {name}"));
        }
        is_next
    };

    let take = Inventory::take(&backend.database, secrets, clusters.clone(), is_next);
    let inventories = backend.runtime.block_on(Box::pin(take));
    clusters.close();
    Ok(inventories?)
}

/// Compares all keys, lets `act` deal with the differences, and shows the result in `status`.
pub fn review(
    backend: &Backend,
    progress: &Progress,
    act: impl FnOnce(&mut [Inventory]) -> Result<()>,
) -> Result<Vec<Inventory>> {
    let Backend { database, runtime, .. } = backend;
    let mut found = inventories(backend, progress, |_| true)?;
    act(&mut found)?;
    // A front end's check that began before `act` had ended is outdated.
    let now = runtime.block_on(database.now())?;
    runtime.block_on(KeyCheck::publish(database, now, &found))?;
    Ok(found)
}

/// Ends the findings about the present differences.
pub fn acknowledge(backend: &Backend, progress: &Progress) -> Result<Vec<Inventory>> {
    let Backend { database, runtime, .. } = backend;
    let remark = Some(Remark::Acknowledged);
    review(backend, progress, |found| {
        found
            .iter_mut()
            .try_for_each(|it| Ok(runtime.block_on(it.remark(database, |_| remark, |_| remark))?))
    })
}

/// Has a front end destroy the material with these `ids`, each of which no key may name.
pub fn release(backend: &Backend, progress: &Progress, ids: &[String]) -> Result<()> {
    review(backend, progress, |found| {
        let is_unknown =
            |id: &String| found.iter().flat_map(|it| &it.unknown).any(|it| it.id == *id);
        if let Some(id) = ids.iter().find(|id| !is_unknown(id)) {
            return Err(format!("{id} is not listed as unknown, so nothing was released").into());
        }

        for inventory in found {
            backend.runtime.block_on(inventory.release(&backend.database, ids))?;
        }
        Ok(())
    })?;
    Ok(())
}

/// The keys for which an earlier release uses another key's material, each with the other's id.
pub fn collisions(
    backend: &Backend,
    inventory: &Inventory,
) -> Result<Vec<(InventoryEntry, String)>> {
    let secrets = backend.secrets();
    let clusters = Arc::new(KmsClusters::new(backend));
    let search = inventory.collisions(&backend.database, secrets, clusters.clone());
    let collisions = backend.runtime.block_on(search);
    clusters.close();
    Ok(collisions?)
}

/// One for each key material.
pub fn differences(inventory: &Inventory) -> impl Iterator<Item = Fact<'_>> {
    let Inventory { location, unknown, missing, unchecked, failure, .. } = inventory;
    let missing = missing.iter().map(|it| match it.remark {
        Some(Remark::Acknowledged | Remark::Deleted) => (Difference::GivenUp, it),
        Some(Remark::NotFound) | None => (Difference::Missing, it),
    });
    let unreachable = unchecked.iter().filter(|_| failure.is_some());
    (unknown.iter().map(|it| (Difference::Unknown, it)))
        .chain(missing)
        .chain(unreachable.map(|it| (Difference::Unreachable, it)))
        .map(|(difference, it)| Fact::Material { difference, location, id: &it.id, arn: &it.arn })
}

/// Lists the KMS keys of each external key store.
pub fn external_keys(backend: &Backend) -> Result<Vec<ExternalKeys>> {
    Ok(backend.runtime.block_on(ExternalKeys::list(&backend.database))?)
}

/// One line for each external key store that has keys.
pub fn outer_key_notes(backend: &Backend) -> Result<Vec<String>> {
    let note = |ExternalKeys { store, account, endpoint, keys }| {
        format!(
            "Not covered: the outer keys of the external key store {store} ({keys}). Account \
             {account} keeps them behind {endpoint}, and must back them up."
        )
    };
    Ok(external_keys(backend)?.into_iter().filter(|it| it.keys > 0).map(note).collect())
}

/// Those lines, and one for each external key store that cannot work with this configuration.
pub fn external_store_notes(backend: &Backend) -> Result<Vec<String>> {
    let mut notes = outer_key_notes(backend)?;
    for ExternalKeys { store, account, endpoint, .. } in external_keys(backend)? {
        if !backend.config.xks_endpoints.iter().any(|it| it.permits(&endpoint, &account)) {
            notes.push(format!(
                "Warning: {store} cannot be used, because `xks_endpoints` does not permit \
                 {endpoint} for account {account}."
            ));
        }
    }
    Ok(notes)
}
