//! Builds the writes that keep timers, deadlines and search entries consistent with a key or a
//! grant. API calls and `restore merge` both use these functions, so that they write the same
//! records.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Reads, Record as _, Result, Writes};

use super::deadline::Deadline;
use super::grant::{Grant, Retirable};
use super::key::Key;
use super::records::{KeyCount, Timer};
use super::search::SearchEntry;

/// Writes a key, with a timer for its next event.
pub(crate) fn save(key: &mut Key) -> Result<Writes> {
    save_with_timer(key, key.next_event())
}

pub(crate) fn save_with_timer(key: &mut Key, due: Option<UnixMillis>) -> Result<Writes> {
    let mut writes = set_timer(key, due)?;
    writes.put(&SearchEntry::of(key))?;
    writes.put(key)?;
    Ok(writes)
}

/// Names the records that [`save`] writes, so that a transaction can read them in advance. The list
/// is incomplete if the change moves the key's next event.
pub(crate) fn records_of(key: &Key) -> Reads {
    let times = Vec::from_iter(key.timer.into_iter().chain(key.next_event()));
    let timers = times.iter().map(|&due| Timer { due, key: key.id() }.id());
    let deadlines = times.iter().flat_map(|&due| Deadline::possible_ids(key, due));

    let reads = Reads::default().records::<Timer>(timers).records::<Deadline>(deadlines);
    reads.record::<SearchEntry>(SearchEntry::of(key).id()).record::<Key>(key.id())
}

/// Replaces the key's timer and deadline. The caller writes or deletes the key's own record.
pub(crate) fn set_timer(key: &mut Key, due: Option<UnixMillis>) -> Result<Writes> {
    let mut writes = Writes::default();
    if let Some(due) = std::mem::replace(&mut key.timer, due) {
        writes.delete::<Timer>(&Timer { due, key: key.id() }.id());
        Deadline::possible_ids(key, due).iter().for_each(|id| writes.delete::<Deadline>(id));
    }

    if let Some(due) = due {
        writes.put(&Timer { due, key: key.id() })?;
    }
    Deadline::of(key).iter().try_for_each(|it| writes.put(it))?;
    Ok(writes)
}

impl KeyCount {
    /// The ids of the counts that include `key`: that of its custom key store, if any, and then
    /// that of its account in its region.
    pub(crate) fn owners(key: &Key) -> impl Iterator<Item = String> + use<> {
        key.store.clone().into_iter().chain([key.scope()])
    }

    pub(crate) fn changed(owner: String, before: Option<&Self>, change: isize) -> Self {
        Self { owner, keys: before.map_or(0, |it| it.keys).saturating_add_signed(change) }
    }
}

pub(crate) fn save_grant(grant: &Grant) -> Result<Writes> {
    let mut writes = Writes::default();
    let terms = &grant.terms;
    writes.put(grant)?;
    if terms.retiring_principal.is_some() || terms.retiring_service_principal.is_some() {
        writes.put(&Retirable(grant.clone()))?;
    }
    Ok(writes)
}

pub(crate) fn remove_grant(id: &str) -> Writes {
    let mut writes = Writes::default();
    writes.delete::<Retirable>(id);
    writes.delete::<Grant>(id);
    writes
}
