//! Merges an account's entities (users, groups, roles and policies) and its instance profiles.
//! After the merge, names are still unique, and every reference leads to an entity that exists.

use std::collections::{BTreeMap, BTreeSet};

use casemate_database::{Draft, Merged, Record, Result, Shape};

use super::InterimCalls;
use crate::instance_profiles::InstanceProfile;
use crate::records::{AccessKey, Entity};

const ENTITY: Shape = Shape {
    sets: &["tags", "inline", "attached", "groups"],
    together: &[&["trust_policy", "trusted_ids"]],
    identity: Some("unique_id"),
    ..Shape::PLAIN
};
const PROFILE: Shape = Shape { identity: Some("unique_id"), ..Shape::TAGGED };
const NAME_TAKEN: &str = "its name is taken";

/// The account's records in the same table that are not among `merged`.
fn untouched<R: Record>(draft: &mut Draft<'_>, merged: &[Merged<R>]) -> Result<Vec<R>> {
    let any = merged.iter().flat_map(|it| [&it.current, &it.lost]).flatten().next();
    let Some(scope) = any.map(R::scope) else { return Ok(Vec::new()) };
    let touched = BTreeSet::from_iter(merged.iter().flat_map(|it| &it.current).map(R::id));
    let all = draft.list::<R>(Some(&scope))?.into_iter();
    Ok(all.filter(|it| !touched.contains(&it.id())).collect())
}

fn results<'a, R>(merged: &'a [Merged<R>], others: &'a [R]) -> impl Iterator<Item = &'a R> {
    merged.iter().flat_map(|it| &it.result).chain(others)
}

/// Finds a merged record that would get a name which another record already has.
fn name_clash<'a, R: Record>(
    merged: &'a mut [Merged<R>],
    others: &[R],
) -> Option<&'a mut Merged<R>> {
    let mut seen = BTreeSet::new();
    let twice = results(merged, others).map(R::id).find(|id| !seen.insert(id.clone()))?;
    let has_name = |record: &Option<R>| record.as_ref().is_some_and(|it| it.id() == twice);
    merged.iter_mut().find(|it| has_name(&it.result) && !has_name(&it.current))
}

fn references(entity: &Entity) -> impl Iterator<Item = &String> {
    entity.groups.iter().chain(&entity.attached).chain(&entity.boundary)
}

/// The two forms in which another entity can refer to this one.
fn handles(entity: &Entity) -> [String; 2] {
    [entity.unique_id.clone(), entity.arn()]
}

/// Finds a group or policy that the merge would delete, although another entity still refers to it.
fn deleted_in_use<'a>(
    merged: &'a mut [Merged<Entity>],
    others: &[Entity],
) -> Option<&'a mut Merged<Entity>> {
    let used = BTreeSet::from_iter(results(merged, others).flat_map(references).cloned());
    let broken = &used - &results(merged, others).flat_map(handles).collect();
    merged.iter_mut().find(|it| {
        it.deleted().into_iter().flat_map(handles).any(|handle| broken.contains(&handle))
    })
}

/// Removes the lost history's references to entities that are gone, or whose name now belongs to
/// another policy. Each affected entity becomes a conflict.
fn drop_broken_references(merged: &mut [Merged<Entity>], others: &[Entity]) {
    let absent = merged.iter().filter(|it| it.result.is_none()).flat_map(|it| &it.lost);
    let present = &BTreeSet::from_iter(results(merged, others).flat_map(handles))
        - &absent.flat_map(handles).collect();

    for entity in merged {
        let (Some(result), current) = (&mut entity.result, &entity.current) else { continue };
        let is_whole = |target: &&String| {
            present.contains(*target)
                || target.starts_with("arn:aws:iam::aws:")
                || current.iter().flat_map(references).any(|it| it == *target)
        };
        let broken = Vec::from_iter(references(result).filter(|it| !is_whole(it)).cloned());

        result.groups.retain(|it| !broken.contains(it));
        result.attached.retain(|it| !broken.contains(it));
        if result.boundary.as_ref().is_some_and(|it| broken.contains(it)) {
            result.boundary = current.as_ref().and_then(|it| it.boundary.clone());
        }

        if !broken.is_empty() {
            entity.flag(format!("it refers to {}, which has not returned", broken.join(" and ")));
            // A lost role stays out altogether. Without one of its policies or its boundary, it
            // could have more permissions than it had.
            entity.result.take_if(|it| entity.current.is_none() && it.trust_policy.is_some());
        }
    }
}

/// Everything in an entity that a decision about access can depend on.
fn permissions(entity: &Entity) -> impl PartialEq + use<> {
    let Entity { tags, inline, attached, boundary, groups, trust_policy, mut versions, .. } =
        entity.clone();
    let document = versions.by_id.remove(&versions.default).map(|it| it.document);
    (entity.arn(), tags, inline, attached, boundary, groups, trust_policy, document)
}

/// The unique ids of `entity` and of the entities that refer to it, directly or through a group.
fn dependents(entity: &Entity, all: &[Entity]) -> Vec<String> {
    let handles = handles(entity);
    let direct =
        all.iter().filter(|other| references(other).any(|target| handles.contains(target)));
    let direct = BTreeSet::from_iter(direct.chain([entity]).map(|it| it.unique_id.clone()));
    let members = all.iter().filter(|it| !it.groups.is_disjoint(&direct));
    members.map(|it| &it.unique_id).chain(&direct).cloned().collect()
}

fn plan_profiles(draft: &mut Draft<'_>) -> Result<()> {
    let mut profiles = draft.merge::<InstanceProfile>(&PROFILE)?;
    let others = untouched(draft, &profiles)?;
    while let Some(profile) = name_clash(&mut profiles, &others) {
        profile.hold(NAME_TAKEN);
    }
    profiles.iter().try_for_each(|it| draft.accept(it))
}

/// Merges the entities and instance profiles of one account.
///
/// Returns, for each merged entity by unique id, whether the database has changed it or it is in
/// conflict.
pub(super) fn plan(draft: &mut Draft<'_>, calls: &InterimCalls) -> Result<BTreeMap<String, bool>> {
    let mut merged = draft.merge::<Entity>(&ENTITY)?;
    let others = untouched(draft, &merged)?;

    for entity in &mut merged {
        let Some(user) = entity.deleted() else { continue };
        let keys = draft.list::<AccessKey>(Some(&user.unique_id))?;
        if draft.is_decided() {
            keys.iter().try_for_each(|it| draft.apply(it.deletion()))?;
        } else if keys.iter().any(|it| draft.is_new::<AccessKey>(&it.id)) {
            entity.hold("the lost history deleted it, but it has a new access key");
        }
    }

    // Holding one entity back can cause another clash, so this repeats until none is left.
    loop {
        if let Some(entity) = deleted_in_use(&mut merged, &others) {
            entity.hold("the lost history deleted it, but it is in use");
        } else if let Some(entity) = name_clash(&mut merged, &others) {
            let name = entity.current.as_ref().map(|it| it.name.clone());
            entity.result = entity.result.take().zip(name).map(|(it, name)| Entity { name, ..it });
            entity.flag(NAME_TAKEN);
        } else {
            break;
        }
    }

    drop_broken_references(&mut merged, &others);

    let mut changed = BTreeMap::new();
    let before = Vec::from_iter(merged.iter().filter_map(|it| it.current.clone()).chain(others));
    for entity in &mut merged {
        let id = entity.result.as_ref().or(entity.current.as_ref()).map(|it| it.unique_id.clone());
        changed.extend(id.map(|id| (id, entity.has_changed || entity.is_conflict())));
        calls.review(draft, entity, permissions, |it| dependents(it, &before));
        draft.accept(entity)?;
    }
    plan_profiles(draft).map(|()| changed)
}
