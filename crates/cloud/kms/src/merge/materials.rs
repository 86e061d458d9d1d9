//! Merges the key material of a KMS key. The merged key keeps the material of both histories,
//! because data may have been encrypted under either.

use std::collections::{BTreeMap, BTreeSet};

use casemate_database::{Database, Merge, Merged, Record as _, Result};
use serde_json::json;

use crate::model::key::{Key, Material, Origin};
use crate::model::records::{HsmObject, Location};

const IMPORT_CONFLICT: &str = "both histories imported or deleted its material";

fn object_id(material: &Material) -> Option<&String> {
    material.object.as_ref().map(|object| &object.id)
}

fn materials(key: &Key) -> impl Iterator<Item = &Material> {
    key.materials.iter().chain(&key.pending_material)
}

fn find<'a>(key: &'a Key, id: &str) -> Option<&'a Material> {
    materials(key).find(|material| material.id == id)
}

/// Adds the lost history's material to `key`. Rotations are ordered by time, so the newest rotation
/// of either history becomes the current one.
fn unite(key: &mut Key, base: Option<&Key>, lost: &Key) {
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

    // If only the lost history deleted an imported material, or imported it again, take that
    // change.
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

pub(super) fn objects(key: &Key) -> impl Iterator<Item = &HsmObject> {
    materials(key).filter_map(|it| it.object.as_ref())
}

pub(super) fn object_ids(key: &Option<Key>) -> BTreeSet<String> {
    key.iter().flat_map(objects).map(|it| it.id.clone()).collect()
}

/// Combines the materials if both histories have changed them, in which case the common rule would
/// keep only one side. A change that cannot be combined becomes a conflict.
pub(super) fn combine(key: &mut Merged<Key>) {
    let (base, Some(lost), Some(result)) = (key.base.clone(), key.lost.clone(), &key.result) else {
        return;
    };
    let stored = |key: &Key| json!([key.materials, key.pending_material]);
    if base.iter().chain([result]).any(|it| stored(it) == stored(&lost)) {
        return;
    }

    key.adjust(|it| unite(it, base.as_ref(), &lost));

    let presence = |key: &Key, id: &str| find(key, id).map(|it| it.object.is_some());
    let is_left =
        |id: &str| base.iter().chain(&key.result).all(|it| presence(it, id) != presence(&lost, id));
    if materials(&lost).chain(base.iter().flat_map(materials)).any(|it| is_left(&it.id)) {
        // Whichever version the operator chooses, the other material stays in the HSMs.
        if let (Some(other), Some(current)) = (&mut key.alternative, &key.current) {
            (other.materials, other.pending_material) = (lost.materials, lost.pending_material);
            unite(other, None, current);
        }
        key.flag(IMPORT_CONFLICT);
    }
}

/// The ids of the imported material that only one of two versions holds, and that was imported
/// after `base`. If that import was before the histories diverged, the other history has deleted
/// the material. Otherwise the other history never had it.
///
/// The same holds for material that the versions have in different objects, if neither is the
/// base's: one history may have deleted the other's object, and imported the material again.
fn contested<'a>(base: Option<&Key>, lost: &'a Key, current: &Key) -> Vec<&'a str> {
    let is_contested = |material: &&Material| {
        let before = base.and_then(|base| find(base, &material.id)).and_then(object_id);
        match (object_id(material), find(current, &material.id).map(object_id)) {
            (Some(object), Some(None)) | (None, Some(Some(object))) => before != Some(object),
            (Some(one), Some(Some(other))) => {
                one != other && before != Some(one) && before != Some(other)
            }
            _ => false,
        }
    };
    materials(lost).filter(is_contested).map(|it| it.id.as_str()).collect()
}

/// Makes a key a conflict if nothing shows whether one history imported material or the other
/// deleted it. The database's choice stays, and the operator can take the lost one.
pub(super) fn check_imports(key: &mut Merged<Key>) {
    let (Some(lost), Some(current)) = (&key.lost, &key.current) else { return };
    let ids = contested(key.base.as_ref(), lost, current);
    if !key.is_ambiguous || ids.is_empty() {
        return;
    }

    for (version, source) in [(&mut key.result, current), (&mut key.alternative, lost)] {
        for material in version.iter_mut().flat_map(Key::all_materials) {
            if let Some(chosen) = find(source, &material.id).filter(|it| ids.contains(&&*it.id)) {
                (material.object, material.valid_to) = (chosen.object.clone(), chosen.valid_to);
            }
        }
    }
    key.flag(IMPORT_CONFLICT);
}

/// The key material that lost histories added or deleted, by its `CKA_ID`.
#[derive(Default)]
pub struct LostMaterial {
    /// The material that only the lost histories have, each with its service cluster and the ARN of
    /// its key.
    pub added: BTreeMap<String, (String, String)>,
    /// The material that the lost histories deleted on purpose.
    pub deleted: BTreeSet<String>,
}

impl LostMaterial {
    /// Compares the keys in `merges` with those that the database has now.
    pub async fn of(database: &Database, merges: &[Merge]) -> Result<Self> {
        let mut found = Self::default();
        for merge in merges {
            for [base, lost, _] in merge.versions::<Key>()? {
                // Deleting a replica deletes no material, because it shares that of its primary
                // key. Imported material is the exception.
                if base
                    .iter()
                    .chain(&lost)
                    .all(|it| !it.is_replica() || it.origin == Origin::External)
                {
                    found.deleted.extend(&object_ids(&base) - &object_ids(&lost));
                }

                let Some(lost) = lost else { continue };
                let current = database.get(&lost.id()).await?;
                // The material is wanted unless the database has deleted the key. Even in a
                // conflict, the operator may still choose it.
                let is_wanted = current.is_some() || base.is_none();
                let known = &object_ids(&base) | &object_ids(&current);
                for object in objects(&lost).filter(|it| is_wanted && !known.contains(&it.id)) {
                    if let Location::Service(cluster) = &object.location {
                        found.added.insert(object.id.clone(), (cluster.clone(), lost.arn()));
                    }
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region, UnixMillis};

    use super::*;
    use crate::model::key::RotationType;

    /// Builds a key with one material for each time. The time is also the material's id, and 0
    /// stands for the first material, which no rotation has created.
    fn key(times: &[i64]) -> Key {
        let material = |time: &i64| Material {
            id: time.to_string(),
            object: Some(HsmObject::new(
                Location::Service(String::new()),
                format!("object-{time}"),
                0,
            )),
            rotated: (*time > 0).then_some((UnixMillis(*time), RotationType::OnDemand)),
            ..Material::default()
        };
        Key {
            materials: times.iter().map(material).collect(),
            ..Key::new(&AccountId::new(""), &Region::new(""), String::new())
        }
    }

    fn merged(base: Option<&Key>, lost: &Key, current: &Key) -> Key {
        let mut key = current.clone();
        unite(&mut key, base, lost);
        key
    }

    #[test]
    fn the_rotations_of_both_histories_stay_and_the_newest_is_current() {
        let ids = |key: Key| key.materials.into_iter().map(|it| it.id).collect::<Vec<_>>();
        let base = key(&[0]);
        let lost = key(&[0, 1, 2]);
        assert_eq!(ids(merged(Some(&base), &lost, &base)), ["0", "1", "2"]);
        let both = merged(None, &lost, &key(&[0, 3]));
        assert_eq!(ids(merged(Some(&base), &lost, &both)), ["0", "1", "2", "3"]);
    }

    #[test]
    fn material_is_contested_unless_the_base_shows_which_history_deleted_it() {
        let present = key(&[0]);
        let absent = Key { materials: vec![present.materials[0].awaiting_import()], ..key(&[]) };
        for (lost, current) in [(&present, &absent), (&absent, &present)] {
            assert_eq!(contested(None, lost, current), ["0"]);
            assert_eq!(contested(Some(&absent), lost, current), ["0"]);
            assert!(contested(Some(&present), lost, current).is_empty());
            assert!(contested(Some(&absent), lost, lost).is_empty());
        }
    }

    #[test]
    fn material_that_was_imported_again_is_contested_unless_the_base_has_one_of_the_objects() {
        let (first, mut again) = (key(&[0]), key(&[0]));
        again.materials[0].object.as_mut().unwrap().id = "again".into();

        assert_eq!(contested(None, &again, &first), ["0"]);
        assert!(contested(Some(&first), &again, &first).is_empty());
        assert!(contested(Some(&again), &again, &first).is_empty());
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
