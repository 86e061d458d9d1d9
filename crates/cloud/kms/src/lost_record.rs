//! Restores a key's record from a backup if the database has lost the record, but a cluster still
//! has the key's material.

use casemate_aws_wire::{Arn, Result, UnixMillis};
use casemate_database::{Database, Entry, Record as _, Transaction};
use casemate_iam::{Account, AccountState, Activity};
use serde_json::json;

use crate::inventory::InventoryEntry;
use crate::model::external::ExternalStore;
use crate::model::key::Key;
use crate::model::records::{Alias, Store};
use crate::model::{arn, path};
use crate::storage;

/// The last version of a key's record in a backup.
pub struct LostRecord {
    /// The record as the backup has it. Its MAC has not been verified yet.
    pub entry: Entry,
    /// Whether the backup may lack a later change of the key. If so, the key is restored disabled.
    pub may_be_outdated: bool,
}

/// Returns the record to restore. Returns `None` for a replica, and for a key that its owner had
/// scheduled for deletion, unless the deletion date is still in the future.
fn record_to_restore(last: Key, may_be_outdated: bool, now: UnixMillis) -> Option<Key> {
    let is_due = last.deletion.as_ref().is_some_and(|it| it.at.is_none_or(|at| at <= now));
    let enabled = last.enabled && !may_be_outdated;
    // The material of a replica belongs to its primary key.
    (!is_due && !last.is_replica()).then(|| Key { enabled, ..last })
}

fn material_ids(key: &mut Key) -> Vec<String> {
    key.all_materials().filter_map(|it| Some(it.object.as_ref()?.id.clone())).collect()
}

/// Removes the aliases and replicas that no longer belong to the key from its record.
async fn drop_absent_members(tx: &mut Transaction, key: &mut Key) -> Result<()> {
    let names = Vec::from_iter(key.aliases.iter().map(|it| arn(&key.region, &key.account, it)));
    let aliases = tx.get_many::<Alias>(&names).await?.into_iter();
    key.aliases = aliases.filter(|it| it.key_id == key.id).map(|it| it.name).collect();

    let related = storage::related(tx, key).await?;
    if let Some(regions) = &mut key.regions {
        regions.replicas.retain(|region| related.iter().any(|it| it.region == *region));
    }
    Ok(())
}

impl LostRecord {
    /// The table of keys.
    pub const TABLE: &'static str = Key::TABLE;

    /// The record id of the key whose ARN is the label of this material.
    #[must_use]
    pub fn id_for(material: &InventoryEntry) -> Option<String> {
        let arn = Arn::parse(&material.arn)?;
        Some(path(arn.region, arn.resource.strip_prefix("key/")?))
    }

    /// Verifies the record, and returns the key if it may be restored and uses one of the `unknown`
    /// materials.
    fn key_to_restore(
        &self,
        database: &Database,
        unknown: &[String],
        now: UnixMillis,
    ) -> casemate_database::Result<Option<Key>> {
        let last = database.decode_entry::<Key>(self.entry.clone())?;
        let mut key = last.and_then(|it| record_to_restore(it, self.may_be_outdated, now));
        Ok(key.take_if(|key| material_ids(key).iter().any(|it| unknown.contains(it))))
    }

    /// Whether the record allows a restore, and names one of the `unknown` materials.
    ///
    /// `unknown` holds the `CKA_ID`s of objects that no key refers to. Returns `None` if the record
    /// fails verification.
    #[must_use]
    pub fn may_return(&self, database: &Database, unknown: &[String]) -> Option<bool> {
        self.key_to_restore(database, unknown, UnixMillis::now()).ok().map(|key| key.is_some())
    }

    /// Stores the key, records an event for its owner, and returns the `CKA_ID`s of its materials.
    ///
    /// Stores nothing and returns an empty list if the key exists, its account is closed, its key
    /// store is gone, or [`Self::may_return`] is false.
    pub async fn restore(self, database: &Database, unknown: &[String]) -> Result<Vec<String>> {
        let mut tx = database.begin().await?;
        let now = tx.now().await?.max(UnixMillis::now());
        let Some(mut key) = self.key_to_restore(database, unknown, now)? else {
            return Ok(Vec::new());
        };

        let owner = tx.get::<Account>(&key.account).await?.map(|it| it.state);
        if !matches!(owner, Some(AccountState::Active | AccountState::Suspended))
            || tx.get::<Key>(&key.id()).await?.is_some()
        {
            return Ok(Vec::new());
        }

        // A key store cannot be deleted while it has a key. So this record has not vanished: a merge
        // has left it out as a conflict, which only the operator may decide.
        if let Some(store) = &key.store
            && tx.get::<Store>(store).await?.is_none()
            && tx.get::<ExternalStore>(store).await?.is_none()
        {
            return Ok(Vec::new());
        }

        drop_absent_members(&mut tx, &mut key).await?;
        // The key is saved without being counted, because the account's count of keys still
        // includes it.
        storage::save(&mut tx, &mut key).await?;

        let event =
            Activity::operator("RestoreDeletedKey").account(&key.account).region(&key.region);
        let details = json!({ "keyId": key.arn(), "enabled": key.enabled });
        event.resource(&key.arn()).details(details).commit(tx).await?;
        Ok(material_ids(&mut key))
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region};

    use super::*;
    use crate::model::key::Deletion;

    #[test]
    fn a_key_returns_as_it_was_unless_its_record_is_in_doubt_or_its_deletion_was_due() {
        let is_enabled = |deletion: Option<i64>, may_be_outdated| {
            let key = Key {
                enabled: true,
                deletion: deletion.map(|at| Deletion { window_days: 7, at: Some(UnixMillis(at)) }),
                ..Key::new(&AccountId::new("1"), &Region::new("here"), String::new())
            };
            record_to_restore(key, may_be_outdated, UnixMillis(10)).map(|it| it.enabled)
        };
        assert_eq!([is_enabled(None, false), is_enabled(None, true)], [Some(true), Some(false)]);
        assert!(is_enabled(Some(11), false).is_some() && is_enabled(Some(10), false).is_none());
    }
}
