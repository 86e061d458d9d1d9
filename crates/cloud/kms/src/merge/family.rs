//! Merges one KMS key in all its regions, together with its aliases and grants. It also updates the
//! records that are derived from those, such as key counts and indexes.

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Arn, Region, UnixMillis};
use casemate_database::{Draft, Merged, Record as _, Result, Shape, Withheld};
use casemate_iam::InterimCalls;

use super::materials::{self, object_ids};
use super::primary;
use crate::model::external::{ExternalStore, OuterKey};
use crate::model::grant::Grant;
use crate::model::key::{Deletion, Key, Regions};
use crate::model::records::{Alias, Disposal, KeyCount, Store};
use crate::model::{path, writes};
use crate::withheld::withheld;

const KEY: Shape = Shape {
    sets: &["tags", "imports"],
    together: &[
        &["policy", "principal_ids"],
        &["enabled", "deletion"],
        &["materials", "pending_material"],
    ],
    derived: &["aliases", "timer", "imports", "regions", "materials", "pending_material"],
    identity: None,
    has_waiting_period: true,
};
const ALIAS: Shape = Shape { derived: &["created", "updated"], ..Shape::PLAIN };
const KEY_GONE: &str = "its key no longer exists";

/// If the lost history deleted a key, schedules that deletion for `time` instead of carrying it
/// out. A merge destroys nothing, so the key is deleted only once the operator resumes deletions.
fn postpone_deletion(key: &mut Merged<Key>, time: UnixMillis) {
    let Some(current) = key.current.clone().filter(|_| key.lost.is_none()) else { return };
    if !key.is_conflict() && !object_ids(&key.current).is_subset(&object_ids(&key.base)) {
        key.hold("the lost history deleted it, but it has new material");
    }

    let due = Key {
        enabled: false,
        deletion: Some(Deletion { window_days: 0, at: Some(time) }),
        ..current
    };
    key.result.get_or_insert_with(|| due.clone());
    key.alternative.get_or_insert(due);
}

/// Makes a returning key a conflict if its custom key store is gone, or if another key now uses the
/// same external key.
fn check_store(draft: &mut Draft<'_>, key: &mut Merged<Key>) -> Result<()> {
    let Some(added @ Key { store: Some(store), .. }) = key.added() else { return Ok(()) };
    if draft.get::<Store>(store)?.is_none() && draft.get::<ExternalStore>(store)?.is_none() {
        key.hold("its key store no longer exists");
    } else if let Some(outer) = draft.get::<OuterKey>(&added.id())?
        && draft.list::<OuterKey>(Some(&outer.scope()))?.len() > 1
    {
        key.flag("another key has the same external key");
    }
    Ok(())
}

fn save(draft: &mut Draft<'_>, mut key: Key) -> Result<()> {
    draft.apply(writes::save(&mut key)?)
}

fn plan_key(draft: &mut Draft<'_>, key: &mut Merged<Key>, calls: &InterimCalls) -> Result<()> {
    postpone_deletion(key, draft.end_time());
    if !draft.is_decided() {
        materials::combine(key);
        materials::check_imports(key);
    }
    check_store(draft, key)?;

    // The aliases and the timer are derived, so they start from the database's values.
    let (aliases, timer) =
        key.current.as_ref().map(|it| (it.aliases.clone(), it.timer)).unwrap_or_default();
    key.adjust(|it| (it.aliases, it.timer) = (aliases.clone(), timer));

    // In a conflict, the key is enabled only if both choices have it enabled.
    if let (Some(result), Some(other)) = (&mut key.result, &key.alternative) {
        result.enabled &= other.enabled;
    }

    calls.review(draft, key, |it| (it.policy.clone(), it.tags.clone()), |it| vec![it.arn()]);
    draft.accept(key)?;

    let kept = object_ids(&key.result);
    // A disposal is written before material is created, and cancelled afterwards. The database may
    // have the disposal without its cancellation, so it is cancelled here.
    kept.iter().for_each(|id| draft.delete::<Disposal>(id));
    for object in key.current.iter().flat_map(materials::objects) {
        if !kept.contains(&object.id) && !draft.is_decided() {
            draft.put(&Disposal::at(
                draft.end_time(),
                object.id.clone(),
                object.location.clone(),
            ))?;
        }
    }

    for owner in key.added().into_iter().flat_map(KeyCount::owners) {
        let before = draft.get(&owner)?;
        draft.put(&KeyCount::changed(owner, before.as_ref(), 1))?;
    }

    key.result.clone().map_or(Ok(()), |it| save(draft, it))
}

/// The region whose rotation and material the others follow.
///
/// It is preferably a region that both histories have, because its merged key has the material of
/// both. Of those, only a region with a reliable base shows which history changed the rotation.
fn model(keys: &[Merged<Key>]) -> Option<&Key> {
    let rank = |it: &&Merged<Key>| {
        let versions = [&it.result, &it.lost, &it.current, &it.base].map(Option::is_some);
        (versions, !it.is_ambiguous)
    };
    keys.iter().max_by_key(rank)?.result.as_ref()
}

/// Gives each region that the base lacks the merged rotation. Such a replica only copied its
/// rotation, so neither of its versions may undo a change that one history made to the key.
fn share_rotation(keys: &mut [Merged<Key>]) {
    let Some(model) = model(keys) else { return };
    let (region, rotation) = (model.region.clone(), model.rotation);

    for key in keys.iter_mut().filter(|it| it.base.is_none()) {
        key.adjust(|it| it.rotation = if it.region == region { it.rotation } else { rotation });
    }
}

/// Gives all regions of a multi-Region key the replicas and the rotations of both histories.
/// `primary` is `None` if only one history has the key.
fn unite_regions(
    draft: &mut Draft<'_>,
    keys: &[Merged<Key>],
    primary: Option<Region>,
    now: UnixMillis,
) -> Result<()> {
    let Some(model) = model(keys) else { return Ok(()) };
    let Some(regions) = &model.regions else { return Ok(()) };
    let primary = primary.unwrap_or_else(|| regions.primary.clone());

    let known =
        keys.iter().flat_map(|it| [&it.lost, &it.current]).flatten().flat_map(|it| &it.regions);
    let mut family = Vec::new();
    for region in BTreeSet::from_iter(known.flat_map(|it| it.replicas.iter().chain([&it.primary])))
    {
        family.extend(draft.get::<Key>(&path(region, &model.id))?);
    }

    let replicas =
        BTreeSet::from_iter(family.iter().map(|it| it.region.clone()).filter(|it| *it != primary));
    for mut key in family {
        // A primary key owns the shared material, so its deletion waits until it has no replicas.
        if let Some(deletion) =
            key.deletion.as_mut().filter(|_| key.region == primary && !replicas.is_empty())
        {
            deletion.at = None;
        }
        // If only this region has some material, that stays in the HSMs, because the merge destroys
        // nothing.
        let regions = Regions { primary: primary.clone(), replicas: replicas.clone() };
        key.follow(model, Some(regions), now);
        save(draft, key)?;
    }
    Ok(())
}

fn plan_alias(draft: &mut Draft<'_>, mut merged: Merged<Alias>) -> Result<()> {
    let key_of = |alias: &Alias| path(&alias.region, &alias.key_id);
    if let Some(alias) = &merged.result
        && draft.get::<Key>(&key_of(alias))?.is_none()
    {
        merged.hold(KEY_GONE);
    }

    for (alias, is_attached) in [(&merged.current, false), (&merged.result, true)] {
        if let Some(alias) = alias
            && let Some(mut key) = draft.get::<Key>(&key_of(alias))?
        {
            key.aliases.remove(&alias.name);
            key.aliases.extend(is_attached.then(|| alias.name.clone()));
            save(draft, key)?;
        }
    }

    draft.accept(&merged)
}

/// Merges one grant.
///
/// The key's owner could not see a lost grant, and so could not revoke it. A lost grant therefore
/// does not return if its key has changed since the loss.
fn plan_grant(
    draft: &mut Draft<'_>,
    mut merged: Merged<Grant>,
    keys: &[Merged<Key>],
    calls: &InterimCalls,
) -> Result<()> {
    let Some(grant) = merged.lost.clone().or_else(|| merged.current.clone()) else { return Ok(()) };
    draft.account = AccountId::new(Arn::parse(&grant.key_arn).map_or("", |it| it.account));

    if merged.added().is_some() {
        let key =
            keys.iter().find(|key| key.result.iter().any(|result| result.id() == grant.scope()));
        let has_changed =
            key.map_or_else(|| draft.has_changed::<Key>(&grant.scope()), |it| it.has_changed);
        if draft.get::<Key>(&grant.scope())?.is_none() {
            merged.hold(KEY_GONE);
        } else if has_changed && !draft.is_decided() {
            merged.hold("its key may have changed since, so it has not returned");
        }
    }

    // `CreateGrant` is the only operation of a grant that creates something which outlasts it.
    if grant.terms.operations.iter().any(|it| it == "CreateGrant") {
        calls.review(draft, &mut merged, |_| (), |it| vec![it.key_arn.clone()]);
    }

    // In a conflict, a grant that the lost history revoked stays refused until the decision.
    if merged.is_conflict() && merged.lost.is_none() && merged.result.is_some() {
        let refusal = withheld(&grant, None);
        if draft.get::<Withheld>(&refusal.id())?.is_none() {
            draft.put(&refusal)?;
        }
    }

    draft.accept(&merged)?;
    draft.apply(match &merged.result {
        Some(grant) => writes::save_grant(grant)?,
        None => writes::remove_grant(&grant.id),
    })
}

pub(super) fn plan(draft: &mut Draft<'_>, calls: &InterimCalls, now: UnixMillis) -> Result<()> {
    let mut keys = draft.merge::<Key>(&KEY)?;
    let primary = primary::merge(&mut keys);
    share_rotation(&mut keys);
    keys.iter_mut().try_for_each(|it| plan_key(draft, it, calls))?;
    unite_regions(draft, &keys, primary, now)?;
    draft.merge(&ALIAS)?.into_iter().try_for_each(|it| plan_alias(draft, it))?;
    draft
        .merge(&Shape::PLAIN)?
        .into_iter()
        .try_for_each(|it| plan_grant(draft, it, &keys, calls))
}
