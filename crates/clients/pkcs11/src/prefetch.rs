//! Fetches the public attributes of a search's results together, and keeps them for a second.
//!
//! Programs list the objects and then read one attribute at a time, which would be one round trip each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_sdk::{AttributeType, Attributes, Buffer, Found, Refusal};
use cryptoki_sys::CK_OBJECT_HANDLE as Handle;

/// Counted from before the request, so it bounds how late another client's change is seen.
const LIFETIME: Duration = Duration::from_secs(1);
/// The most objects that one read fetches.
const BATCH_MAX: usize = 256;
const LISTED_MAX: usize = 16_384;
const BYTES_MAX: usize = 8 << 20;
const UNKNOWN_NUMBERS_MAX: usize = 32;

pub(crate) type Values = Vec<Result<Buffer, Refusal>>;

/// Consecutive results of one search.
pub(crate) struct Batch {
    pub(crate) filter: Attributes,
    /// The reference before the first.
    pub(crate) after: u64,
    pub(crate) count: usize,
}

/// Taken before a request, so that a reply which an own write has overtaken is not kept.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    epoch: u64,
    issued: Instant,
    /// How many unknown attribute types had been noted.
    unknown_count: usize,
}

fn is_recent(time: Instant, now: Instant) -> bool {
    now.saturating_duration_since(time) < LIFETIME
}

/// An object that a search has returned.
struct Listed {
    batch: Arc<Batch>,
    /// Each causes one fetch, so that a program which keeps reading it does not keep fetching its batch.
    has_fetched: bool,
}

#[derive(Default)]
struct State {
    /// Counts writes, logins and logouts.
    epoch: u64,
    listed: BTreeMap<Handle, Listed>,
    fetched: BTreeMap<Handle, (Found, Ticket)>,
    /// An upper bound of the size of `fetched`.
    bytes: usize,
    /// When the program last read an attribute of a search's result.
    last_read: Option<Instant>,
    /// Attribute types that the program has asked for and that only a newer HSM could know.
    unknown_numbers: BTreeSet<u64>,
}

/// One token's prefetched attributes. It does no I/O.
pub(crate) struct Prefetch(Option<Mutex<State>>);

impl Prefetch {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self(is_enabled.then(Mutex::default))
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether a new search should bring the attributes along, because the program is reading them.
    pub(crate) fn is_in_use(&self, now: Instant) -> bool {
        self.state().and_then(|it| it.last_read).is_some_and(|read| is_recent(read, now))
    }

    /// The attribute types to fetch besides the known ones.
    pub(crate) fn unknown_numbers(&self) -> Vec<u64> {
        self.state().map(|it| it.unknown_numbers.iter().copied().collect()).unwrap_or_default()
    }

    pub(crate) fn ticket(&self, now: Instant) -> Ticket {
        let state = self.state();
        let epoch = state.as_ref().map_or(0, |it| it.epoch);
        let unknown_count = state.map_or(0, |it| it.unknown_numbers.len());
        Ticket { epoch, issued: now, unknown_count }
    }

    /// Notes that a search with `filter` has returned this page.
    pub(crate) fn list(&self, filter: &Attributes, page: &[(Handle, Found)]) {
        let Some(mut state) = self.state() else { return };
        if state.listed.len().saturating_add(page.len()) > LISTED_MAX {
            state.listed.clear();
        }

        for results in page.chunks(BATCH_MAX) {
            let first = results.first().and_then(|(_, found)| found.object.reference());
            let after = first.unwrap_or_default().saturating_sub(1);
            let batch = Arc::new(Batch { filter: filter.clone(), after, count: results.len() });
            let listed = || Listed { batch: Arc::clone(&batch), has_fetched: false };
            state.listed.extend(results.iter().map(|(handle, _)| (*handle, listed())));
        }
    }

    /// Keeps a page that was fetched with its public attributes.
    pub(crate) fn keep(&self, ticket: Ticket, page: Vec<(Handle, Found)>) {
        let Some(mut state) = self.state().filter(|it| it.epoch == ticket.epoch) else { return };
        let values = page.iter().flat_map(|(_, found)| found.attributes.iter());
        let bytes: usize =
            values.map(|(_, value)| value.len().saturating_add(size_of::<(u64, Vec<u8>)>())).sum();
        if state.bytes.saturating_add(bytes) > BYTES_MAX {
            state.drop_fetched();
        }

        state.bytes = state.bytes.saturating_add(bytes);
        let entries = page.into_iter().map(|(handle, found)| (handle, (found, ticket)));
        state.fetched.extend(entries);
    }

    /// `None` if the HSM must be asked.
    pub(crate) fn read(&self, handle: Handle, numbers: &[u64], now: Instant) -> Option<Values> {
        let mut state = self.state()?;
        let (found, _) = state.fetched.get(&handle).filter(|(_, it)| is_recent(it.issued, now))?;
        let values = found.attribute_values(numbers);
        state.last_read = Some(now);
        values
    }

    /// The batch to fetch after [`Self::read`] has failed, if that can help.
    pub(crate) fn take_batch(
        &self,
        handle: Handle,
        numbers: &[u64],
        now: Instant,
    ) -> Option<Arc<Batch>> {
        let mut state = self.state()?;
        let has_learned = state.learn(numbers);
        let is_current = |(_, ticket): &(Found, Ticket)| {
            is_recent(ticket.issued, now) && ticket.unknown_count == state.unknown_numbers.len()
        };
        if state.fetched.get(&handle).is_some_and(is_current) {
            return None;
        }

        let listed = state.listed.get_mut(&handle).filter(|it| has_learned || !it.has_fetched)?;
        listed.has_fetched = true;
        Some(Arc::clone(&listed.batch))
    }

    /// Call it after each write, even a failed one, and after a login or logout.
    pub(crate) fn invalidate(&self) {
        if let Some(mut state) = self.state() {
            state.epoch = state.epoch.wrapping_add(1);
            state.drop_fetched();
        }
    }
}

impl State {
    fn drop_fetched(&mut self) {
        self.fetched.clear();
        self.bytes = 0;
    }

    /// Returns whether one of `numbers` will be fetched from now on, and was not before.
    fn learn(&mut self, numbers: &[u64]) -> bool {
        let before = self.unknown_numbers.len();
        let unknown = numbers.iter().filter(|it| AttributeType::from_number(**it).is_none());
        self.unknown_numbers.extend(unknown.take(UNKNOWN_NUMBERS_MAX.saturating_sub(before)));
        self.unknown_numbers.len() > before
    }
}
