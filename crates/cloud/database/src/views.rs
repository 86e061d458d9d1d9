//! In-memory copies of whole scopes, which a write updates one record at a time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use crate::engine::{Connection, Purpose};
use crate::error::within;
use crate::journal::Change;
use crate::journal::feed::unseen;
use crate::preload::LOAD_BYTES;
use crate::records::{BATCH_ROWS, Selection, select, select_many};
use crate::{Charge, Database, OnUse, Record, Result, Ticket, allocation, footprint, lock};

/// A scope with more outstanding changes is reloaded.
const MAX_CHANGED: usize = 10_000;
/// What this module needs for a scope.
const SCOPE_BYTES: usize = 1024;
const UPDATE_DEADLINE: Duration = Duration::from_secs(30);

/// What is derived from the records of one scope. Each update clones it, which must be cheap.
pub trait View: Clone + Default + Send + Sync + 'static {
    /// Such records must not change their scope.
    type Record: Record;

    /// Whether the view has the records of all scopes. It is then asked for as the scope `""`.
    const WHOLE_TABLE: bool = false;

    /// The records to read at once, at most the default. Large ones need fewer.
    const PAGE_ROWS: usize = BATCH_ROWS;

    /// Adds a record that the view does not have.
    fn insert(&mut self, record: Self::Record);

    /// Removes a record if the view has it.
    fn remove(&mut self, id: &str);

    /// Whether the view is known to have this version already, which spares replacing it.
    fn has(&self, _record: &Self::Record) -> bool {
        false
    }

    /// At least its memory. A view that returns zero is not bounded by [`OnUse`].
    fn footprint(&self) -> usize {
        0
    }

    /// Who is charged for that.
    fn owner<'a>(&'a self, scope: &'a str) -> &'a str {
        scope.split_once('/').map_or(scope, |(account, _)| account)
    }
}

/// The records themselves.
pub struct Sorted<R>(BTreeMap<Arc<str>, Arc<R>>, usize);

impl<R> Sorted<R> {
    /// In id order.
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

/// A view that has yet to be updated, unless no record was written since.
pub struct LastView<V> {
    /// It is current but for the records that were written.
    pub view: Arc<V>,
    changed: Arc<BTreeMap<String, u64>>,
}

impl<V> LastView<V> {
    /// Whether the record with this id was written since.
    #[must_use]
    pub fn is_outdated(&self, id: &str) -> bool {
        self.changed.contains_key(id)
    }

    /// The ids of the records that were written since.
    pub fn outdated_ids(&self) -> impl Iterator<Item = &str> {
        self.changed.keys().map(String::as_str)
    }
}

struct Scope<V> {
    state: Mutex<State<V>>,
    /// Lets one update run at a time. It keeps a load that was cancelled, for the next caller.
    load: tokio::sync::Mutex<Option<Load<V>>>,
}

struct State<V> {
    view: Option<Arc<V>>,
    /// The charge for `view`, unless a preloader accounts for it.
    ticket: Option<Ticket>,
    is_kept: bool,
    /// Counts notifications, and the arrivals of callers who want the latest view.
    clock: u64,
    /// When the last update of `view` began. It has every write from before.
    updated: u64,
    /// Records that were written, and when that was notified.
    changed: Arc<BTreeMap<String, u64>>,
    /// When everything was last invalidated.
    invalidated: u64,
}

struct Load<V> {
    view: V,
    after: String,
    invalidated: u64,
    /// Set once it was cancelled.
    ticket: Option<Ticket>,
}

/// An update in progress. When it ends in any way, what it leaves is charged.
struct Update<'a, V: View> {
    views: &'a Views<V>,
    name: &'a str,
    load: tokio::sync::MutexGuard<'a, Option<Load<V>>>,
    /// It is dropped after `load`, so that a cancelled load can give way too.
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

    /// The time after which an update must have begun to serve a caller who arrives now.
    fn arrive(&mut self, latest: bool) -> u64 {
        self.clock += u64::from(latest);
        self.clock
    }

    /// The view, if it serves a caller who arrived then.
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
    /// These scopes count as in use.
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

/// Drops a scope's view and its cancelled load. A scope in use must still receive notifications.
fn drop_view<V>(scopes: &Scopes<V>, name: &str) {
    let mut scopes = scopes.write().unwrap_or_else(PoisonError::into_inner);
    let Some(scope) = scopes.get(name).cloned() else { return };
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

    /// Loads and [keeps](Self::keep) a view for a [`crate::Preloader`], and returns its charge. One
    /// that is empty or too large is not kept.
    pub async fn preload(&self, name: &str) -> Result<Option<Charge>> {
        // Before the load, which would otherwise displace what was cached on use.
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

    /// What is in memory. It reads nothing.
    #[must_use]
    pub fn last(&self, scope: &str) -> Option<LastView<V>> {
        let scopes = self.scopes.read().unwrap_or_else(PoisonError::into_inner);
        let state = lock(&scopes.get(scope)?.state);
        Some(LastView { view: state.view.clone()?, changed: Arc::clone(&state.changed) })
    }

    /// The view with all writes of this process, and those of others up to a second ago. One that
    /// exceeds the limit of [`OnUse`] fails with [`crate::Error::TooLarge`].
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
            // Hash order is random. A scope in use stays, because it must receive notifications.
            let mut position = (0..8).cycle();
            scopes.retain(|_, scope| position.next() != Some(0) || Arc::strong_count(scope) > 1);
        }
        let (view, ticket, is_kept, clock, updated, changed, invalidated) = Default::default();
        let state = State { view, ticket, is_kept, clock, updated, changed, invalidated };
        let new = || Arc::new(Scope { state: Mutex::new(state), load: None.into() });
        Arc::clone(scopes.entry(name.into()).or_insert_with(new))
    }

    async fn update(&self, name: &str, latest: bool) -> Result<Arc<V>> {
        let scope = self.scope(name);
        let arrival = lock(&scope.state).arrive(latest);
        let turn = async { Ok(scope.load.lock().await) };
        let load = within(UPDATE_DEADLINE, "waiting for cached records", turn).await?;

        // Under steady writes no view is current for long, so waiters must not each want a newer one.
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

    async fn renew(
        &self,
        name: &str,
        scope: &Scope<V>,
        load: &mut Option<Load<V>>,
    ) -> Result<Arc<V>> {
        // The order matters: what the cursor has passed is in the state, what the state has is in
        // the snapshot, and the rest of the snapshot's writes are in its journal.
        let cursor = self.database.shared.feed.cursor();
        let (view, invalidated, clock, mut changed) = {
            let state = lock(&scope.state);
            let changed: BTreeSet<_> = state.changed.keys().cloned().collect();
            (state.view.clone(), state.invalidated, state.clock, changed)
        };
        if view.is_none() {
            self.database.on_use().admit_view(&Self::title(name))?;
        }
        let mut snapshot = self.database.shared.pool.connection();
        let only = (!V::WHOLE_TABLE).then_some(name);
        // Usually nothing was written, which one statement shows without a transaction.
        if let Some(view) = view.as_ref().filter(|_| changed.is_empty()) {
            let unseen = unseen(&mut snapshot, cursor.as_deref(), V::Record::TABLE, only).await?;
            if unseen.is_some_and(|ids| ids.is_empty()) {
                lock(&scope.state).updated = clock;
                return Ok(Arc::clone(view));
            }
        }
        snapshot.defer_begin(Purpose::Snapshot, "");
        let mut unseen = unseen(&mut snapshot, cursor.as_deref(), V::Record::TABLE, only).await?;
        load.take_if(|load| load.invalidated != invalidated || unseen.is_none());
        let mut view = if let Some(view) = view.filter(|_| unseen.is_some()) {
            view
        } else {
            if load.is_none() {
                (changed, unseen) = (BTreeSet::new(), None);
            }
            lock(&scope.state).view = None;
            let (view, after, ticket) = Default::default();
            let load = load.get_or_insert(Load { view, after, invalidated, ticket });
            load.finish(self, &mut snapshot, name).await?;
            Arc::new(load.view.clone())
        };
        changed.extend(unseen.into_iter().flatten());
        for ids in Vec::from_iter(changed).chunks(V::PAGE_ROWS) {
            let rows = select_many(&mut snapshot, V::Record::TABLE, ids).await?;
            let records: Vec<V::Record> = self.database.decode(&rows)?;
            let (view, mut outdated) = (Arc::make_mut(&mut view), BTreeSet::from_iter(ids));
            let own = records.into_iter().filter(|it| V::WHOLE_TABLE || it.scope() == name);
            let (known, new): (Vec<_>, Vec<_>) = own.partition(|it| view.has(it));
            for record in known {
                outdated.remove(&record.id());
            }
            outdated.into_iter().for_each(|id| view.remove(id));
            new.into_iter().for_each(|it| view.insert(it));
            self.check_size(name, view)?;
        }
        *load = None;
        let mut state = lock(&scope.state);
        if state.invalidated == invalidated {
            Arc::make_mut(&mut state.changed).retain(|_, notified| *notified > clock);
            state.view = Some(Arc::clone(&view));
            state.updated = clock;
            state.ticket = if state.is_kept { None } else { self.ticket(name, &view) };
        }
        Ok(view)
    }
}

impl<V: View> Load<V> {
    async fn finish(
        &mut self,
        views: &Views<V>,
        snapshot: &mut Connection,
        scope: &str,
    ) -> Result<()> {
        let (database, mut turn) = (&views.database, None);
        loop {
            if turn.is_none() && self.view.footprint() > LOAD_BYTES {
                let wait = async { Ok(database.on_use().large_load.lock().await) };
                turn = Some(within(UPDATE_DEADLINE, "waiting to load many records", wait).await?);
            }
            let page = if V::WHOLE_TABLE {
                Selection::Scan { after: &self.after, limit: V::PAGE_ROWS }
            } else {
                Selection::Page { scope, after: &self.after, limit: V::PAGE_ROWS }
            };
            let rows = select(snapshot, V::Record::TABLE, page).await?;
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
