//! Database writes that keep a key's dependent records consistent with it.

use casemate_aws_wire::{Code, Error, Result, UnixMillis};
use casemate_database::{Database, Reads, Record, Transaction};
use casemate_iam::Call;

use crate::errors::{ensure, key_not_found, limit_exceeded};
use crate::model::external::OuterKey;
use crate::model::grant::{Grant, Retirable};
use crate::model::key::{Key, Material, Origin};
use crate::model::records::{Alias, Disposal, HsmObject, KeyCount, LastUse};
use crate::model::search::SearchEntry;
use crate::model::{arn, path, writes};

/// Names the records that a change of `key` usually touches, so that a transaction can read them in
/// advance.
pub(crate) fn reads(key: &Key) -> Reads {
    writes::records_of(key).records::<Key>(related_ids(key))
}

/// Names the records that [`insert`] and [`adopt`] touch for a new key.
pub(crate) fn reads_to_insert(key: &Key) -> Reads {
    let objects = key.materials.iter().filter_map(|it| Some(it.object.as_ref()?.id.clone()));
    reads(key)
        .likely_absent()
        .records::<KeyCount>(KeyCount::owners(key))
        .records::<Disposal>(objects)
}

/// Reads the current version of a key that came from the cache.
///
/// Fails with a retryable error if the policy has changed. The caller was authorized under the
/// cached policy, so a caller whom the new policy removes could otherwise still overwrite it.
pub(crate) async fn reload(tx: &mut Transaction, key: &Key) -> Result<Key> {
    let stored: Key = tx.get(&key.id()).await?.ok_or_else(|| key_not_found(&key.arn()))?;
    if stored.policy != key.policy {
        tx.evict(key);
        return Err(Error::unavailable("The key policy has just changed. Try again."));
    }
    Ok(stored)
}

pub(crate) async fn save(tx: &mut Transaction, key: &mut Key) -> Result<()> {
    Ok(tx.apply(writes::save(key)?).await?)
}

/// Adds a search entry for every key, once, in a database that predates the search table.
pub(crate) async fn complete_search_entries(database: &Database) -> Result<()> {
    if database.get::<SearchEntry>(&SearchEntry::complete().id()).await?.is_some() {
        return Ok(());
    }

    for KeyCount { owner, .. } in database.all().await? {
        let mut after = String::new();
        loop {
            let mut tx = database.begin().await?;
            let keys = database.page::<Key>(&owner, &after, 500).await?;
            let Some(last) = keys.last() else { break };
            after = last.id();

            for key in &keys {
                tx.put(&SearchEntry::of(key)).await?;
            }
            tx.commit().await?;
        }
    }

    Ok(database.put(&SearchEntry::complete()).await?)
}

fn check_quota(keys: usize, quota: usize) -> Result<()> {
    ensure(keys <= quota, || {
        limit_exceeded(format!("An account has at most {quota} KMS keys in a region."))
    })
}

fn outer_key_in_use() -> Error {
    let message = "Another KMS key of the external key store has this XksKeyId.";
    Error::new(Code::XksKeyAlreadyInUseException, message)
}

/// Runs the checks of [`claim`], [`insert`] and the commit in advance, so that a key that would be
/// refused does not first get an HSM object.
pub(crate) async fn admit(
    call: &Call<'_>,
    database: &Database,
    key: &Key,
    outer: Option<&OuterKey>,
    quota: usize,
) -> Result<()> {
    if let Some(outer) = outer {
        for other in database.list::<OuterKey>(&outer.scope()).await? {
            ensure(database.get::<Key>(&other.key).await?.is_none(), outer_key_in_use)?;
        }
    }

    let found =
        database.read_or_presume(&call.storage_reads().record::<KeyCount>(key.scope())).await?;
    check_quota(
        found.get_many::<KeyCount>(&[key.scope()])?.pop().map_or(0, |it| it.keys) + 1,
        quota,
    )?;

    let bytes = serde_json::to_vec(key).map_or(0, |it| it.len());
    call.check_storage(&found, bytes)?;
    call.charge_records(bytes)
}

pub(crate) async fn insert(tx: &mut Transaction, key: &mut Key, quota: usize) -> Result<()> {
    check_quota(count(tx, key, 1).await?, quota)?;
    save(tx, key).await
}

/// Records the outer key of a new KMS key. Fails if another KMS key in the same external key store
/// uses that outer key.
pub(crate) async fn claim(tx: &mut Transaction, outer: &OuterKey) -> Result<()> {
    for other in tx.list::<OuterKey>(&outer.scope()).await? {
        // Release 0.4.0 deletes keys but leaves their `OuterKey` records, so this one may be stale.
        ensure(tx.get::<Key>(&other.key).await?.is_none(), outer_key_in_use)?;
        tx.delete::<OuterKey>(&other.key).await?;
    }
    Ok(tx.put(outer).await?)
}

/// Adds `change` to the key counts of the key's store and account. Returns the account's new count.
async fn count(tx: &mut Transaction, key: &Key, change: isize) -> Result<usize> {
    let mut keys = 0;
    for owner in KeyCount::owners(key) {
        let before = tx.get(&owner).await?;
        let count = KeyCount::changed(owner, before.as_ref(), change);
        tx.put(&count).await?;
        keys = count.keys;
    }
    Ok(keys)
}

fn related_ids(key: &Key) -> Vec<String> {
    let regions = key.regions.iter().flat_map(|it| it.replicas.iter().chain([&it.primary]));
    regions
        .filter(|region| **region != key.region)
        .map(|region| path(region, &key.id))
        .collect()
}

/// Reads the related keys: the same multi-Region key in its other regions.
pub(crate) async fn related(tx: &mut Transaction, key: &Key) -> Result<Vec<Key>> {
    Ok(tx.get_many(&related_ids(key)).await?)
}

/// Saves a key and copies its shared properties to the related keys.
pub(crate) async fn save_shared(tx: &mut Transaction, key: &mut Key) -> Result<()> {
    synchronize(tx, key).await?;
    save(tx, key).await
}

async fn synchronize(tx: &mut Transaction, key: &Key) -> Result<()> {
    for mut other in related(tx, key).await? {
        for withdrawn in &mut other.follow(key, key.regions.clone(), UnixMillis::now()) {
            discard(tx, withdrawn).await?;
        }
        save(tx, &mut other).await?;
    }
    Ok(())
}

/// Deletes a key with everything that belongs to it.
pub(crate) async fn remove(tx: &mut Transaction, mut key: Key) -> Result<()> {
    if let Some(regions) = &mut key.regions {
        regions.replicas.remove(&key.region);
        synchronize(tx, &key).await?;
    }

    // Generated material is shared by all regions, and belongs to the primary key, which outlives
    // its replicas. Imported material belongs to the key in each region.
    if !key.is_replica() || key.origin == Origin::External {
        for material in key.all_materials() {
            discard(tx, material).await?;
        }
    }

    if key.origin == Origin::Xks {
        tx.delete::<OuterKey>(&key.id()).await?;
    }
    for alias in &key.aliases {
        tx.delete::<Alias>(&arn(&key.region, &key.account, alias)).await?;
    }
    tx.delete_matching::<Retirable, Grant>(&key.id()).await?;
    tx.delete_scope::<Grant>(&key.id()).await?;

    count(tx, &key, -1).await?;
    tx.apply(writes::set_timer(&mut key, None)?).await?;
    tx.delete::<LastUse>(&key.id()).await?;
    tx.delete::<SearchEntry>(&SearchEntry::of(&key).id()).await?;
    Ok(tx.delete::<Key>(&key.id()).await?)
}

/// Writes the alias's record, and adds the name to `key`. The caller must save the key.
pub(crate) async fn attach_alias(
    tx: &mut Transaction,
    key: &mut Key,
    name: &str,
    created: UnixMillis,
) -> Result<()> {
    key.aliases.insert(name.into());
    let account = key.account.clone();
    let region = key.region.clone();
    let key_id = key.id.clone();
    let alias =
        Alias { name: name.into(), account, region, key_id, created, updated: UnixMillis::now() };
    Ok(tx.put(&alias).await?)
}

/// Takes new material into use, by deleting the `Disposal` that was recorded before its creation.
/// Fails if the destruction has already started.
pub(crate) async fn adopt(tx: &mut Transaction, material: &Material) -> Result<()> {
    let id = &material.hsm_object()?.id;
    let intact = tx.get::<Disposal>(id).await?.is_some_and(|disposal| !disposal.started);
    ensure(intact, || Error::internal("new key material was disposed of before it was stored"))?;
    Ok(tx.delete::<Disposal>(id).await?)
}

/// Detaches the material's HSM object and schedules its destruction.
pub(crate) async fn discard(tx: &mut Transaction, material: &mut Material) -> Result<()> {
    material.valid_to = None;
    match material.object.take() {
        Some(object) => dispose(tx, object, UnixMillis::now()).await,
        None => Ok(()),
    }
}

/// Schedules the destruction of an HSM object for the time `due`.
pub(crate) async fn dispose(
    tx: &mut Transaction,
    object: HsmObject,
    due: UnixMillis,
) -> Result<()> {
    let HsmObject { id, location, .. } = object;
    Ok(tx.put(&Disposal::at(due, id, location)).await?)
}
