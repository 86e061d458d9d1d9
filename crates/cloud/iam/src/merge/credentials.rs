//! Merges access keys: decides which lost keys may return, and ends the sessions of keys that the
//! lost history revoked.

use std::collections::BTreeMap;

use casemate_database::{Draft, Effect, Merged, Record as _, Result, Shape};

use super::InterimCalls;
use crate::events::KeyOwner;
use crate::records::{AccessKey, Entity, SESSIONS};
use crate::revocation::Cutoff;

/// `secret` never conflicts: a key's secret never changes, although its ciphertext can.
const ACCESS_KEY: Shape = Shape { derived: &["secret", "deactivations"], ..Shape::PLAIN };

/// Whether the operator has revoked credentials since the loss, in a way that would have covered
/// this key.
fn is_cut_off(draft: &mut Draft<'_>, key: &AccessKey) -> Result<bool> {
    let mut is_cut_off = false;
    for id in Cutoff::ids_for(key) {
        is_cut_off |= draft.get::<Cutoff>(&id)?.is_some_and(|it| key.created <= it.time)
            && draft.has_changed::<Cutoff>(&id);
    }
    Ok(is_cut_off)
}

/// Whether the database has created, changed or deleted another key of the same user.
fn has_changed_sibling(draft: &mut Draft<'_>, key: &AccessKey) -> Result<bool> {
    let deleted = draft.list::<KeyOwner>(Some(&key.account))?;
    let siblings = draft.list::<AccessKey>(Some(&key.owner))?;
    Ok(siblings.iter().any(|it| draft.has_changed::<AccessKey>(&it.id))
        || deleted
            .iter()
            .any(|it| it.principal_id == key.owner && draft.has_changed::<KeyOwner>(&it.id())))
}

/// Checks an access key that only the lost history has.
///
/// The owner could not see the key after the loss, and so could not revoke it. If the key's user
/// has changed since, the key therefore returns inactive. `users` tells, by unique id, whether each
/// user has changed.
fn check_returning(
    draft: &mut Draft<'_>,
    merged: &mut Merged<AccessKey>,
    users: &BTreeMap<String, bool>,
) -> Result<()> {
    let Some(key) = merged.added().cloned() else { return Ok(()) };
    if is_cut_off(draft, &key)? {
        merged.result = None;
        return draft.report(&key, Effect::Left("the operator has revoked it since".into()));
    }

    let Some(has_changed) = users.get(&key.owner) else {
        merged.hold("its user no longer exists");
        return Ok(());
    };

    if key.active
        && !draft.is_decided()
        && (*has_changed || merged.has_changed || has_changed_sibling(draft, &key)?)
    {
        merged.result.iter_mut().for_each(AccessKey::deactivate);
        merged.flag("its user may have changed since, so it returns inactive");
    }
    Ok(())
}

/// Handles a key that the merge revokes. It ends the sessions that the key has obtained since the
/// loss, and reports the changes that the key and those sessions have made.
fn check_revoked(
    draft: &mut Draft<'_>,
    merged: &mut Merged<AccessKey>,
    calls: &InterimCalls,
    sessions: &[AccessKey],
) -> Result<()> {
    let Some(key) = merged.current.as_ref().filter(|_| !draft.is_decided()) else { return Ok(()) };

    let mut revoked = vec![key.id.clone()];
    for session in sessions {
        let source = session.session.as_ref().and_then(|it| it.source.as_ref());
        if source.is_some_and(|it| it.access_key_id == key.id)
            && draft.is_new::<AccessKey>(&session.id)
        {
            draft.apply(session.deletion())?;
            revoked.push(session.id.clone());
        }
    }

    if let Some(made) = calls.describe(&revoked) {
        merged.flag(format!("it is revoked again, but the changes that it made in the meantime stay, beginning with {made}"));
    }
    Ok(())
}

/// Whether the merge revokes a key that the database has, because the lost history revoked it.
fn is_revoked(key: &Merged<AccessKey>) -> bool {
    let is_active = |key: &Option<AccessKey>| key.as_ref().is_some_and(|it| it.active);
    key.current.is_some()
        && !is_active(&key.lost)
        && !is_active(&key.result)
        && (is_active(&key.base) || is_active(&key.current))
}

/// Merges the access keys of one account. `merged_entities` tells, by unique id, whether the
/// database has changed each entity that was just merged.
pub(super) fn plan(
    draft: &mut Draft<'_>,
    merged_entities: &BTreeMap<String, bool>,
    calls: &InterimCalls,
) -> Result<()> {
    let mut keys = draft.merge::<AccessKey>(&ACCESS_KEY)?;
    // Lost sessions do not return, because their holders can simply request new ones.
    keys.retain(|key| {
        key.current.is_some() || key.lost.as_ref().is_some_and(|lost| lost.session.is_none())
    });

    let mut users = BTreeMap::new();
    if let Some(AccessKey { account, .. }) = keys.iter().find_map(Merged::added) {
        users.insert(account.to_string(), false);
        for user in draft.list::<Entity>(Some(account))? {
            let known = merged_entities.get(&user.unique_id).copied();
            let has_changed = known.unwrap_or_else(|| draft.has_changed::<Entity>(&user.id()));
            users.insert(user.unique_id, has_changed);
        }
    }

    for key in &mut keys {
        let lost = key.lost.as_ref().map_or(0, |it| it.deactivations);
        key.adjust(|it| it.deactivations = it.deactivations.max(lost));
        // In a conflict, a key that the lost history revoked stays revoked until the decision.
        if key.is_conflict() && !key.lost.as_ref().is_some_and(|it| it.active) {
            key.result.iter_mut().filter(|it| it.active).for_each(AccessKey::deactivate);
        }
        check_returning(draft, key, &users)?;
    }

    let sessions =
        if keys.iter().any(is_revoked) { draft.list(Some(SESSIONS))? } else { Vec::new() };
    for key in &mut keys {
        if is_revoked(key) {
            check_revoked(draft, key, calls, &sessions)?;
        }
        match key.deleted().filter(|it| it.session.is_some() && !key.is_conflict()) {
            Some(session) => draft.apply(session.deletion())?,
            None => draft.accept(key)?,
        }
    }
    Ok(())
}
