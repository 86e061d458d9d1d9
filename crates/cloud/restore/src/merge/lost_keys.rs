//! Brings back KMS keys whose material is in a cluster, but whose record has vanished without a
//! rollback.
//!
//! Such a row was deleted directly in the database, and not through a front end. No lost history
//! has the record, so it is searched in the backups from which the database descends.

use std::collections::{BTreeMap, BTreeSet};

use casemate_backup::Archive;
use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_kms::{Inventory, LostRecord};
use casemate_restore_rules::Fact;

use casemate_installation::report::Report;
use casemate_rotation::catch_up::with_retired_records;

const RETIRED: &str = "its record is from before a rotation of the credentials: if you trust the \
    records from then, add --catch-up";

/// Restores the records of the unknown material in `found`, and removes the material of each
/// restored key from that list.
///
/// Returns the ids of the material that stays unknown, although a backup may still have its record.
pub(super) fn restore(
    backend: &Backend,
    archive: &Archive,
    found: &mut [Inventory],
    is_behind: bool,
    report: &Report,
) -> Result<BTreeSet<String>> {
    let Backend { database, runtime, .. } = backend;
    let mut wanted = BTreeMap::<String, Vec<String>>::new();
    for material in found.iter().flat_map(|it| &it.unknown) {
        if let Some(id) = LostRecord::id_for(material) {
            wanted.entry(id).or_default().push(material.id.clone());
        }
    }
    if wanted.is_empty() {
        return Ok(BTreeSet::new());
    }

    report.progress.step("Searching the backup store for the records of unknown material");
    let stored = archive.last_versions(database, LostRecord::TABLE, wanted.keys().cloned())?;
    if let Some(obstacle) = &stored.obstacle {
        report.advise(format!(
            "Some backups were not searched for unknown material: {obstacle}. If you cannot repair \
             that, keep the material with `casemate-cloud check keys --acknowledge`."
        ));
    }

    let mut returned = BTreeSet::new();
    let mut unsettled = BTreeSet::new();
    for (id, (entry, may_be_outdated)) in stored.records {
        let Some(materials) = wanted.remove(&id) else { continue };
        let record = LostRecord { entry, may_be_outdated };

        let may_return = || record.may_return(database, &materials);
        // If the record's MAC fails, find out whether retired credentials would accept it.
        let is_refused = !is_behind && may_return().is_none();
        let restored = match is_refused.then(|| with_retired_records(backend, may_return)) {
            Some(Some(false)) => continue,
            Some(Some(true)) => Err(RETIRED.into()),
            _ => runtime
                .block_on(Box::pin(record.restore(database, &materials)))
                .map_err(|error| error.message),
        };

        let what = match &restored {
            Ok(materials) if materials.is_empty() => continue,
            Ok(_) if may_be_outdated => {
                "its record had vanished; it returns disabled, and may lack its last change"
            }
            Ok(_) => "its record had vanished",
            Err(cause) => cause,
        };
        report.add(Fact::Change {
            is_left: restored.is_err(),
            table: LostRecord::TABLE,
            id: &id,
            what,
        });
        match restored {
            Ok(restored) => returned.extend(restored),
            Err(_) => unsettled.extend(materials),
        }
    }
    if stored.obstacle.is_some() {
        unsettled.extend(wanted.into_values().flatten());
    }

    for inventory in found {
        inventory.unknown.retain(|it| !returned.contains(&it.id));
    }
    Ok(unsettled)
}
