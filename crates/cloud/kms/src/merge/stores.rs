//! Merges an account's custom key stores.

use casemate_database::{Draft, Merged, Record, Result, Shape};

use crate::model::external::ExternalStore;
use crate::model::records::{ConnectionState, KeyCount, Store};

const STORE: Shape = Shape {
    together: &[&["state", "error_code"], &["password", "next_password"]],
    derived: &["state", "error_code", "password", "next_password"],
    ..Shape::PLAIN
};
const EXTERNAL_STORE: Shape = Shape {
    together: &[&["state", "error_code"]],
    derived: &["state", "error_code"],
    ..Shape::PLAIN
};

/// Decides a merged store's connection state. The store is disconnected if either history
/// disconnected it. A failure since the loss is cleared, because the rolled-back password may have
/// caused it.
fn connection(
    base: Option<ConnectionState>,
    lost: ConnectionState,
    merged: ConnectionState,
) -> ConnectionState {
    match (lost, merged) {
        (ConnectionState::Disconnected, _) if base != Some(lost) => lost,
        (ConnectionState::Connected, ConnectionState::Failed) => lost,
        _ => merged,
    }
}

/// Combines the connection state and the passwords of a store that both histories have.
///
/// The cluster may have either history's password, depending on whether it was rolled back too. So
/// the lost password becomes `next_password`, and a login tries both.
fn combine(store: &mut Store, base: Option<&Store>, lost: &Store, current: &Store) {
    store.state = connection(base.map(|it| it.state), lost.state, store.state);
    store.error_code.take_if(|_| store.state != ConnectionState::Failed);

    let is_new =
        lost.password != current.password && base.is_none_or(|it| it.password != lost.password);
    let is_changing = store.next_password.is_some() && store.next_password == lost.next_password;
    if is_new && !is_changing {
        (store.password, store.next_password) =
            (current.password.clone(), Some(lost.password.clone()));
    }
}

/// Makes a store a conflict if it is disconnected in only one history, and nothing shows which
/// history changed that. The database's state stays, and the operator can choose the lost one.
fn check_connection<S: Clone>(
    merged: &mut Merged<S>,
    state: fn(&S) -> ConnectionState,
    copy_connection: fn(&mut S, &S),
) {
    let (Some(lost), Some(current)) = (&merged.lost, &merged.current) else { return };
    let is_disconnected = |store| state(store) == ConnectionState::Disconnected;
    if !merged.is_ambiguous || is_disconnected(lost) == is_disconnected(current) {
        return;
    }

    merged.result.iter_mut().for_each(|it| copy_connection(it, current));
    merged.alternative.iter_mut().for_each(|it| copy_connection(it, lost));
    merged.flag_ambiguity();
}

/// Runs the checks that both kinds of store share, and writes the result.
///
/// If a store's name has been taken, the store returns with its id as its name, because its keys
/// need it.
fn accept<S: Record + Clone>(
    draft: &mut Draft<'_>,
    mut merged: Merged<S>,
    name: fn(&mut S) -> &mut String,
    state: fn(&S) -> ConnectionState,
) -> Result<()> {
    if let Some(store) = merged.deleted()
        && draft.get::<KeyCount>(&store.id())?.is_some_and(|it| it.keys > 0)
    {
        merged.hold("the lost history deleted it, but it still has keys");
    }

    if merged.deleted().is_some_and(|it| Some(state(it)) != merged.base.as_ref().map(state)) {
        merged.hold("the lost history deleted it, but its connection has changed since");
    }

    if let (Some(base), Some(lost), None) = (&merged.base, &merged.lost, &merged.current)
        && state(base) != state(lost)
        && !merged.is_conflict()
    {
        merged.alternative.clone_from(&merged.lost);
        merged.hold("the lost history changed its connection, but it has been deleted since");
    }

    if let Some(store) = &mut merged.result {
        let id = store.id();
        let scope = store.scope();
        let mut names = Vec::from_iter(
            draft.list::<Store>(Some(&scope))?.into_iter().map(|it| (it.id, it.name)),
        );
        names.extend(
            draft.list::<ExternalStore>(Some(&scope))?.into_iter().map(|it| (it.id, it.name)),
        );
        if names.iter().any(|other| other.0 != id && other.1 == *name(store)) {
            *name(store) = id;
            merged.flag("its name is taken");
        }
    }

    merged.result.iter().try_for_each(|it| draft.put(it))?;
    draft.accept(&merged)
}

pub(super) fn plan(draft: &mut Draft<'_>) -> Result<()> {
    let stores = draft.merge::<Store>(&STORE)?;
    let external = draft.merge::<ExternalStore>(&EXTERNAL_STORE)?;

    // A store that is renamed or deleted frees its name for another.
    stores.iter().try_for_each(|it| free_name(draft, it))?;
    external.iter().try_for_each(|it| free_name(draft, it))?;

    for mut store in stores {
        if let (base, Some(lost), Some(current)) =
            (store.base.clone(), store.lost.clone(), store.current.clone())
        {
            store.adjust(|it| combine(it, base.as_ref(), &lost, &current));
        }
        check_connection(
            &mut store,
            |it| it.state,
            |to, from| (to.state, to.error_code) = (from.state, from.error_code.clone()),
        );
        if let Some(added) = store.added()
            && draft
                .list::<Store>(Some(&added.scope()))?
                .iter()
                .any(|it| it.lineage == added.lineage)
        {
            store.flag("another custom key store uses its cluster");
        }
        accept(draft, store, |it| &mut it.name, |it| it.state)?;
    }

    for mut store in external {
        if let [base, Some(lost)] =
            [&store.base, &store.lost].map(|version| version.as_ref().map(|it| it.state))
        {
            store.adjust(|it| {
                it.state = connection(base, lost, it.state);
                it.error_code.take_if(|_| it.state != ConnectionState::Failed);
            });
        }
        check_connection(
            &mut store,
            |it| it.state,
            |to, from| (to.state, to.error_code) = (from.state, from.error_code.clone()),
        );
        accept(draft, store, |it| &mut it.name, |it| it.state)?;
    }
    Ok(())
}

/// Writes a store's merged version in place of its current one, so that the later checks of names
/// see the state after the merge.
fn free_name<S: Record>(draft: &mut Draft<'_>, merged: &Merged<S>) -> Result<()> {
    let Some(current) = &merged.current else { return Ok(()) };
    draft.delete::<S>(&current.id());
    merged.result.iter().try_for_each(|it| draft.put(it))
}
