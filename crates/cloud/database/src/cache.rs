//! Bounded caches of values that are derived from records. A cache subscribes to the journal, and
//! evicts a value when one of its records is written.
//!
//! A value is either loaded on use, and can then be displaced by other values, or *kept* for a
//! preloader, which accounts for its memory and decides when to release it.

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

/// A value that was loaded on use, and the ticket for its memory charge.
type Used<V> = (Arc<V>, Option<Ticket>);

/// A load that concurrent callers of the same key share.
struct Shared<V> {
    /// The caller that loads holds the write lock, and the others wait to read.
    result: tokio::sync::RwLock<Option<Arc<V>>>,
    /// Set when a write that the load may have missed requires the value to be marked. See
    /// [`Cache::marking`].
    mark: OnceLock<fn(&V)>,
}

impl<V> Default for Shared<V> {
    fn default() -> Self {
        Self { result: None.into(), mark: OnceLock::new() }
    }
}

struct Entries<V> {
    /// The values that a preloader accounts for. They do not count towards the capacity, and only
    /// an invalidation or the preloader removes them.
    kept: HashMap<String, Arc<V>>,
    /// The values that were loaded on use.
    values: HashMap<String, Used<V>>,
    /// The loads in progress, by key. An invalidation removes the key from this map, so that the
    /// load's result is not stored and no later caller joins the load. Loads of other keys are
    /// unaffected, so one tenant's writes cannot keep another tenant's values out of the cache.
    loading: HashMap<String, Arc<Shared<V>>>,
    /// Values that were evicted to make room and have not been freed yet. Each insertion frees one.
    /// Freeing all at once would be charged to the account whose call filled the cache, and could
    /// throttle that account.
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

/// Keeps a load registered in `Entries::loading` until the load ends or is cancelled.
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
        // The map and this load hold two references. Any further one belongs to another caller.
        let others = Arc::strong_count(&std::mem::take(&mut self.ticket)) > 2;
        if current && !others {
            entries.loading.remove(self.key);
        }
    }
}

/// A cache of values that are derived from records. A write invalidates a value at once in the
/// process that writes, and within a second in the other processes.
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
        let weak = Arc::downgrade(&entries);
        let rules = rules.to_vec();
        database.shared.feed.subscribe(Box::new(move |changes| {
            let Some(entries) = weak.upgrade() else { return false };
            let mut entries = entries.write().unwrap_or_else(PoisonError::into_inner);
            Evict::for_each(&rules, changes, |key| entries.evict(key));
            true
        }));
        Self { entries, capacity, on_use: Arc::clone(database.on_use()), charge: None }
    }

    /// Also bounds the values by their memory, as computed by `charge`. Every cache needs this,
    /// unless its values are small and of a fixed size.
    #[must_use]
    pub fn charging(self, charge: fn(&V) -> Charge) -> Self {
        Self { charge: Some(charge), ..self }
    }

    /// Makes a write to `table` mark a value instead of evicting it: `mark` is called on the value
    /// whose key is the written record's scope. A value that is still being loaded is marked before
    /// any caller gets it.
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

    /// Charges for a value that was loaded on use. Returns `None` if this cache does not charge.
    fn ticket(&self, key: &str, value: &V) -> Option<Ticket> {
        let charge = (self.charge?)(value).with_key(key);
        let (entries, key) = (Arc::downgrade(&self.entries), key.to_owned());
        Some(self.on_use.charge(charge, move || {
            let Some(entries) = entries.upgrade() else { return };
            let mut entries = entries.write().unwrap_or_else(PoisonError::into_inner);

            // The charge may belong to a value that was displaced but has not been freed yet.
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

    /// Returns the cached value, and protects it from displacement. It then stays until it is
    /// invalidated or released.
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

    /// Returns the cached value, or else calls `load` and caches the result. Concurrent callers
    /// share one load, unless a write invalidated that load before they arrived. A result of `None`
    /// is neither cached nor shared.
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

        // The caller that gets the write lock does the loading, and the others wait for its result.
        let mut result = registered.ticket.result.try_write().ok();
        let shared = match &result {
            Some(earlier) => Option::clone(earlier),
            None => registered.ticket.result.read().await.clone(),
        };
        if let Some(value) = shared {
            registered.mark_if_due(&value);
            return Ok(Some(value));
        }

        // If the shared load has failed or found nothing, all its waiters get here and load
        // concurrently, not one after another.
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

    /// Registers a load for those `keys` that are not cached. The caller must read their records
    /// after this call, so that any write that the read misses invalidates the reservation.
    #[must_use]
    pub fn reserve<'a>(&'a self, keys: &'a [String]) -> Reservation<'a, V> {
        let missing = keys.iter().filter(|key| self.get(key).is_none());
        let loads = missing.map(|key| (key.as_str(), Load::start(&self.entries, key))).collect();
        Reservation { loads }
    }

    /// Loads and keeps the values for a [`crate::Preloader`], if each value is made from one
    /// record.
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
