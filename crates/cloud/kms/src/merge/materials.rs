//! A merged key keeps the material of both histories.

use std::collections::{BTreeMap, BTreeSet};

use casemate_database::{Database, Merge, Merged, Record as _, Result};
use serde_json::json;

use crate::model::key::{Key, Material, Origin};
use crate::model::records::{HsmObject, Location};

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

pub(super) fn objects(key: &Key) -> impl Iterator<Item = &HsmObject> {
    materials(key).filter_map(|it| it.object.as_ref())
}

pub(super) fn object_ids(key: &Option<Key>) -> BTreeSet<String> {
    key.iter().flat_map(objects).map(|it| it.id.clone()).collect()
}

/// Completes the rule where both histories have changed a key's material.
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
        // The HSMs keep the material that the operator does not choose.
        if let (Some(other), Some(current)) = (&mut key.alternative, &key.current) {
            (other.materials, other.pending_material) = (lost.materials, lost.pending_material);
            unite(other, None, current);
        }
        key.flag("both histories imported or deleted its material");
    }
}

/// What lost histories did to key material, which is named by its `CKA_ID`.
#[derive(Default)]
pub struct LostMaterial {
    /// What only they have on record, each with its service cluster and the ARN of its key.
    pub added: BTreeMap<String, (String, String)>,
    /// What they deleted on purpose.
    pub deleted: BTreeSet<String>,
}

impl LostMaterial {
    /// Compares their keys with those that the database has now.
    pub async fn of(database: &Database, merges: &[Merge]) -> Result<Self> {
        let mut found = Self::default();
        for merge in merges {
            for [base, lost, _] in merge.versions::<Key>()? {
                // A replica shares the material of its primary key, unless it was imported.
                if base
                    .iter()
                    .chain(&lost)
                    .all(|it| !it.is_replica() || it.origin == Origin::External)
                {
                    found.deleted.extend(&object_ids(&base) - &object_ids(&lost));
                }
                let Some(lost) = lost else { continue };
                let current = database.get(&lost.id()).await?;
                // Unless the database has deleted the key, a conflict may yet be decided for this material.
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

    /// A material's id is the time of its rotation, and 0 is the first.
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
        let (base, lost) = (key(&[0]), key(&[0, 1, 2]));
        assert_eq!(ids(merged(Some(&base), &lost, &base)), ["0", "1", "2"]);
        let both = merged(None, &lost, &key(&[0, 3]));
        assert_eq!(ids(merged(Some(&base), &lost, &both)), ["0", "1", "2", "3"]);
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
