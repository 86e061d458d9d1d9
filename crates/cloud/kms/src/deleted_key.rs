//! Restores a deleted key from the last version of its record in a backup.
//!
//! The steps are `AbsentKey::named`, `AbsentKey::with_record` and `DeletedKey::hold_material`. The
//! caller then copies the material into the service clusters, and calls `DeletedKey::restore`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Arn, Error, Region, Result, UnixMillis};
use casemate_database::{Database, Entry, Record as _, Transaction};
use casemate_iam::{Account, AccountState, Activity};
use serde_json::json;

use crate::errors::ensure;
use crate::model::key::{Key, Material};
use crate::model::path;
use crate::model::records::{Disposal, HsmObject, KeyCount, Location};
use crate::storage;

/// How long a restore may take. If it fails, the copied material is destroyed after this time.
const HOLD: Duration = Duration::from_hours(6);

/// The name of a key that was checked not to exist in the database.
pub struct AbsentKey<'a> {
    arn: &'a str,
    account: AccountId,
    region: Region,
    id: &'a str,
}

/// A deleted key, in the form in which it will be restored.
pub struct DeletedKey<'a> {
    name: AbsentKey<'a>,
    key: Key,
    /// The key's former aliases. They are not restored, because other keys may now have these
    /// names.
    pub aliases: BTreeSet<String>,
}

fn require(condition: bool, refusal: impl Into<String>) -> Result<()> {
    ensure(condition, || Error::validation(refusal.into()))
}

/// Turns the last record of a deleted key into the record to restore, which is disabled. Fails with
/// the reason if the key must not be restored.
fn record_to_restore(mut last: Key) -> Result<Key> {
    require(
        last.store.is_none(),
        "it was in a custom key store, whose owner controls its material",
    )?;
    let primary = last.regions.as_ref().map(|it| last.arn_in(&it.primary)).unwrap_or_default();
    require(
        !last.is_replica(),
        format!(
            "it was a replica: its owner can replicate {primary} again, after you have restored \
             that key if it is deleted too"
        ),
    )?;
    require(
        last.deletion.is_some(),
        "its last record in the backup store is not pending deletion, so that record may be outdated",
    )?;
    require(
        !last.materials.is_empty() && last.materials.iter().all(Material::is_usable),
        "its imported material was withdrawn, has expired, or was never imported",
    )?;

    last.pending_material.take_if(|it| !it.is_usable());
    last.regions.iter_mut().for_each(|it| it.replicas.clear());
    let (aliases, imports) = Default::default();
    Ok(Key { enabled: false, deletion: None, timer: None, aliases, imports, ..last })
}

impl<'a> AbsentKey<'a> {
    /// The table of key records.
    pub const TABLE: &'static str = Key::TABLE;

    /// Parses a key's ARN. Fails if the key exists, or if its account is closed.
    pub async fn named(database: &Database, arn: &'a str) -> Result<Self> {
        let parsed = Arn::parse(arn).and_then(|it| Some((it, it.resource.strip_prefix("key/")?)));
        let (Arn { account, region, .. }, id) = parsed.ok_or_else(|| {
            Error::validation("name the key by its ARN: arn:aws:kms:REGION:ACCOUNT:key/ID")
        })?;

        let name = Self { arn, account: AccountId::new(account), region: Region::new(region), id };
        name.begin(database).await?;
        Ok(name)
    }

    /// The id of the key's record.
    #[must_use]
    pub fn record_id(&self) -> String {
        path(&self.region, self.id)
    }

    /// Begins a transaction, and checks in it that the account is open and the key does not exist.
    async fn begin(&self, database: &Database) -> Result<Transaction> {
        let mut tx = database.begin().await?;
        let state = tx.get::<Account>(&self.account).await?.map(|it| it.state);
        require(state.is_some(), "there is no such account")?;
        require(
            matches!(state, Some(AccountState::Active | AccountState::Suspended)),
            "its account is closed",
        )?;

        // All regions are checked, because a key with this id in another region may use the same
        // material.
        let counts = tx.all::<KeyCount>().await?;
        let prefix = path(&self.account, "");
        let regions = counts.iter().filter_map(|it| it.owner.strip_prefix(&prefix));
        for region in [self.region.as_str()].into_iter().chain(regions) {
            let existing = tx.get::<Key>(&path(region, self.id)).await?;
            if let Some(key) = existing {
                let remedy =
                    if region == self.region { "" } else { ", and its owner can replicate it" };
                return Err(Error::validation(format!("{} exists{remedy}", key.arn())));
            }
        }

        Ok(tx)
    }

    /// Verifies `last`, the key's last record in the backup. Fails if the key must not be restored.
    pub fn with_record(self, database: &Database, last: Entry) -> Result<DeletedKey<'a>> {
        let last = database.decode_entry::<Key>(last).map_err(|error| {
            Error::validation(format!(
                "{error}; if the key was deleted before a rotation of the credentials, and you \
                 trust the records from then, add --catch-up"
            ))
        })?;

        let last = last.filter(|it| it.arn() == self.arn);
        let last = last.ok_or_else(|| Error::validation("the key with that id had another ARN"))?;
        Ok(DeletedKey { name: self, aliases: last.aliases.clone(), key: record_to_restore(last)? })
    }
}

impl DeletedKey<'_> {
    fn materials(&self) -> impl Iterator<Item = &Material> {
        self.key.materials.iter().chain(&self.key.pending_material)
    }

    /// The `CKA_ID`s of the key's materials, grouped by service cluster.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut objects = BTreeMap::<_, BTreeSet<_>>::new();
        for HsmObject { location, id, .. } in self.materials().flat_map(|it| &it.object) {
            let (Location::Service(cluster) | Location::Store(cluster)) = location;
            objects.entry(cluster.clone()).or_default().insert(id.clone());
        }
        objects
    }

    /// Sets the destruction of the key's material to six hours from now. Call this before copying
    /// the material into the clusters.
    ///
    /// This postpones a destruction that is still pending from the deletion. It also removes the
    /// copied material again if the restore fails.
    pub async fn hold_material(&self, database: &Database) -> Result<()> {
        let mut tx = self.name.begin(database).await?;
        let due = tx.now().await?.max(UnixMillis::now()) + HOLD;

        for object in self.materials().flat_map(|it| &it.object) {
            require(
                tx.get::<Disposal>(&object.id).await?.is_none_or(|it| !it.started),
                "its material is being destroyed: repeat the command in a minute",
            )?;
            storage::dispose(&mut tx, object.clone(), due).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Stores the key, and records an event for its owner. The clusters must already have the key's
    /// material.
    pub async fn restore(mut self, database: &Database) -> Result<()> {
        let mut tx = self.name.begin(database).await?;
        for material in self.materials() {
            storage::adopt(&mut tx, material).await?;
        }

        // The account's quota of keys does not apply to an operator's restore.
        storage::insert(&mut tx, &mut self.key, usize::MAX).await?;

        let AbsentKey { arn, account, region, .. } = &self.name;
        let event = Activity::operator("RestoreDeletedKey").account(account).region(region);
        let details = json!({ "keyId": arn, "formerAliases": self.aliases });
        Ok(event.resource(arn).details(details).commit(tx).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::key::{Deletion, KeyState, Regions};

    fn pending_deletion() -> Key {
        let object = HsmObject::new(Location::Service("service-1".into()), "kms-1".into(), 1);
        Key {
            materials: vec![Material { object: Some(object), ..Material::default() }],
            deletion: Some(Deletion { window_days: 7, at: Some(UnixMillis(1)) }),
            aliases: ["alias/a".into()].into(),
            timer: Some(UnixMillis(1)),
            ..Key::new(&AccountId::new("1"), &Region::new("here"), String::new())
        }
    }

    #[test]
    fn a_key_returns_disabled_and_without_what_its_deletion_removed() {
        let last = Key { pending_material: Some(Material::default()), ..pending_deletion() };
        let key = record_to_restore(last).unwrap();
        assert!(key.state() == KeyState::Disabled && key.next_event().is_none());
        assert!(key.aliases.is_empty() && key.timer.is_none() && key.pending_material.is_none());
    }

    #[test]
    fn each_key_that_must_not_return_is_refused_with_its_reason() {
        let refusal = |change: fn(&mut Key)| {
            let mut key = pending_deletion();
            change(&mut key);
            record_to_restore(key).err().unwrap().message
        };
        let replica = |it: &mut Key| {
            it.regions = Some(Regions { primary: Region::new("there"), replicas: BTreeSet::new() });
        };

        assert!(refusal(replica).contains("replicate arn:aws:kms:there:1:key/"));
        assert!(refusal(|it| it.store = Some("cks-1".into())).contains("custom key store"));
        assert!(refusal(|it| it.deletion = None).contains("not pending deletion"));
        assert!(refusal(|it| it.materials[0].object = None).contains("withdrawn"));
        assert!(refusal(|it| it.materials[0].valid_to = Some(UnixMillis(1))).contains("expired"));
        assert!(refusal(|it| it.materials.clear()).contains("never imported"));
    }
}
