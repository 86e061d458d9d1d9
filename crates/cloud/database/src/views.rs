//! Views, which are in-memory copies of all records of a scope, or of data derived from them.
//!
//! Only the first use of a scope reads all its records. After a write, the next use reads only the
//! records that the journal lists as changed, whereas a `Cache` would reload the whole value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use crate::engine::{Connection, Purpose, Row};
use crate::error::within;
use crate::journal::Change;
use crate::journal::feed::unseen;
use crate::preload::LOAD_BYTES;
use crate::records::{BATCH_ROWS, Selection, Stored, found_rows, rows_by_id, select, select_many};
use crate::{Charge, Database, OnUse, Record, Result, Ticket, allocation, footprint, lock};

/// If more records of a scope have changed than this, its view is dropped and loaded again.
const MAX_CHANGED: usize = 10_000;
/// Bounds `State::recent`.
const RECENT_MAX: usize = 16;
/// The memory that this module's own state takes for each scope.
const SCOPE_BYTES: usize = 1024;
const UPDATE_DEADLINE: Duration = Duration::from_secs(30);

/// Data that is derived from the records of one scope. An update may clone the view, so cloning
/// must be cheap.
pub trait View: Clone + Default + Send + Sync + 'static {
    /// The type of the records. A record of this type must never change its scope.
    type Record: Record;

    /// Whether the view covers the records of all scopes. Callers then request it as the scope
    /// `""`.
    const WHOLE_TABLE: bool = false;

    /// How many records to read in one statement. Lower it for large records, and never raise it
    /// above the default.
    const PAGE_ROWS: usize = BATCH_ROWS;

    /// Adds a record that the view does not have.
    fn insert(&mut self, record: Self::Record);

    /// Removes a record if the view has it.
    fn remove(&mut self, id: &str);

    /// Whether the view is known to have this version of the record already. If so, an update does
    /// not replace the record.
    fn has(&self, _record: &Self::Record) -> bool {
        false
    }

    /// An upper bound on the view's memory. A view that returns zero is not bounded by [`OnUse`].
    fn footprint(&self) -> usize {
        0
    }

    /// The owner to whom the view's memory is charged. By default, this is the account with which
    /// the scope begins.
    fn owner<'a>(&'a self, scope: &'a str) -> &'a str {
        scope.split_once('/').map_or(scope, |(account, _)| account)
    }
}

/// A view that holds the records themselves, sorted by id.
pub struct Sorted<R>(BTreeMap<Arc<str>, Arc<R>>, usize);

impl<R> Sorted<R> {
    /// The records, in id order.
    pub fn records(&self) -> impl ExactSizeIterator<Item = &R> + Clone {
        self.0.values().map(Arc::as_ref)
    }
}

impl<R> Default for Sorted<R> {
    fn default() -> Self {
        Self(BTreeMap::new(), 0)
    }
}

impl<R> Clone for Sorted<R> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1)
    }
}

impl<R: Record + 'static> View for Sorted<R> {
    type Record = R;

    fn insert(&mut self, record: R) {
        let id = record.id();
        self.1 += sorted_footprint(&id, &record);
        self.0.insert(id.into(), Arc::new(record));
    }

    fn remove(&mut self, id: &str) {
        self.1 -= self.0.remove(id).map_or(0, |record| sorted_footprint(id, &*record));
    }

    fn footprint(&self) -> usize {
        self.1
    }
}

fn sorted_footprint<R: Record>(id: &str, record: &R) -> usize {
    allocation(id.len() + 16) + footprint::<R>(record)
}

/// The view that is in memory, and the ids of the records that were written since its last update.
pub struct LastView<V> {
    /// The view, which is current except for the outdated records.
    pub view: Arc<V>,
    changed: Arc<BTreeMap<String, u64>>,
}

impl<V> LastView<V> {
    /// Whether the record with this id was written since the view's last update.
    #[must_use]
    pub fn is_outdated(&self, id: &str) -> bool {
        self.changed.contains_key(id)
    }

    /// The ids of the records that were written since the view's last update.
    pub fn outdated_ids(&self) -> impl Iterator<Item = &str> {
        self.changed.keys().map(String::as_str)
    }
}

struct Scope<V> {
    state: Mutex<State<V>>,
    /// The lock lets one update run at a time. The value is the progress of a full load that was
    /// cancelled, which the next caller continues.
    load: tokio::sync::Mutex<Option<Load<V>>>,
}

struct State<V> {
    view: Option<Arc<V>>,
    /// The charge for `view`. A kept view has none, because a preloader accounts for it.
    ticket: Option<Ticket>,
    is_kept: bool,
    /// A logical clock, to which the fields below refer. It ticks for each notification of a
    /// change, and for each caller that asks for the latest view.
    clock: u64,
    /// The clock when the last update of `view` began. The view has every earlier write.
    updated: u64,
    /// The ids of the records that were written since, each with the clock at its notification.
    changed: Arc<BTreeMap<String, u64>>,
    /// Some ids that the journal listed at the last update. It lists them until a poll has passed
    /// their revision, so the next update is likely to read them again.
    recent: BTreeSet<String>,
    /// The clock when the whole view was last invalidated.
    invalidated: u64,
}

/// The progress of reading all records of a scope.
struct Load<V> {
    view: V,
    after: String,
    invalidated: u64,
    /// The charge for the partial view, which is set when the load is interrupted.
    ticket: Option<Ticket>,
}

/// An update in progress. If the update is cancelled or fails during a full load, dropping this
/// guard charges for the partial view that stays in memory.
struct Update<'a, V: View> {
    views: &'a Views<V>,
    name: &'a str,
    load: tokio::sync::MutexGuard<'a, Option<Load<V>>>,
    /// Makes room when dropped. It is declared after `load`, so that the lock is free by then and
    /// the partial view can itself be displaced.
    _room: MakeRoom<'a>,
}

struct MakeRoom<'a>(&'a OnUse);

impl Drop for MakeRoom<'_> {
    fn drop(&mut self) {
        self.0.make_room();
    }
}

impl<V: View> Drop for Update<'_, V> {
    fn drop(&mut self) {
        if let Some(load) = &mut *self.load {
            load.ticket = self.views.ticket(self.name, &load.view);
        }
    }
}

impl<V> State<V> {
    /// Notes a write to one record, or with `None` invalidates the whole view.
    fn note(&mut self, id: Option<&str>) {
        self.clock += 1;
        if let Some(id) = id.filter(|_| self.changed.len() < MAX_CHANGED) {
            Arc::make_mut(&mut self.changed).insert(id.into(), self.clock);
        } else {
            (self.view, self.ticket, self.invalidated) = (None, None, self.clock);
            self.changed = Arc::default();
        }
    }

    fn current(&self) -> Option<Arc<V>> {
        self.view.clone().filter(|_| self.changed.is_empty())
    }

    /// Registers a caller, and returns the clock at its arrival. Only an update that begins at that
    /// time or later is certain to be recent enough for the caller.
    fn arrive(&mut self, latest: bool) -> u64 {
        self.clock += u64::from(latest);
        self.clock
    }

    /// Returns the view if it is recent enough for a caller that arrived at `arrival`.
    fn view_for(&self, arrival: u64, latest: bool) -> Option<Arc<V>> {
        self.view
            .clone()
            .filter(|_| self.updated >= arrival || !latest && self.changed.is_empty())
    }
}

type Scopes<V> = RwLock<HashMap<String, Arc<Scope<V>>>>;

/// A bounded cache of views. Only the first use of a scope reads all its records.
pub struct Views<V> {
    database: Database,
    scopes: Arc<Scopes<V>>,
    /// A reference to each kept scope, which makes the scope count as in use and so prevents its
    /// eviction.
    kept: Mutex<HashMap<String, Arc<Scope<V>>>>,
    capacity: usize,
}

fn notify<V: View>(scopes: &Scopes<V>, changes: Option<&[Change]>) {
    let scopes = scopes.read().unwrap_or_else(PoisonError::into_inner);
    let Some(changes) = changes else {
        return scopes.values().for_each(|scope| lock(&scope.state).note(None));
    };
    for change in changes.iter().filter(|change| change.table == V::Record::TABLE) {
        if let Some(scope) = scopes.get(if V::WHOLE_TABLE { "" } else { change.scope.as_str() }) {
            lock(&scope.state).note(Some(&change.id));
        }
    }
}

/// Drops a scope's view, unless it is kept, and the progress of a cancelled load. The scope itself
/// stays in the map while it is in use, because it must still receive notifications.
fn drop_view<V>(scopes: &Scopes<V>, name: &str) {
    let mut scopes = scopes.write().unwrap_or_else(PoisonError::into_inner);
    let Some(scope) = scopes.get(name).cloned() else { return };

    // The map and this function hold two references. Any further one means that it is in use.
    if Arc::strong_count(&scope) == 2 {
        scopes.remove(name);
    }

    // Freeing a large view must not hold up the readers.
    drop(scopes);
    let mut state = lock(&scope.state);
    let view = if state.is_kept { None } else { state.view.take() };
    if view.is_some() {
        state.note(None);
    }
    drop(state);

    drop(scope.load.try_lock().map(|mut load| load.take()));
}

impl<V: View> Views<V> {
    /// Holds up to about `capacity` scopes besides those that are [kept](Self::keep).
    #[must_use]
    pub fn new(database: &Database, capacity: usize) -> Self {
        let scopes = Arc::new(Scopes::<V>::default());
        let weak = Arc::downgrade(&scopes);
        database.shared.feed.subscribe(Box::new(move |changes| {
            weak.upgrade().map(|scopes| notify(&scopes, changes)).is_some()
        }));
        Self { database: database.clone(), scopes, kept: Mutex::default(), capacity }
    }

    /// Protects a scope's view from being displaced, until it is released.
    pub fn keep(&self, name: &str) {
        let scope = self.scope(name);
        let mut state = lock(&scope.state);
        (state.is_kept, state.ticket) = (true, None);
        drop(state);
        lock(&self.kept).insert(name.into(), scope);
    }

    /// Drops a scope's view.
    pub fn release(&self, name: &str) {
        self.stop_keeping(name);
        drop_view(&self.scopes, name);
    }

    fn stop_keeping(&self, name: &str) {
        let kept = lock(&self.kept).remove(name);
        kept.into_iter().for_each(|scope| lock(&scope.state).is_kept = false);
    }

    /// Loads and [keeps](Self::keep) a view for a [`crate::Preloader`], and returns its charge. A
    /// view that is empty or too large is not kept, and has no charge.
    pub async fn preload(&self, name: &str) -> Result<Option<Charge>> {
        // The view is kept before it is loaded. Otherwise the load would be charged as cached on
        // use, and would displace other entries there.
        self.keep(name);
        let charge = match self.get(name).await {
            Err(crate::Error::TooLarge(_)) => None,
            view => Self::charge(name, &*view?),
        };
        if charge.is_none() {
            self.stop_keeping(name);
        }
        Ok(charge)
    }

    fn charge(name: &str, view: &V) -> Option<Charge> {
        let bytes = Some(view.footprint()).filter(|bytes| *bytes > 0)?;
        Some(Charge::new(view.owner(name), bytes + SCOPE_BYTES))
    }

    fn ticket(&self, name: &str, view: &V) -> Option<Ticket> {
        let charge = Self::charge(name, view)?.with_key(name);
        let (scopes, name) = (Arc::downgrade(&self.scopes), name.to_owned());
        let release = move || scopes.upgrade().iter().for_each(|it| drop_view(it, &name));
        Some(self.database.on_use().charge(charge, release))
    }

    /// Fails if `view` has outgrown the memory for what is cached on use.
    fn check_size(&self, name: &str, view: &V) -> Result<()> {
        let on_use = self.database.on_use();
        if view.footprint() <= on_use.limit() {
            return Ok(());
        }
        Err(on_use.refuse_view(Self::title(name), view.owner(name)))
    }

    fn title(name: &str) -> String {
        format!("{} {name}", V::Record::TABLE)
    }

    /// The view, if [`Self::get`] would not have to read anything.
    #[must_use]
    pub fn cached(&self, scope: &str) -> Option<Arc<V>> {
        lock(&self.scopes.read().unwrap_or_else(PoisonError::into_inner).get(scope)?.state)
            .current()
    }

    /// Returns the view that is in memory, even if it is outdated, without reading the database.
    #[must_use]
    pub fn last(&self, scope: &str) -> Option<LastView<V>> {
        let scopes = self.scopes.read().unwrap_or_else(PoisonError::into_inner);
        let state = lock(&scopes.get(scope)?.state);
        Some(LastView { view: state.view.clone()?, changed: Arc::clone(&state.changed) })
    }

    /// Returns the view with all writes of this process, and those of other processes up to a
    /// second ago. A view that exceeds the limit of [`OnUse`] fails with
    /// [`crate::Error::TooLarge`].
    pub async fn get(&self, scope: &str) -> Result<Arc<V>> {
        match self.cached(scope) {
            Some(view) => Ok(view),
            None => Box::pin(self.update(scope, false)).await,
        }
    }

    /// The view with every write that was committed before this call.
    pub async fn latest(&self, scope: &str) -> Result<Arc<V>> {
        Box::pin(self.update(scope, true)).await
    }

    fn scope(&self, name: &str) -> Arc<Scope<V>> {
        let capacity = self.capacity + lock(&self.kept).len();
        let mut scopes = self.scopes.write().unwrap_or_else(PoisonError::into_inner);

        if scopes.len() >= capacity && !scopes.contains_key(name) {
            // Hash order is random, so this evicts a random eighth of the scopes. A scope in use
            // stays, because it must receive notifications.
            let mut position = (0..8).cycle();
            scopes.retain(|_, scope| position.next() != Some(0) || Arc::strong_count(scope) > 1);
        }

        let (view, ticket, is_kept, clock, updated, changed, invalidated) = Default::default();
        let recent = BTreeSet::new();
        let state = State { view, ticket, is_kept, clock, updated, changed, recent, invalidated };
        let new = || Arc::new(Scope { state: Mutex::new(state), load: None.into() });
        Arc::clone(scopes.entry(name.into()).or_insert_with(new))
    }

    async fn update(&self, name: &str, latest: bool) -> Result<Arc<V>> {
        let scope = self.scope(name);
        let arrival = lock(&scope.state).arrive(latest);
        let turn = async { Ok(scope.load.lock().await) };
        let load = within(UPDATE_DEADLINE, "waiting for cached records", turn).await?;

        // An update that ran while this caller waited may be recent enough. Under steady writes no
        // view stays current for long, so requiring a current one would make every waiter run an
        // update of its own.
        let shared = lock(&scope.state).view_for(arrival, latest);
        if let Some(view) = shared {
            return Ok(view);
        }

        let mut update =
            Update { views: self, name, load, _room: MakeRoom(self.database.on_use()) };
        let updated = self.renew(name, &scope, &mut update.load).await;
        if matches!(updated, Err(crate::Error::TooLarge(_))) {
            *update.load = None;
            lock(&scope.state).note(None);
        }
        updated
    }

    /// Brings a scope's view up to date. It reads only the changed records if the journal lists
    /// them, and otherwise all records.
    async fn renew(
        &self,
        name: &str,
        scope: &Scope<V>,
        load: &mut Option<Load<V>>,
    ) -> Result<Arc<V>> {
        // The cursor, the state and the snapshot must be taken in this order, so that no write is
        // missed. Every write before the cursor has then been notified to the state, the snapshot
        // contains every write that the state lists, and the snapshot's own journal lists the
        // writes after the cursor.
        let cursor = self.database.shared.feed.cursor();
        let (view, invalidated, clock, mut changed, recent) = {
            let state = lock(&scope.state);
            let changed: BTreeSet<_> = state.changed.keys().cloned().collect();
            (state.view.clone(), state.invalidated, state.clock, changed, state.recent.clone())
        };
        if view.is_none() {
            self.database.on_use().admit_view(&Self::title(name))?;
        }

        let (table, cursor) = (V::Record::TABLE, cursor.as_deref());
        let mut snapshot = self.database.shared.pool.connection();
        let only = (!V::WHOLE_TABLE).then_some(name);

        // Usually nothing was written. One statement can show that, without opening a snapshot.
        let mut expected = Vec::from_iter(changed.union(&recent).cloned());
        if let Some(view) = view.as_ref().filter(|_| expected.is_empty()) {
            let (unseen, _) = unseen(&mut snapshot, cursor, table, only, None).await?;
            if unseen.is_some_and(|ids| ids.is_empty()) {
                lock(&scope.state).updated = clock;
                return Ok(Arc::clone(view));
            }
        }

        // The round trip that reads the journal also reads the rows that are likely to be needed.
        if view.is_none() || expected.len() > V::PAGE_ROWS {
            expected.clear();
        }
        let starts_load = view.is_none() && load.is_none();
        let ahead = if starts_load {
            Load::<V>::page(name, "").statement(table)
        } else {
            (!expected.is_empty()).then(|| rows_by_id(table, &expected))
        };
        snapshot.defer_begin(Purpose::Snapshot, "");
        let (mut unseen, ahead) = unseen(&mut snapshot, cursor, table, only, ahead).await?;
        let recent = BTreeSet::from_iter(unseen.iter().flatten().take(RECENT_MAX).cloned());
        load.take_if(|load| load.invalidated != invalidated || unseen.is_none());

        // Without a view, or if the journal cannot tell what has changed, the whole scope is read.
        let mut view = if let Some(view) = view.filter(|_| unseen.is_some()) {
            view
        } else {
            if load.is_none() {
                (changed, unseen) = (BTreeSet::new(), None);
            }
            lock(&scope.state).view = None;
            let (view, after, ticket) = Default::default();
            let load = load.get_or_insert(Load { view, after, invalidated, ticket });
            load.finish(self, &mut snapshot, name, starts_load.then_some(&ahead[..])).await?;
            Arc::new(load.view.clone())
        };

        changed.extend(unseen.into_iter().flatten());
        for ids in Vec::from_iter(changed).chunks(V::PAGE_ROWS) {
            let rows = if ids.iter().all(|id| expected.contains(id)) {
                found_rows(ids, &ahead)?
            } else {
                select_many(&mut snapshot, table, ids).await?
            };
            self.replace(Arc::make_mut(&mut view), name, ids, &rows)?;
        }

        // A view that was invalidated meanwhile is returned to this caller, but not cached.
        *load = None;
        let mut state = lock(&scope.state);
        if state.invalidated == invalidated {
            Arc::make_mut(&mut state.changed).retain(|_, notified| *notified > clock);
            state.view = Some(Arc::clone(&view));
            state.updated = clock;
            state.recent = recent;
            state.ticket = if state.is_kept { None } else { self.ticket(name, &view) };
        }
        Ok(view)
    }

    /// Replaces the records `ids` in a view with their current `rows`, or removes those without one.
    fn replace(&self, view: &mut V, name: &str, ids: &[String], rows: &[Stored]) -> Result<()> {
        let records: Vec<V::Record> = self.database.decode(rows)?;
        let mut outdated = BTreeSet::from_iter(ids);
        let own = records.into_iter().filter(|it| V::WHOLE_TABLE || it.scope() == name);
        let (known, new): (Vec<_>, Vec<_>) = own.partition(|it| view.has(it));

        for record in known {
            outdated.remove(&record.id());
        }
        outdated.into_iter().for_each(|id| view.remove(id));
        new.into_iter().for_each(|it| view.insert(it));
        self.check_size(name, view)
    }
}

impl<V: View> Load<V> {
    const fn page<'a>(scope: &'a str, after: &'a str) -> Selection<'a> {
        if V::WHOLE_TABLE {
            Selection::Scan { after, limit: V::PAGE_ROWS }
        } else {
            Selection::Page { scope, after, limit: V::PAGE_ROWS }
        }
    }

    /// Reads the remaining records of the scope into the view, page by page. `first_page` is the
    /// answer for the next page, if that has been read already.
    async fn finish(
        &mut self,
        views: &Views<V>,
        snapshot: &mut Connection,
        scope: &str,
        mut first_page: Option<&[Row]>,
    ) -> Result<()> {
        let database = &views.database;
        let mut turn = None;
        loop {
            if turn.is_none() && self.view.footprint() > LOAD_BYTES {
                let wait = async { Ok(database.on_use().large_load.lock().await) };
                turn = Some(within(UPDATE_DEADLINE, "waiting to load many records", wait).await?);
            }

            let page = Self::page(scope, &self.after);
            let rows = match first_page.take() {
                Some(answer) => page.complete(snapshot, V::Record::TABLE, answer).await?,
                None => select(snapshot, V::Record::TABLE, page).await?,
            };
            let records: Vec<V::Record> = database.decode(&rows)?;

            let complete = records.len() < V::PAGE_ROWS;
            if let Some(last) = records.last() {
                self.after = last.id();
            }
            records.into_iter().for_each(|record| self.view.insert(record));
            views.check_size(scope, &self.view)?;

            if complete {
                database.on_use().note_loaded(&Views::<V>::title(scope));
                return Ok(());
            }
        }
    }
}
