//! In-memory copies of whole scopes, which a write updates one record at a time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use crate::engine::{Connection, Purpose};
use crate::error::within;
use crate::journal::Change;
use crate::journal::feed::unseen;
use crate::records::{BATCH_ROWS, Selection, select, select_many};
use crate::{Database, Record, Result, lock};

/// A scope with more outstanding changes is reloaded.
const MAX_CHANGED: usize = 10_000;
const UPDATE_DEADLINE: Duration = Duration::from_secs(30);

/// What is derived from the records of one scope. Each update clones it, which must be cheap.
pub trait View: Clone + Default + Send + Sync + 'static {
    /// Such records must not change their scope.
    type Record: Record;

    /// Whether the view has the records of all scopes. It is then asked for as the scope `""`.
    const WHOLE_TABLE: bool = false;

    /// Adds a record that the view does not have.
    fn insert(&mut self, record: Self::Record);

    /// Removes a record if the view has it.
    fn remove(&mut self, id: &str);

    /// Whether the view is known to have this version already, which spares replacing it.
    fn has(&self, _record: &Self::Record) -> bool {
        false
    }
}

/// The records themselves.
pub struct Sorted<R>(BTreeMap<Arc<str>, Arc<R>>);

impl<R> Sorted<R> {
    /// In id order.
    pub fn records(&self) -> impl ExactSizeIterator<Item = &R> + Clone {
        self.0.values().map(Arc::as_ref)
    }
}

impl<R> Default for Sorted<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R> Clone for Sorted<R> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<R: Record + 'static> View for Sorted<R> {
    type Record = R;

    fn insert(&mut self, record: R) {
        self.0.insert(record.id().into(), Arc::new(record));
    }

    fn remove(&mut self, id: &str) {
        self.0.remove(id);
    }
}

struct Scope<V> {
    state: Mutex<State<V>>,
    /// Lets one update run at a time. It keeps a load that was cancelled, for the next caller.
    load: tokio::sync::Mutex<Option<Load<V>>>,
}

struct State<V> {
    view: Option<Arc<V>>,
    /// Counts notifications.
    clock: u64,
    /// Records that were written, and when that was notified.
    changed: BTreeMap<String, u64>,
    /// When everything was last invalidated.
    invalidated: u64,
}

struct Load<V> {
    view: V,
    after: String,
    invalidated: u64,
}

impl<V> State<V> {
    fn note(&mut self, id: Option<&str>) {
        self.clock += 1;
        if let Some(id) = id.filter(|_| self.changed.len() < MAX_CHANGED) {
            self.changed.insert(id.into(), self.clock);
        } else {
            (self.view, self.invalidated) = (None, self.clock);
            self.changed.clear();
        }
    }

    fn current(&self) -> Option<Arc<V>> {
        self.view.clone().filter(|_| self.changed.is_empty())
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
        lock(&self.kept).insert(name.into(), scope);
    }

    /// Drops a scope's view, unless it is being updated.
    pub fn release(&self, name: &str) {
        lock(&self.kept).remove(name);
        let mut scopes = self.scopes.write().unwrap_or_else(PoisonError::into_inner);
        let is_idle = scopes.get(name).is_some_and(|scope| Arc::strong_count(scope) == 1);
        let scope = is_idle.then(|| scopes.remove(name));
        // Freeing a large view must not hold up the readers.
        drop((scopes, scope));
    }

    /// The view, if [`Self::get`] would not have to read anything.
    #[must_use]
    pub fn cached(&self, scope: &str) -> Option<Arc<V>> {
        lock(&self.scopes.read().unwrap_or_else(PoisonError::into_inner).get(scope)?.state)
            .current()
    }

    /// The last view, and the ids of the records that were written since.
    #[must_use]
    pub fn outdated(&self, scope: &str) -> Option<(Arc<V>, Vec<String>)> {
        let scopes = self.scopes.read().unwrap_or_else(PoisonError::into_inner);
        let state = lock(&scopes.get(scope)?.state);
        Some((state.view.clone()?, state.changed.keys().cloned().collect()))
    }

    /// The view with all writes of this process, and those of others up to a second ago.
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
        let state = State { view: None, clock: 0, changed: BTreeMap::new(), invalidated: 0 };
        let new = || Arc::new(Scope { state: Mutex::new(state), load: None.into() });
        Arc::clone(scopes.entry(name.into()).or_insert_with(new))
    }

    async fn update(&self, name: &str, latest: bool) -> Result<Arc<V>> {
        let scope = self.scope(name);
        let turn = async { Ok(scope.load.lock().await) };
        let mut load = within(UPDATE_DEADLINE, "waiting for cached records", turn).await?;
        let current = lock(&scope.state).current();
        if let Some(view) = current.filter(|_| !latest) {
            return Ok(view);
        }
        // The order matters: what the cursor has passed is in the state, what the state has is in
        // the snapshot, and the rest of the snapshot's writes are in its journal.
        let cursor = self.database.shared.feed.cursor();
        let (view, invalidated, clock, mut changed) = {
            let state = lock(&scope.state);
            let changed: BTreeSet<_> = state.changed.keys().cloned().collect();
            (state.view.clone(), state.invalidated, state.clock, changed)
        };
        let mut snapshot = self.database.shared.pool.acquire().await?;
        let only = (!V::WHOLE_TABLE).then_some(name);
        // Usually nothing was written, which one statement shows without a transaction.
        if let Some(view) = view.as_ref().filter(|_| changed.is_empty()) {
            let unseen = unseen(&mut snapshot, cursor.as_deref(), V::Record::TABLE, only).await?;
            if unseen.is_some_and(|ids| ids.is_empty()) {
                return Ok(Arc::clone(view));
            }
        }
        snapshot.begin(Purpose::Snapshot, "").await?;
        let mut unseen = unseen(&mut snapshot, cursor.as_deref(), V::Record::TABLE, only).await?;
        load.take_if(|load| load.invalidated != invalidated || unseen.is_none());
        let mut view = if let Some(view) = view.filter(|_| unseen.is_some()) {
            view
        } else {
            if load.is_none() {
                (changed, unseen) = (BTreeSet::new(), None);
            }
            lock(&scope.state).view = None;
            let load = load.get_or_insert_with(|| Load {
                view: V::default(),
                after: String::new(),
                invalidated,
            });
            load.finish(&self.database, &mut snapshot, name).await?;
            Arc::new(load.view.clone())
        };
        changed.extend(unseen.into_iter().flatten());
        for ids in Vec::from_iter(changed).chunks(BATCH_ROWS) {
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
        }
        *load = None;
        let mut state = lock(&scope.state);
        if state.invalidated == invalidated {
            state.changed.retain(|_, notified| *notified > clock);
            state.view = Some(Arc::clone(&view));
        }
        Ok(view)
    }
}

impl<V: View> Load<V> {
    async fn finish(
        &mut self,
        database: &Database,
        snapshot: &mut Connection,
        scope: &str,
    ) -> Result<()> {
        loop {
            let page = if V::WHOLE_TABLE {
                Selection::Scan { after: &self.after, limit: BATCH_ROWS }
            } else {
                Selection::Page { scope, after: &self.after, limit: BATCH_ROWS }
            };
            let rows = select(snapshot, V::Record::TABLE, page).await?;
            let records: Vec<V::Record> = database.decode(&rows)?;
            let complete = records.len() < BATCH_ROWS;
            if let Some(last) = records.last() {
                self.after = last.id();
            }
            records.into_iter().for_each(|record| self.view.insert(record));
            if complete {
                return Ok(());
            }
        }
    }
}
