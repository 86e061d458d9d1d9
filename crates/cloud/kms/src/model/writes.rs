//! What is written together with a key or a grant. Calls and the merge both take it from here.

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

/// The records that [`save`] writes, unless the key's next event changes.
pub(crate) fn records_of(key: &Key) -> Reads {
    let times = Vec::from_iter(key.timer.into_iter().chain(key.next_event()));
    let timers = times.iter().map(|&due| Timer { due, key: key.id() }.id());
    let deadlines = times.iter().flat_map(|&due| Deadline::possible_ids(key, due));

    let reads = Reads::default().records::<Timer>(timers).records::<Deadline>(deadlines);
    reads.record::<SearchEntry>(SearchEntry::of(key).id()).record::<Key>(key.id())
}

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
    /// The ids of the counts that include a key: its store's, and last its account's.
    pub(crate) fn owners(key: &Key) -> impl Iterator<Item = String> + use<> {
        key.store.clone().into_iter().chain([key.scope()])
    }

    pub(crate) fn changed(owner: String, before: Option<&Self>, change: isize) -> Self {
        Self { owner, keys: before.map_or(0, |it| it.keys).saturating_add_signed(change) }
    }
}

pub(crate) fn save_grant(grant: &Grant) -> Result<Writes> {
    let (mut writes, terms) = (Writes::default(), &grant.terms);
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
