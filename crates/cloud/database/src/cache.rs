//! Bounded caches that the journal invalidates.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use crate::journal::Change;
use crate::{Charge, Database, Loaded, OnUse, Record, Ticket};

/// Which entry a write to a table invalidates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Evict {
    /// The entry whose key is the record's id.
    Id,
    /// The entry whose key is the record's scope. Such records must not change their scope.
    Scope,
    /// Every entry.
    All,
}

impl Evict {
    /// Calls `evict` with each key that `changes` invalidate, or with `None` for all keys.
    pub(crate) fn for_each(
        rules: &[(&str, Self)],
        changes: Option<&[Change]>,
        mut evict: impl FnMut(Option<&str>),
    ) {
        let Some(changes) = changes else { return evict(None) };
        for change in changes {
            for (_, rule) in rules.iter().filter(|(table, _)| *table == change.table) {
                evict(match rule {
                    Self::Id => Some(&change.id),
                    Self::Scope => Some(&change.scope),
                    Self::All => None,
                });
            }
        }
    }
}

/// A value that was loaded on use, and its charge.
type Used<V> = (Arc<V>, Option<Ticket>);

/// A load that several callers wait for.
struct Shared<V> {
    /// The caller that loads holds the write lock, and the others wait to read.
    result: tokio::sync::RwLock<Option<Arc<V>>>,
    /// Set by a write that the load may have missed. See [`Cache::marking`].
    mark: OnceLock<fn(&V)>,
}

impl<V> Default for Shared<V> {
    fn default() -> Self {
        Self { result: None.into(), mark: OnceLock::new() }
    }
}

struct Entries<V> {
    /// What a preloader accounts for. Nothing else displaces these.
    kept: HashMap<String, Arc<V>>,
    /// What was loaded on use, and is not kept.
    values: HashMap<String, Used<V>>,
    /// The keys that are being loaded. An invalidation removes its key, and the load is then not
    /// stored, and no later caller joins it. Loads of other keys go on, so one tenant's writes do not
    /// keep another's out.
    loading: HashMap<String, Arc<Shared<V>>>,
    /// Evicted to make room, and dropped one for each insertion. Dropping all at once would be
    /// charged to the account whose call filled the cache, and could throttle it.
    displaced: Vec<(String, Used<V>)>,
}

impl<V> Entries<V> {
    fn new() -> Self {
        Self {
            kept: HashMap::new(),
            values: HashMap::new(),
            loading: HashMap::new(),
            displaced: Vec::new(),
        }
    }

    fn get(&self, key: &str) -> Option<Arc<V>> {
        self.kept.get(key).or_else(|| Some(&self.values.get(key)?.0)).cloned()
    }

    fn insert(&mut self, key: String, value: Used<V>, capacity: usize) {
        if self.values.len() >= capacity {
            // Hash order is random, so this evicts a random eighth.
            let mut position = (0..8).cycle();
            self.displaced.extend(self.values.extract_if(|_, _| position.next() == Some(0)));
        }
        self.displaced.pop();
        self.values.insert(key, value);
    }

    fn mark(&self, key: &str, mark: fn(&V)) {
        if let Some(value) = self.get(key) {
            mark(&value);
        }
        if let Some(load) = self.loading.get(key) {
            load.mark.get_or_init(|| mark);
        }
    }

    fn evict(&mut self, key: Option<&str>) {
        if let Some(key) = key {
            self.kept.remove(key);
            self.values.remove(key);
            self.loading.remove(key);
        } else {
            self.displaced.clear();
            self.kept.clear();
            self.values.clear();
            self.loading.clear();
        }
    }
}

/// Registers a load until it ends or is cancelled.
struct Load<'a, V> {
    entries: &'a RwLock<Entries<V>>,
    key: &'a str,
    ticket: Arc<Shared<V>>,
}

impl<'a, V> Load<'a, V> {
    fn start(entries: &'a RwLock<Entries<V>>, key: &'a str) -> Self {
        let mut locked = entries.write().unwrap_or_else(PoisonError::into_inner);
        Self { entries, key, ticket: Arc::clone(locked.loading.entry(key.into()).or_default()) }
    }

    fn is_current(&self, entries: &Entries<V>) -> bool {
        entries.loading.get(self.key).is_some_and(|ticket| Arc::ptr_eq(ticket, &self.ticket))
    }

    fn mark_if_due(&self, value: &V) {
        if let Some(mark) = self.ticket.mark.get() {
            mark(value);
        }
    }
}

impl<V> Drop for Load<'_, V> {
    fn drop(&mut self) {
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        let current = self.is_current(&entries);
        let others = Arc::strong_count(&std::mem::take(&mut self.ticket)) > 2;
        if current && !others {
            entries.loading.remove(self.key);
        }
    }
}

/// Values derived from records. A write invalidates them at once in the writing process, and
/// within a second in the others.
pub struct Cache<V> {
    entries: Arc<RwLock<Entries<V>>>,
    capacity: usize,
    on_use: Arc<OnUse>,
    charge: Option<fn(&V) -> Charge>,
}

impl<V: Send + Sync + 'static> Cache<V> {
    /// `rules` lists the tables from which the values are derived. `capacity` bounds the values
    /// that are not [kept](Self::keep).
    #[must_use]
    pub fn new(database: &Database, capacity: usize, rules: &[(&'static str, Evict)]) -> Self {
        let entries = Arc::new(RwLock::new(Entries::new()));
        let (weak, rules) = (Arc::downgrade(&entries), rules.to_vec());
        database.shared.feed.subscribe(Box::new(move |changes| {
            let Some(entries) = weak.upgrade() else { return false };
            let mut entries = entries.write().unwrap_or_else(PoisonError::into_inner);
            Evict::for_each(&rules, changes, |key| entries.evict(key));
            true
        }));
        Self { entries, capacity, on_use: Arc::clone(database.on_use()), charge: None }
    }

    /// Also bounds the values by their memory. Only small values of a fixed size can do without.
    #[must_use]
    pub fn charging(self, charge: fn(&V) -> Charge) -> Self {
        Self { charge: Some(charge), ..self }
    }

    /// A write to `table` then calls `mark` on the value whose key is the record's scope, which
    /// stays cached. A value that is being loaded is marked before any caller gets it.
    #[must_use]
    pub fn marking(self, database: &Database, table: &'static str, mark: fn(&V)) -> Self {
        let weak = Arc::downgrade(&self.entries);
        database.shared.feed.subscribe(Box::new(move |changes| {
            let Some(entries) = weak.upgrade() else { return false };
            let entries = entries.read().unwrap_or_else(PoisonError::into_inner);
            for change in changes.into_iter().flatten().filter(|it| it.table == table) {
                entries.mark(&change.scope, mark);
            }
            true
        }));
        self
    }

    fn ticket(&self, key: &str, value: &V) -> Option<Ticket> {
        let charge = (self.charge?)(value).with_key(key);
        let (entries, key) = (Arc::downgrade(&self.entries), key.to_owned());
        Some(self.on_use.charge(charge, move || {
            let Some(entries) = entries.upgrade() else { return };
            let mut entries = entries.write().unwrap_or_else(PoisonError::into_inner);
            // The charge may be that of a value that waits to be dropped.
            let waiting = entries.displaced.iter().position(|(it, _)| *it == key);
            let waiting = waiting.map(|index| entries.displaced.swap_remove(index));
            let value = entries.values.remove(&key);
            drop((entries, waiting, value));
        }))
    }

    /// The cached value, if there is one.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Arc<V>> {
        self.entries.read().unwrap_or_else(PoisonError::into_inner).get(key)
    }

    /// The cached value, which from now on stays until it is invalidated or released.
    #[must_use]
    pub fn keep(&self, key: &str) -> Option<Arc<V>> {
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        let used = entries.values.remove_entry(key);
        entries.kept.extend(used.map(|(key, (value, _))| (key, value)));
        entries.get(key)
    }

    /// Drops a value that was kept.
    pub fn release(&self, key: &str) {
        let value = self.entries.write().unwrap_or_else(PoisonError::into_inner).kept.remove(key);
        // Freeing a large value must not hold up the readers.
        drop(value);
    }

    /// The cached value, or else the one that `load` finds. Concurrent callers share a load,
    /// unless a write invalidated it before they arrived. Absence is neither cached nor shared.
    pub async fn get_or_load<E, F: Future<Output = Result<Option<V>, E>>>(
        &self,
        key: &str,
        load: impl FnOnce() -> F,
    ) -> Result<Option<Arc<V>>, E> {
        if let Some(value) = self.get(key) {
            return Ok(Some(value));
        }
        // Boxing keeps the future of a cache hit small.
        Box::pin(self.load(key, load)).await
    }

    async fn load<E, F: Future<Output = Result<Option<V>, E>>>(
        &self,
        key: &str,
        load: impl FnOnce() -> F,
    ) -> Result<Option<Arc<V>>, E> {
        let registered = Load::start(&self.entries, key);
        let mut result = registered.ticket.result.try_write().ok();
        let shared = match &result {
            Some(earlier) => Option::clone(earlier),
            None => registered.ticket.result.read().await.clone(),
        };
        if let Some(value) = shared {
            registered.mark_if_due(&value);
            return Ok(Some(value));
        }

        // If that load has failed or found nothing, its waiters all load at once, and not in turn.
        let Some(value) = load().await?.map(Arc::new) else { return Ok(None) };
        self.store_used(&registered, &value);
        if let Some(result) = &mut result {
            **result = Some(Arc::clone(&value));
        }
        Ok(Some(value))
    }

    fn store_used(&self, load: &Load<'_, V>, value: &Arc<V>) {
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        load.mark_if_due(value);
        if load.is_current(&entries) && !entries.kept.contains_key(load.key) {
            let used = (Arc::clone(value), self.ticket(load.key, value));
            entries.insert(load.key.to_owned(), used, self.capacity);
        }
        drop(entries);
        self.on_use.make_room();
    }

    /// [Keeps](Self::keep) the cached value, and returns its charge.
    #[must_use]
    pub fn keep_charged(&self, key: &str) -> Option<Charge> {
        Some((self.charge?)(&*self.keep(key)?))
    }

    /// Announces a load of those `keys` that are not cached. Read their records afterwards.
    #[must_use]
    pub fn reserve<'a>(&'a self, keys: &'a [String]) -> Reservation<'a, V> {
        let missing = keys.iter().filter(|key| self.get(key).is_none());
        let loads = missing.map(|key| (key.as_str(), Load::start(&self.entries, key))).collect();
        Reservation { loads }
    }

    /// Loads values that consist of one record each, for a [`crate::Preloader`].
    pub async fn preload<R: Record>(
        &self,
        database: &Database,
        ids: &[String],
    ) -> crate::Result<Loaded>
    where
        V: From<R>,
    {
        let reservation = self.reserve(ids);
        for record in database.get_many::<R>(&reservation.keys()).await? {
            reservation.store(&record.id(), record.into());
        }
        Ok(ids.iter().map(|id| self.keep_charged(id)).collect())
    }
}

/// Keys that are being loaded ahead of use.
pub struct Reservation<'a, V> {
    loads: BTreeMap<&'a str, Load<'a, V>>,
}

impl<V> Reservation<'_, V> {
    /// The keys to load.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.loads.keys().map(|key| (*key).to_owned()).collect()
    }

    /// Keeps a value, unless a write has invalidated it since the reservation.
    pub fn store(&self, key: &str, value: V) {
        let Some(load) = self.loads.get(key) else { return };
        let mut entries = load.entries.write().unwrap_or_else(PoisonError::into_inner);
        if load.is_current(&entries) && entries.get(key).is_none() {
            load.mark_if_due(&value);
            entries.kept.insert(key.to_owned(), Arc::new(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_drops_one_value_for_each_that_it_takes() {
        let (mut entries, value) = (Entries::new(), Arc::new(()));
        for count in 1..=1_000 {
            entries.insert(count.to_string(), (Arc::clone(&value), None), 100);
            assert_eq!(Arc::strong_count(&value) - 1, count.min(100));
        }
    }
}
