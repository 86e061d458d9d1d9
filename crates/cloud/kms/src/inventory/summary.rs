//! The result of the last key check, which is stored in the database so that every front end can
//! report it.

use casemate_aws_wire::{Result, UnixMillis};
use casemate_database::Database;
use serde::{Deserialize, Serialize};

use super::{Inventory, InventoryEntry, Remark};

const NOTE: &str = "kms/key-check";
/// The base pause between two checks. The next two constants lengthen the pause with the amount of
/// work, which keeps the check at a fixed share of a core.
const PAUSE_MILLIS: i64 = 15_000;
const PAUSE_MILLIS_PER_MATERIAL: i64 = 8;
const PAUSE_MILLIS_PER_LOCATION: i64 = 500;
const GRACE_MILLIS: i64 = 120_000;
const LOCATIONS_MAX: usize = 300;

/// The result of the last comparison of all key records with the clusters. All times are from the
/// database's clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyCheck {
    /// When the last complete check began.
    pub began: UnixMillis,
    /// When that check ended. `None` if no check has completed.
    pub completed: Option<UnixMillis>,
    /// The milliseconds from the end of that check until the next one is due.
    pub pause: i64,
    /// The number of materials that the check found in the clusters.
    pub materials: usize,
    /// The number of differences that were acknowledged, or are due to an intended deletion.
    pub acknowledged: usize,
    /// The clusters and stores that need attention, service clusters first.
    pub locations: Vec<LocationCheck>,
    /// Why a later attempt failed.
    pub failure: Option<String>,
}

/// What needs attention in one service cluster or custom key store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationCheck {
    /// The cluster's name or the store's id.
    pub location: String,
    /// True for a service cluster, and false for a custom key store.
    pub is_service: bool,
    /// Materials that a record names and the cluster lacks.
    pub missing: usize,
    /// How many of the missing materials a merge has searched for in vain.
    pub not_found: usize,
    /// Materials without a record.
    pub unknown: usize,
    /// How many of the unknown materials a merge has found no record for.
    pub unknown_searched: usize,
    /// The ARN of one key with missing or unknown material.
    pub example: Option<String>,
    /// Why the keys could not be checked.
    pub failure: Option<String>,
    /// Whether the previous check also failed for this location.
    pub failed_before: bool,
}

/// The differences that still need attention.
fn open(entries: &[InventoryEntry]) -> impl Iterator<Item = &InventoryEntry> {
    entries.iter().filter(|it| it.remark < Some(Remark::Acknowledged))
}

impl KeyCheck {
    /// Reads the stored result. Returns the default value if no check has run.
    pub async fn read(database: &Database) -> Result<Self> {
        let note = database.note(NOTE).await?;
        Ok(note.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    /// Stores the result of a check of all locations, unless the stored result is from a check that
    /// began later.
    pub async fn publish(
        database: &Database,
        began: UnixMillis,
        found: &[Inventory],
    ) -> Result<()> {
        let last = Self::read(database).await?;
        let now = database.now().await?;
        if began < last.began && last.began <= now {
            return Ok(());
        }
        last.followed_by(found, began, now).write(database).await
    }

    pub(crate) async fn write(&self, database: &Database) -> Result<()> {
        Ok(database.set_note(NOTE, Some(&serde_json::json!(self).to_string())).await?)
    }

    /// Builds the result that replaces this one. If a service cluster could not be examined, the
    /// previous result is kept and only gets a `failure`.
    fn followed_by(self, found: &[Inventory], began: UnixMillis, now: UnixMillis) -> Self {
        let services = found.iter().filter(|it| it.is_service);
        let mut failures = services.filter_map(|it| Some((&it.location, it.failure.as_ref()?)));
        if let Some((location, cause)) = failures.next() {
            return Self { failure: Some(format!("cannot examine {location}: {cause}")), ..self };
        }

        let failed = |name: &str| {
            self.locations.iter().any(|it| it.location == name && it.failure.is_some())
        };
        let locations = found.iter().map(|inventory| LocationCheck {
            location: inventory.location.clone(),
            is_service: inventory.is_service,
            missing: open(&inventory.missing).count(),
            not_found: open(&inventory.missing).filter(|entry| entry.remark.is_some()).count(),
            unknown: open(&inventory.unknown).count(),
            unknown_searched: open(&inventory.unknown)
                .filter(|entry| entry.remark.is_some())
                .count(),
            example: open(&inventory.missing)
                .chain(open(&inventory.unknown))
                .next()
                .map(|entry| format!("{:.200}", entry.arn)),
            failure: inventory.failure.clone().filter(|_| !inventory.unchecked.is_empty()),
            failed_before: failed(&inventory.location),
        });
        let locations = locations.filter(|it| it.missing + it.unknown > 0 || it.failure.is_some());

        let differences = found.iter().flat_map(|it| it.missing.iter().chain(&it.unknown));
        let work = found.iter().map(|it| {
            let count = i64::try_from(it.held.max(it.named)).unwrap_or(0);
            PAUSE_MILLIS_PER_LOCATION + count * PAUSE_MILLIS_PER_MATERIAL
        });

        Self {
            began,
            completed: Some(now),
            pause: PAUSE_MILLIS + work.sum::<i64>(),
            materials: found.iter().map(|it| it.held).sum(),
            acknowledged: differences.filter(|it| it.remark >= Some(Remark::Acknowledged)).count(),
            locations: locations.take(LOCATIONS_MAX).collect(),
            failure: None,
        }
    }

    /// Whether the result is at least `age` milliseconds old. A result dated that far in the future
    /// counts as old too, because it cannot be trusted either.
    fn is_older_than(&self, age: i64, now: UnixMillis) -> bool {
        self.completed.is_none_or(|completed| now.millis_since(completed).abs() >= age)
    }

    pub(crate) fn is_due(&self, now: UnixMillis) -> bool {
        self.failure.is_some() || self.is_older_than(self.pause, now)
    }

    /// Whether another check should have ended by now.
    #[must_use]
    pub fn is_overdue(&self, now: UnixMillis) -> bool {
        self.is_older_than(2 * self.pause + GRACE_MILLIS, now)
    }

    /// Whether a recent check found no unacknowledged material missing from the service clusters.
    /// If so, no older backup is needed.
    #[must_use]
    pub fn has_passed(&self, now: UnixMillis) -> bool {
        !self.is_overdue(now) && self.locations.iter().all(|it| !it.is_service || it.missing == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(remarks: &[Option<Remark>]) -> Inventory {
        let entry = |&remark| InventoryEntry { remark, arn: String::new(), id: String::new() };
        let missing = remarks.iter().map(entry).collect();
        Inventory { is_service: true, missing, ..Inventory::default() }
    }

    #[test]
    fn missing_material_fails_the_check_until_it_is_acknowledged() {
        let passes = |remark| {
            KeyCheck::default()
                .followed_by(&[service(&[remark])], UnixMillis::EPOCH, UnixMillis::EPOCH)
                .has_passed(UnixMillis::EPOCH)
        };
        assert!(!passes(None) && !passes(Some(Remark::NotFound)));
        assert!(passes(Some(Remark::Acknowledged)) && passes(Some(Remark::Deleted)));
        assert!(!KeyCheck::default().has_passed(UnixMillis::EPOCH));
    }

    #[test]
    fn an_unreachable_service_cluster_leaves_the_last_result_to_become_overdue() {
        let last = KeyCheck::default().followed_by(
            &[service(&[None])],
            UnixMillis::EPOCH,
            UnixMillis::EPOCH,
        );
        let down = Inventory { failure: Some("down".into()), ..service(&[]) };
        let next = last.followed_by(&[down], UnixMillis(5), UnixMillis(5));
        assert_eq!((next.completed, next.locations[0].missing), (Some(UnixMillis::EPOCH), 1));
        assert!(
            next.is_due(UnixMillis(5))
                && !next.is_overdue(UnixMillis(5))
                && next.is_overdue(UnixMillis(200_000))
        );
    }
}
