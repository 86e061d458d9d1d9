//! Remarks record what is already known about missing or unknown material, so that the key check
//! can tell a new difference from one that was dealt with.

use casemate_aws_wire::{Result, UnixMillis};
use casemate_database::{Database, Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use super::{Inventory, InventoryEntry};
use crate::model::records::{Disposal, Location};

pub(crate) const SCHEMA: Schema =
    Schema { component: "kms-remarks", migrations: &[Migration::Tables(&[Remarked::TABLE])] };
const WRITES_PER_TRANSACTION: usize = 200;

/// What is known about missing or unknown material. A remark is only ever replaced by a later
/// variant, and is deleted when the difference disappears.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remark {
    /// A merge has searched the backups, and found neither the missing material nor a record for
    /// the unknown material.
    NotFound,
    /// The operator has acknowledged the difference.
    Acknowledged,
    /// The material was deleted on purpose, by a write that a restore has since lost. No merge
    /// brings the material back.
    Deleted,
}

/// The stored remark on one material in one location.
#[derive(Serialize, Deserialize)]
pub(crate) struct Remarked {
    pub(super) location: String,
    pub(super) material: String,
    pub(super) remark: Remark,
}

impl Record for Remarked {
    const TABLE: &'static str = "kms_remarks";

    fn id(&self) -> String {
        format!("{}/{}", self.location, self.material)
    }

    fn scope(&self) -> String {
        self.location.clone()
    }
}

async fn put_all<R: Record>(database: &Database, records: &[R]) -> Result<()> {
    for records in records.chunks(WRITES_PER_TRANSACTION) {
        let mut tx = database.begin_named(R::TABLE).await?;
        for record in records {
            tx.put(record).await?;
        }
        tx.commit().await?;
    }
    Ok(())
}

impl Inventory {
    /// Calls `on_missing` for each missing material and `on_unknown` for each unknown one, and
    /// stores the remarks that they return.
    pub async fn remark(
        &mut self,
        database: &Database,
        on_missing: impl Fn(&InventoryEntry) -> Option<Remark>,
        on_unknown: impl Fn(&InventoryEntry) -> Option<Remark>,
    ) -> Result<()> {
        let missing = self.missing.iter_mut().map(|it| (on_missing(it), it));
        let unknown = self.unknown.iter_mut().map(|it| (on_unknown(it), it));

        let mut records = Vec::new();
        for (remark, entry) in missing.chain(unknown) {
            if let Some(remark) = remark.filter(|it| Some(*it) > entry.remark) {
                entry.remark = Some(remark);
                let location = self.location.clone();
                let material = entry.id.clone();
                records.push(Remarked { location, material, remark });
            }
        }
        put_all(database, &records).await
    }

    /// Schedules the destruction of the unknown material with these ids.
    pub async fn release(&mut self, database: &Database, ids: &[String]) -> Result<()> {
        let name = self.location.clone();
        let location =
            if self.is_service { Location::Service(name) } else { Location::Store(name) };
        let released = self.unknown.extract_if(.., |it| ids.contains(&it.id));
        let disposals = released.map(|it| Disposal::at(UnixMillis::now(), it.id, location.clone()));
        put_all(database, &Vec::from_iter(disposals)).await
    }
}
