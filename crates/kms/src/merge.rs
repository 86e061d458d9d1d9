//! Merges the KMS records of a lost history: keys, their material, cancelled deletions and
//! revocations. It adds no grant, and schedules no key's deletion.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::Result;
use casemate_database::{Merge, Record as _, Resolution, Transaction, Versions};
use casemate_iam::narrows;

use crate::inventory::remarks::Remarked;
use crate::model::external::{ExternalStore, OuterKey};
use crate::model::grant::{Grant, Retirable};
use crate::model::key::{Key, Material, Origin};
use crate::model::records::{
    Alias, ConnectionState, Disposal, KeyCount, LastUse, Location, Store, Timer,
};
use crate::model::search::SearchEntry;
use crate::model::{DAY, arn};
use crate::storage;

fn object_id(material: &Material) -> Option<&String> {
    material.object.as_ref().map(|object| &object.id)
}

fn materials(key: &Key) -> impl Iterator<Item = &Material> {
    key.materials.iter().chain(&key.pending_material)
}

fn find<'a>(key: &'a Key, id: &str) -> Option<&'a Material> {
    materials(key).find(|material| material.id == id)
}

/// The newest rotation of either history stays current.
fn merge_materials(key: &mut Key, base: Option<&Key>, lost: &Key) {
    let time = |material: &Material| material.rotated.map(|(time, _)| time);
    for material in &lost.materials {
        // If both histories imported a first material, the key cannot have both.
        let fits = material.rotated.is_some() || key.materials.is_empty();
        if fits && key.materials.iter().all(|it| it.id != material.id) {
            let pending = key.pending_material.take_if(|it| it.id == material.id);
            let later = key.materials.iter().position(|it| time(it) > time(material));
            let added = Material {
                rotated: material.rotated,
                ..pending.unwrap_or_else(|| material.clone())
            };
            key.materials.insert(later.unwrap_or(key.materials.len()), added);
        }
    }
    let is_new = |it: &&Material| base.iter().all(|base| find(base, &it.id).is_none());
    let pending = lost.pending_material.as_ref().filter(is_new);
    if key.pending_material.is_none() && pending.is_some_and(|it| find(key, &it.id).is_none()) {
        key.pending_material = pending.cloned();
    }
    // Imported material that was deleted or imported again.
    for material in key.all_materials() {
        let before = base.and_then(|base| find(base, &material.id));
        if let Some(after) = find(lost, &material.id)
            && before.is_some_and(|before| object_id(before) == object_id(material))
            && object_id(after) != object_id(material)
        {
            (material.object, material.valid_to) = (after.object.clone(), after.valid_to);
        }
    }
}

/// The key after the merge, or `None` if there is nothing to write. `end_time` is the end of the
/// lost history.
fn merge_key(versions: &Versions<Key>, end_time: i64) -> Option<Key> {
    if let Some(created) = versions.created() {
        return Some(Key { timer: None, ..created.clone() });
    }
    let (base, mut key) = (versions.base.as_ref(), versions.current.clone()?);
    let Some(lost) = &versions.lost else { return Some(Key { enabled: false, ..key }) };
    merge_materials(&mut key, base, lost);
    if !lost.enabled && base.is_none_or(|base| base.enabled) {
        key.enabled = false;
    }
    // The base can lack a deletion that was scheduled just before the histories diverged.
    let was_known = key.deletion.is_some_and(|it| {
        base.and_then(|base| base.deletion).is_some_and(|known| known.at == it.at)
            || it.at.is_some_and(|at| at - it.window_days * DAY <= end_time)
    });
    if was_known && lost.deletion.map(|it| it.at) != key.deletion.map(|it| it.at) {
        // Nobody can have disabled it since, because it was pending deletion.
        (key.deletion, key.enabled) = (None, lost.enabled);
    }
    if base.is_none_or(|base| base.policy == key.policy)
        && key.policy != lost.policy
        && narrows(Some(&key.policy), Some(&lost.policy))
    {
        (key.policy, key.principal_ids) = (lost.policy.clone(), lost.principal_ids.clone());
    }
    let period = |key: &Key| key.rotation.map(|it| (it.period_days, it.next));
    if base.is_some_and(|base| period(base) == period(&key)) {
        key.rotation = lost.rotation;
    }
    Some(key)
}

/// The HSMs have the password that was set last. A store is disconnected again, but not connected.
fn merge_store(versions: &Versions<Store>) -> Resolution<Store> {
    let Some((base, lost, current)) = versions.all() else {
        return versions.created().cloned().into();
    };
    let mut store = current.clone();
    if (&base.password, &base.next_password) == (&store.password, &store.next_password) {
        (store.password, store.next_password) = (lost.password.clone(), lost.next_password.clone());
    }
    if lost.state == ConnectionState::Disconnected && base.state != lost.state {
        (store.state, store.error_code) = (lost.state, None);
    }
    Resolution::Put(store)
}

/// The proxy may accept only the credential that was set last. A store is not connected again.
fn merge_external_store(versions: &Versions<ExternalStore>) -> Resolution<ExternalStore> {
    let Some((base, lost, current)) = versions.all() else {
        return versions.created().cloned().into();
    };
    let mut store = current.clone();
    if base.proxy == store.proxy {
        store.proxy = lost.proxy.clone();
    }
    if lost.state == ConnectionState::Disconnected && base.state != lost.state {
        (store.state, store.error_code) = (lost.state, None);
    }
    Resolution::Put(store)
}

/// Adds a lost key, with those of its aliases whose names are still free.
async fn add(merge: &Merge, tx: &mut Transaction, key: &mut Key) -> Result<()> {
    for name in std::mem::take(&mut key.aliases) {
        let alias = merge.versions::<Alias>(tx, &arn(&key.region, &key.account, &name)).await?;
        if let Some(alias) = alias.created() {
            tx.put(alias).await?;
            key.aliases.insert(name);
        }
    }
    storage::insert(tx, key, usize::MAX).await
}

async fn write_key(merge: &Merge, tx: &mut Transaction, id: &str) -> Result<Option<Key>> {
    let versions = merge.versions::<Key>(tx, id).await?;
    let Some(mut key) = merge_key(&versions, merge.end_time()) else { return Ok(None) };
    let kept: BTreeSet<_> = materials(&key).filter_map(object_id).cloned().collect();
    // The database may have the disposal that precedes a creation, without its cancellation.
    for id in &kept {
        tx.delete::<Disposal>(id).await?;
    }
    // Of the lost disposals, only those of wrapping keys cannot concern a key's material.
    for import in versions.lost.iter().flat_map(|lost| &lost.imports) {
        let disposal = merge.versions::<Disposal>(tx, &import.wrapping_key.id).await?;
        if let Some(disposal) = disposal.created() {
            tx.put(disposal).await?;
        }
    }
    let Some(mut before) = versions.current else {
        return add(merge, tx, &mut key).await.map(|()| Some(key));
    };
    for material in before.all_materials() {
        if object_id(material).is_some_and(|id| !kept.contains(id)) {
            storage::discard(tx, material).await?;
        }
    }
    storage::save(tx, &mut key).await.map(|()| Some(key))
}

/// Gives all regions of a multi-Region key the replicas and rotations of both histories.
async fn unite_regions(tx: &mut Transaction, written: Vec<Key>) -> Result<()> {
    let mut family = BTreeMap::new();
    for key in written.into_iter().filter(|key| key.regions.is_some()) {
        family.extend(
            storage::related(tx, &key).await?.into_iter().map(|it| (it.region.clone(), it)),
        );
        family.insert(key.region.clone(), storage::reload(tx, &key).await?);
    }
    let mut replicas: BTreeSet<_> = family.keys().cloned().collect();
    // A region that both histories know has the material of both.
    let fullest = family.into_values().max_by_key(|it| (it.materials.len(), !it.is_replica()));
    let Some(mut key) = fullest else { return Ok(()) };
    let is_primary = !key.is_replica();
    let Some(regions) = &mut key.regions else { return Ok(()) };
    replicas.remove(&regions.primary);
    // A primary key owns the shared material, so it waits for its replicas.
    if let Some(deletion) = key.deletion.as_mut().filter(|_| is_primary && !replicas.is_empty()) {
        deletion.at = None;
    }
    regions.replicas = replicas;
    storage::save_shared(tx, &mut key).await
}

/// What lost histories did to key material, which is named by its `CKA_ID`.
#[derive(Default)]
pub struct LostMaterial {
    /// What a merge adds to records, each with its service cluster and the ARN of its key.
    pub added: BTreeMap<String, (String, String)>,
    /// What was deleted on purpose.
    pub deleted: BTreeSet<String>,
    /// The records that a newer generation has deleted.
    deleted_keys: BTreeSet<String>,
}

impl LostMaterial {
    /// Adds one generation, before it is merged. The newest comes first.
    pub fn add(&mut self, merge: &Merge) -> Result<()> {
        for id in merge.ids(Key::TABLE) {
            let versions = merge.initial_versions(&id)?;
            self.add_key(id, &versions, merge.end_time());
        }
        Ok(())
    }

    fn add_key(&mut self, id: String, versions: &Versions<Key>, end_time: i64) {
        let ids = |key: &Option<Key>| -> BTreeSet<_> {
            key.iter().flat_map(materials).filter_map(object_id).cloned().collect()
        };
        let Versions { base, lost, current } = versions;
        // A replica shares the material of its primary key, unless it was imported.
        let owns = |key: &Key| !key.is_replica() || key.origin == Origin::External;
        if base.iter().chain(lost).all(owns) {
            self.deleted.extend(&ids(base) - &ids(lost));
            self.deleted.extend(ids(lost).into_iter().filter(|_| self.deleted_keys.contains(&id)));
        }
        self.deleted_keys.extend(lost.is_none().then_some(id));
        let (Some(merged), known) = (merge_key(versions, end_time), ids(current)) else { return };
        for object in materials(&merged).filter_map(|it| it.object.as_ref()) {
            if let (Location::Service(cluster), false) =
                (&object.location, known.contains(&object.id))
            {
                self.added.insert(object.id.clone(), (cluster.clone(), merged.arn()));
            }
        }
    }
}

/// Merges what a lost history did to keys, grants and key stores. The database must have
/// [`crate::EXTERNAL_SCHEMA`] before `merge` is created.
pub async fn merge_lost_writes(merge: &mut Merge) -> Result<()> {
    merge.resolve(Store::TABLE, merge_store).await?;
    merge.resolve(ExternalStore::TABLE, merge_external_store).await?;
    merge
        .resolve(OuterKey::TABLE, |it: &Versions<OuterKey>| it.created().cloned().into())
        .await?;
    let mut families = BTreeMap::<_, Vec<_>>::new();
    for id in merge.ids(Key::TABLE) {
        families.entry(id.rsplit('/').next().unwrap_or_default().to_owned()).or_default().push(id);
    }
    for ids in families.values() {
        let (mut tx, mut written) = (merge.begin().await?, Vec::new());
        for id in ids {
            written.extend(Box::pin(write_key(merge, &mut tx, id)).await?);
        }
        Box::pin(unite_regions(&mut tx, written)).await?;
        merge.commit(tx).await?;
    }
    for id in merge.ids(Grant::TABLE) {
        let mut tx = merge.begin().await?;
        if merge.versions::<Grant>(&mut tx, &id).await?.deleted().is_some() {
            storage::remove_grant(&mut tx, &id).await?;
        }
        merge.commit(tx).await?;
    }
    let derived = [Retirable::TABLE, SearchEntry::TABLE, Timer::TABLE, KeyCount::TABLE];
    merge.ignore_tables(&derived);
    merge.ignore_tables(&[Disposal::TABLE, LastUse::TABLE, Remarked::TABLE]);
    merge.ignore_members(Key::TABLE, &["timer", "imports"]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::key::{Deletion, RotationType};
    use crate::model::records::HsmObject;

    const END: i64 = 1_000;

    /// A material's id is the time of its rotation, and 0 is the first.
    fn key(times: &[i64]) -> Key {
        let material = |time: &i64| Material {
            id: time.to_string(),
            object: Some(HsmObject::new(
                Location::Service(String::new()),
                format!("object-{time}"),
                0,
            )),
            rotated: (*time > 0).then_some((*time, RotationType::OnDemand)),
            ..Material::default()
        };
        Key { materials: times.iter().map(material).collect(), ..Key::new("", "", policy("*")) }
    }

    fn policy(action: &str) -> String {
        format!(r#"{{"Statement":{{"Effect":"Allow","Action":"{action}"}}}}"#)
    }

    fn merged(base: Option<&Key>, lost: &Key, current: &Key) -> Key {
        let [lost, current] = [lost, current].map(|it| Some(it.clone()));
        merge_key(&Versions { base: base.cloned(), lost, current }, END).unwrap()
    }

    fn scheduled(time: i64) -> Key {
        let deletion = Some(Deletion { window_days: 7, at: Some(time + 7 * DAY) });
        Key { deletion, enabled: false, ..key(&[0]) }
    }

    #[test]
    fn the_rotations_of_both_histories_stay_and_the_newest_is_current() {
        let ids = |key: Key| key.materials.into_iter().map(|it| it.id).collect::<Vec<_>>();
        let (base, lost) = (key(&[0]), key(&[0, 1, 2]));
        assert_eq!(ids(merged(Some(&base), &lost, &base)), ["0", "1", "2"]);
        let both = merged(None, &lost, &key(&[0, 3]));
        assert_eq!(ids(merged(Some(&base), &lost, &both)), ["0", "1", "2", "3"]);
    }

    #[test]
    fn material_is_wanted_unless_either_history_has_deleted_its_key() {
        let found = |generations: &[[Option<&[i64]>; 3]]| {
            let mut found = LostMaterial::default();
            for times in generations {
                let [base, lost, current] = times.map(|it| it.map(key));
                found.add_key("key".into(), &Versions { base, lost, current }, END);
            }
            Vec::from_iter(found.added.into_keys().filter(|it| !found.deleted.contains(it)))
        };
        let (first, rotated) = (Some(&[0][..]), Some(&[0, 1][..]));
        assert_eq!(found(&[[first, rotated, first]]), ["object-1"]);
        assert_eq!(found(&[[None, first, None]]), ["object-0"]);
        assert!(found(&[[first, rotated, None]]).is_empty());
        assert!(found(&[[None, None, None], [None, first, None]]).is_empty());
    }

    #[test]
    fn a_cancellation_applies_only_to_a_deletion_that_the_lost_history_knew() {
        let (live, old, new) = (key(&[0]), scheduled(END - 1), scheduled(END + 1));
        for base in [Some(&old), Some(&live), None] {
            let cancelled = merged(base, &live, &old);
            assert!(cancelled.deletion.is_none() && cancelled.enabled);
            assert!(merged(base, &live, &new).deletion.is_some());
            assert!(merged(base, &old, &old).deletion.is_some());
            // The later deletion is reported, and the earlier date no longer holds.
            assert!(merged(base, &scheduled(END), &old).deletion.is_none());
        }
    }

    #[test]
    fn a_lost_deletion_only_disables_and_a_key_is_not_enabled_again() {
        let (live, disabled) = (key(&[0]), Key { enabled: false, ..key(&[0]) });
        let result = merged(Some(&live), &scheduled(END), &live);
        assert!(!result.enabled && result.deletion.is_none());
        assert!(!merged(Some(&disabled), &live, &disabled).enabled);
        assert!(merged(Some(&disabled), &disabled, &live).enabled);
        let gone = Versions { base: Some(live.clone()), lost: None, current: Some(live.clone()) };
        assert!(merge_key(&gone, END).is_some_and(|it| !it.enabled && it.materials.len() == 1));
        let since = Versions { base: Some(live.clone()), lost: Some(live), current: None };
        assert!(merge_key(&since, END).is_none());
    }

    #[test]
    fn a_policy_is_taken_only_if_it_narrows_an_unchanged_one() {
        let with = |action| Key { policy: policy(action), ..key(&[0]) };
        let [all, kms, one] = ["*", "kms:*", "kms:Sign"].map(with);
        assert_eq!(merged(Some(&all), &one, &all).policy, one.policy);
        assert_eq!(merged(Some(&one), &all, &one).policy, one.policy);
        assert_eq!(merged(Some(&all), &one, &kms).policy, kms.policy);
    }

    #[test]
    fn imported_material_is_deleted_or_imported_again() {
        let present = key(&[0]);
        let absent = Key { materials: vec![present.materials[0].awaiting_import()], ..key(&[]) };
        assert!(!merged(Some(&present), &absent, &present).materials[0].is_usable());
        assert!(merged(Some(&absent), &present, &absent).materials[0].is_usable());
        assert!(!merged(Some(&present), &present, &absent).materials[0].is_usable());
        assert!(merged(Some(&key(&[])), &present, &key(&[])).materials[0].is_usable());
    }
}
