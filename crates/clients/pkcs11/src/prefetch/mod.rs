//! Fetches the public attributes of a search's results together, and keeps them for a second.
//!
//! Programs list the objects and then read one attribute at a time, which would be one round trip
//! each. An object's attributes are kept and replaced as a whole, and a write drops only those of
//! the object that it changes.

mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_sdk::{AttributeType, Attributes, Buffer, Found, Refusal};
use cryptoki_sys::CK_OBJECT_HANDLE as Handle;

use self::sweep::{Run, Sweep};

/// Counted from before the request, so it bounds how late another client's change is seen.
const LIFETIME: Duration = Duration::from_secs(1);
const LISTED_MAX: usize = 16_384;
/// The results of all remembered searches, among which an object can occur several times.
const RESULTS_MAX: usize = 4 * LISTED_MAX;
const CHANGED_MAX: usize = 1_024;
const BYTES_MAX: usize = 8 << 20;
const UNKNOWN_NUMBERS_MAX: usize = 32;

pub(crate) type Values = Vec<Result<Buffer, Refusal>>;
type Page = Vec<(Handle, Found)>;

/// Later searches have greater ids.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SearchId(u64);

/// What to fetch for a read.
pub(crate) enum Fetch {
    Object,
    Run { search: SearchId, filter: Attributes, run: Run },
}

/// Taken before a request, so that what a change has overtaken is not kept.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    changes: u64,
    issued: Instant,
    generation: u64,
}

impl Ticket {
    /// Whether this request's reply is as good as one to a request with the ticket `now`.
    fn is_current(self, now: Self) -> bool {
        is_recent(self.issued, now.issued) && self.generation == now.generation
    }
}

fn is_recent(time: Instant, now: Instant) -> bool {
    now.saturating_duration_since(time) < LIFETIME
}

/// An object that a search has returned.
struct Listed {
    /// The last such search.
    search: SearchId,
    /// It causes one fetch for each search or change, so that a program which keeps reading it gets
    /// the HSM's answers after the second.
    may_fetch: bool,
}

struct Fetched {
    found: Found,
    ticket: Ticket,
    is_read: bool,
}

#[derive(Default)]
struct State {
    last_search: SearchId,
    searches: BTreeMap<SearchId, (Attributes, Sweep)>,
    /// How many results `searches` has.
    results: usize,
    listed: BTreeMap<Handle, Listed>,
    fetched: BTreeMap<Handle, Fetched>,
    /// An upper bound of the size of `fetched`.
    bytes: usize,
    /// Counts known changes of objects, logins and logouts.
    changes: u64,
    /// The count after each object's last change.
    changed: BTreeMap<Handle, u64>,
    /// Stands for the objects that are not in `changed`.
    all_changed: u64,
    /// Grows when the same request would get another reply: for another login, or with more types.
    generation: u64,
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
        self.state().map_or_else(|| State::default().ticket(now), |it| it.ticket(now))
    }

    pub(crate) fn begin_search(&self) -> SearchId {
        let Some(mut state) = self.state() else { return SearchId::default() };
        state.last_search.0 = state.last_search.0.wrapping_add(1);
        state.last_search
    }

    /// Notes that a search with `filter` has returned this page.
    pub(crate) fn list(&self, search: SearchId, filter: &Attributes, page: &[(Handle, Found)]) {
        let Some(mut state) = self.state().filter(|_| !page.is_empty()) else { return };
        state.note_listed(search, page);

        for &(handle, _) in page {
            // An object that was found by its new label must not report the old one.
            if state.fetched.get(&handle).is_some_and(|it| contradicts(&it.found, filter.iter())) {
                state.fetched.remove(&handle);
            }
        }

        state.searches.entry(search).or_insert_with(|| (filter.clone(), Sweep::new()));
        state
            .with_sweep(search, |sweep| references(page).into_iter().for_each(|it| sweep.list(it)));
    }

    /// Keeps a page that a search has brought along. Unless it `is_whole`, the search may have left
    /// out objects of the HSM's reply.
    pub(crate) fn keep_first_page(
        &self,
        search: SearchId,
        ticket: Ticket,
        page: Page,
        is_whole: bool,
    ) {
        let Some(mut state) = self.state() else { return };
        state.with_sweep(search, |sweep| {
            if is_whole {
                sweep.cover(&references(&page), ticket);
            } else {
                sweep.note_overlap(ticket);
            }
        });
        state.keep(ticket, page);
    }

    /// Keeps the reply to a [`Fetch::Run`].
    pub(crate) fn keep_run(&self, search: SearchId, run: &Run, ticket: Ticket, page: Page) {
        let Some(mut state) = self.state() else { return };
        state.with_sweep(search, |sweep| sweep.finish(run, &references(&page), ticket));
        state.keep(ticket, page);
    }

    /// Keeps the reply to a [`Fetch::Object`].
    pub(crate) fn keep(&self, ticket: Ticket, page: Page) {
        if let Some(mut state) = self.state() {
            state.keep(ticket, page);
        }
    }

    /// Keeps the attributes of new objects. If those are missing or have expired, the first read fetches them all.
    pub(crate) fn keep_new(&self, ticket: Ticket, mut page: Page) {
        let Some(mut state) = self.state() else { return };
        state.note_listed(SearchId::default(), &page);
        page.retain(|(_, found)| found.attributes.number(AttributeType::Class).is_some());
        state.keep(ticket, page);
    }

    /// `None` if the HSM must be asked.
    pub(crate) fn read(&self, handle: Handle, numbers: &[u64], now: Instant) -> Option<Values> {
        let mut state = self.state()?;
        let fetched =
            state.fetched.get_mut(&handle).filter(|it| is_recent(it.ticket.issued, now))?;
        let values = fetched.found.attribute_values(numbers);

        if !std::mem::replace(&mut fetched.is_read, true)
            && let Some(search) = state.listed.get(&handle).map(|it| it.search)
        {
            state.with_sweep(search, Sweep::note_read);
        }
        state.last_read = Some(now);
        values
    }

    /// What to fetch after [`Self::read`] has failed, if a fetch can help.
    pub(crate) fn plan(
        &self,
        handle: Handle,
        reference: u64,
        numbers: &[u64],
        now: Instant,
        handle_of: impl Fn(u64) -> Option<Handle>,
    ) -> Option<Fetch> {
        let state = &mut *self.state()?;
        let has_learned = state.learn(numbers);
        let now = state.ticket(now);
        let is_cached =
            |handle| state.fetched.get(&handle).is_some_and(|it| it.ticket.is_current(now));
        if is_cached(handle) {
            return None;
        }

        let listed = state.listed.get_mut(&handle).filter(|it| has_learned || it.may_fetch)?;
        listed.may_fetch = false;
        let search = listed.search;
        let Some((filter, sweep)) = state.searches.get_mut(&search) else {
            return Some(Fetch::Object);
        };
        let run = sweep.plan(reference, now, |it| handle_of(it).is_some_and(is_cached));
        Some(run.map_or(Fetch::Object, |run| Fetch::Run { search, filter: filter.clone(), run }))
    }

    /// Call it with the HSM's own answer to a read, or `None` if the read has failed. The program
    /// must not get older values afterwards.
    pub(crate) fn compare(&self, handle: Handle, numbers: &[u64], answer: Option<&Values>) {
        let Some(mut state) = self.state() else { return };
        let Some(Fetched { found, .. }) = state.fetched.get(&handle) else { return };
        let is_outdated = answer.is_none_or(|values| {
            let readable = numbers.iter().zip(values);
            contradicts(
                found,
                readable.filter_map(|(number, it)| Some((*number, it.as_deref().ok()?))),
            )
        });
        if is_outdated {
            state.note_change(handle);
        }
    }

    /// Call it after each write to an object, even a failed one.
    pub(crate) fn note_write(&self, handle: Handle) {
        if let Some(mut state) = self.state() {
            state.note_change(handle);
        }
    }

    /// Call it after a login or logout.
    pub(crate) fn invalidate(&self) {
        if let Some(mut state) = self.state() {
            state.outdate_requests();
            state.generation = state.generation.wrapping_add(1);
            state.fetched.clear();
            state.bytes = 0;
        }
    }
}

impl State {
    fn ticket(&self, now: Instant) -> Ticket {
        Ticket { changes: self.changes, issued: now, generation: self.generation }
    }

    fn note_listed(&mut self, search: SearchId, page: &[(Handle, Found)]) {
        if self.listed.len().saturating_add(page.len()) > LISTED_MAX {
            self.listed.clear();
        }
        let listed = page.iter().map(|(handle, _)| (*handle, Listed { search, may_fetch: true }));
        self.listed.extend(listed);
    }

    /// Changes a search's sweep, and forgets the oldest searches if there are too many results.
    fn with_sweep(&mut self, search: SearchId, change: impl FnOnce(&mut Sweep)) {
        let Some((_, sweep)) = self.searches.get_mut(&search) else { return };
        let others = self.results.saturating_sub(sweep.len());
        change(sweep);
        self.results = others.saturating_add(sweep.len());

        while self.results > RESULTS_MAX
            && let Some((_, (_, oldest))) = self.searches.pop_first()
        {
            self.results = self.results.saturating_sub(oldest.len());
        }
    }

    fn keep(&mut self, ticket: Ticket, page: Page) {
        let bytes: usize = page.iter().map(|(_, found)| size(found)).sum();
        if self.bytes.saturating_add(bytes) > BYTES_MAX {
            self.make_space(ticket.issued);
        }
        self.bytes = self.bytes.saturating_add(bytes);

        for (handle, found) in page {
            let changed = self.changed.get(&handle).copied().unwrap_or(self.all_changed);
            let has_newer =
                self.fetched.get(&handle).is_some_and(|it| it.ticket.issued > ticket.issued);
            if changed <= ticket.changes && !has_newer {
                self.fetched.insert(handle, Fetched { found, ticket, is_read: false });
            }
        }
    }

    /// Drops what has expired, or everything if that frees too little.
    fn make_space(&mut self, now: Instant) {
        self.fetched.retain(|_, it| is_recent(it.ticket.issued, now));
        self.bytes = self.fetched.values().map(|it| size(&it.found)).sum();
        if self.bytes > BYTES_MAX / 2 {
            self.fetched.clear();
            self.bytes = 0;
        }
    }

    fn note_change(&mut self, handle: Handle) {
        if self.changed.len() >= CHANGED_MAX {
            self.outdate_requests();
        }
        self.changes = self.changes.saturating_add(1);
        self.changed.insert(handle, self.changes);

        self.fetched.remove(&handle);
        if let Some(listed) = self.listed.get_mut(&handle) {
            listed.may_fetch = true;
        }
    }

    /// Keeps nothing of the replies that are under way.
    fn outdate_requests(&mut self) {
        self.changes = self.changes.saturating_add(1);
        self.all_changed = self.changes;
        self.changed.clear();
    }

    /// Returns whether one of `numbers` will be fetched from now on, and was not before.
    fn learn(&mut self, numbers: &[u64]) -> bool {
        let before = self.unknown_numbers.len();
        let unknown = numbers.iter().filter(|it| AttributeType::from_number(**it).is_none());
        self.unknown_numbers.extend(unknown.take(UNKNOWN_NUMBERS_MAX.saturating_sub(before)));

        let has_learned = self.unknown_numbers.len() > before;
        self.generation = self.generation.wrapping_add(has_learned.into());
        has_learned
    }
}

fn references(page: &[(Handle, Found)]) -> Vec<u64> {
    page.iter().filter_map(|(_, found)| found.object.reference()).collect()
}

fn size(found: &Found) -> usize {
    let overhead = size_of::<(u64, Vec<u8>)>();
    found.attributes.iter().map(|(_, value)| value.len().saturating_add(overhead)).sum()
}

/// Whether `found` would give another answer for one of these attributes.
fn contradicts<'a>(found: &Found, mut values: impl Iterator<Item = (u64, &'a [u8])>) -> bool {
    values.any(|(number, value)| {
        let kept = found.attribute_values(&[number]).and_then(|mut it| it.pop());
        kept.is_some_and(|it| it.as_deref().ok() != Some(value))
    })
}
