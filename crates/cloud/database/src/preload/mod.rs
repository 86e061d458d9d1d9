//! Fills caches ahead of use, so that calls can be served while the database is unavailable.
//!
//! Each cache has a background task. The task scans the cache's table at the start and after a
//! *gap*, when the journal cannot tell what has changed, and it reloads each record that changes.
//! The cache still evicts a changed entry at once, so a revocation never waits for the reload.
//!
//! `ledger` tracks what one cache must load next. `memory` accounts for the entries of all caches,
//! and chooses the entries to *displace* when the limit is reached.

mod ledger;
pub(crate) mod memory;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::ledger::{Batch, Ledger};
use self::memory::{ENTRY_BYTES, Memory};
use crate::engine::Statement;
use crate::journal::Change;
use crate::records::BATCH_ROWS;
use crate::{Database, Evict, Result, allocation, lock};

/// The pause between two steps of a task, in which changes gather into a batch. It is also the
/// longest pause between two batches of a scan.
const PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
const OVERFLOW_RETRY: Duration = Duration::from_secs(300);
/// Records that were left out for lack of room are scanned for again only if at least 1/50 of the
/// memory is free.
const RETRY_DIVISOR: usize = 50;
/// A load should stop once it has loaded this much, so that room is made before the rest of its
/// batch is loaded.
pub(crate) const LOAD_BYTES: usize = 4 << 20;

/// The memory that a cache entry takes, and the owner to whom it is charged.
pub struct Charge {
    /// The owner of the entry, usually an account.
    pub owner: String,
    /// An upper bound on the entry's memory, without the `shared` parts.
    pub bytes: usize,
    /// The address and the size of each allocation that other entries may share. The owner is
    /// charged once for such a part, for as long as any of the owner's entries uses it.
    pub shared: Vec<(usize, usize)>,
    /// When the entry becomes useless. This is set for entries that expire, such as sessions.
    pub expires: Option<UnixMillis>,
}

impl Charge {
    /// Creates the charge for an entry that does not expire and shares nothing.
    #[must_use]
    pub fn new(owner: &str, bytes: usize) -> Self {
        Self { owner: owner.into(), bytes, shared: Vec::new(), expires: None }
    }

    /// Adds a shared part.
    #[must_use]
    pub fn sharing<T>(mut self, part: &Arc<T>, bytes: usize) -> Self {
        self.shared.push((Arc::as_ptr(part).addr(), bytes));
        self
    }

    /// What the entry costs if it shares nothing.
    #[must_use]
    pub fn total(&self) -> usize {
        self.bytes + self.shared.iter().map(|(_, bytes)| bytes).sum::<usize>()
    }

    /// Adds the memory for two copies of the entry's key: one in the cache and one in the
    /// accounting.
    pub(crate) fn with_key(self, key: &str) -> Self {
        Self { bytes: self.bytes + 2 * allocation(key.len() + 16), ..self }
    }
}

/// The result of a load: for each id in order, the charge for its entry, or `None` if the id has no
/// entry. The list may be shorter than the ids, and the preloader then asks for the rest again.
pub type Loaded = Vec<Option<Charge>>;

/// Describes a cache that a [`Preloader`] fills. `T` is the type that owns the cache.
pub struct Source<T> {
    /// The cache's name in the status and the metrics.
    pub name: &'static str,
    /// The table to scan. Its ids are the cache's keys, unless `rules` gives it `Evict::Scope`:
    /// then its scopes are.
    pub table: &'static str,
    /// The writes that invalidate an entry.
    pub rules: &'static [(&'static str, Evict)],
    /// Drops an entry for which there is no room.
    pub release: fn(&T, &str),
}

/// How far a cache is filled.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheState {
    /// The number of entries that were loaded ahead of use.
    pub entries: usize,
    /// The number of entries that would fit in the memory if all were of the smallest size.
    pub capacity: usize,
    /// An upper bound on the memory of the entries.
    pub bytes: usize,
    /// Whether the cache's table is being scanned.
    pub filling: bool,
    /// Whether changed records are yet to be reloaded.
    pub updating: bool,
    /// Whether records were left out for lack of room.
    pub overflows: bool,
    /// The owner of one of the records that were left out.
    pub affected_owner: Option<String>,
}

/// The state of one cache's preloading.
pub struct Preload {
    /// The cache's index in `Preloader::caches`.
    number: usize,
    name: &'static str,
    table: &'static str,
    rules: &'static [(&'static str, Evict)],
    release: Box<dyn Fn(&str) + Send + Sync>,
    ledger: Mutex<Ledger>,
    /// The accounting that all caches share. No other lock may be taken while this one is held.
    memory: Arc<Mutex<Memory>>,
    wake: Notify,
}

impl Preload {
    /// Whether `id` was cached until a gap in the journal emptied the cache, and the scan that
    /// refills the cache has not finished.
    #[must_use]
    pub fn is_reloading(&self, id: &str) -> bool {
        lock(&self.ledger).is_reloading(id)
    }

    fn state(&self) -> CacheState {
        let (entries, bytes) = lock(&self.memory).contents(self.number);
        CacheState { entries, bytes, ..lock(&self.ledger).state(UnixMillis::now()) }
    }

    /// Ends the charges for the entries that `changes` invalidate, and schedules their reload.
    fn note(&self, changes: Option<&[Change]>) {
        let mut ledger = lock(&self.ledger);
        Evict::for_each(self.rules, changes, |id| {
            match id {
                Some(id) => {
                    lock(&self.memory).set(self.number, id, None);
                    ledger.note_change(id);
                }
                None => ledger.note_gap(lock(&self.memory).clear(self.number)),
            }
            self.wake.notify_one();
        });
    }
}

/// Fills caches within one limit on their memory.
pub struct Preloader {
    database: Database,
    bytes_max: usize,
    memory: Arc<Mutex<Memory>>,
    caches: Mutex<Vec<Arc<Preload>>>,
}

impl Preloader {
    /// Creates a preloader for `bytes_max` of memory. Each cache can briefly exceed the limit by
    /// one load, because room is made after the load.
    #[must_use]
    pub fn new(database: &Database, bytes_max: usize) -> Arc<Self> {
        let memory = Arc::new(Mutex::new(Memory::new(bytes_max)));
        Arc::new(Self { database: database.clone(), bytes_max, memory, caches: Mutex::default() })
    }

    /// Starts a task that keeps a cache filled for as long as the current runtime lasts. `load` is
    /// called with `owner`, the ids to load, and the number of bytes after which it should stop.
    /// Tables are scanned one at a time, in the order in which this method was called.
    pub fn fill<T: Send + Sync + 'static, F: Future<Output = Result<Loaded>> + Send + 'static>(
        self: &Arc<Self>,
        Source { name, table, rules, release }: Source<T>,
        owner: &Arc<T>,
        load: fn(Arc<T>, Vec<String>, usize) -> F,
    ) -> Arc<Preload> {
        let mut caches = lock(&self.caches);
        let releaser = Arc::downgrade(owner);
        let cache = Arc::new(Preload {
            number: caches.len(),
            name,
            table,
            rules,
            release: Box::new(move |id| releaser.upgrade().iter().for_each(|it| release(it, id))),
            ledger: Mutex::new(Ledger::new()),
            memory: Arc::clone(&self.memory),
            wake: Notify::new(),
        });
        caches.push(Arc::clone(&cache));
        drop(caches);

        // The cache itself has subscribed earlier, so it evicts an entry before this subscriber
        // schedules the reload.
        let weak = Arc::downgrade(&cache);
        self.database.shared.feed.subscribe(Box::new(move |changes| {
            weak.upgrade().map(|cache| cache.note(changes)).is_some()
        }));

        let owner = Arc::clone(owner);
        let load: Load = Box::new(move |ids| Box::pin(load(Arc::clone(&owner), ids, LOAD_BYTES)));
        tokio::spawn(Task { all: Arc::clone(self), cache: Arc::clone(&cache), load }.run());
        cache
    }

    /// Returns the state of each cache by name, without waiting for the database.
    #[must_use]
    pub fn states(&self) -> BTreeMap<String, CacheState> {
        let state =
            |it: &Preload| CacheState { capacity: self.bytes_max / ENTRY_BYTES, ..it.state() };
        lock(&self.caches).iter().map(|it| (it.name.into(), state(it))).collect()
    }

    /// Adds each owner's bytes to `sums`.
    pub fn add_up(&self, sums: &mut BTreeMap<String, u64>) {
        lock(&self.memory).add_up(sums);
    }

    /// Charges for the entries that a cache has loaded, and then drops entries from any cache until
    /// the rest fit.
    fn charge(&self, cache: usize, ids: &[String], loaded: Loaded) {
        let mut memory = lock(&self.memory);
        for (id, charge) in ids.iter().zip(loaded) {
            memory.set(cache, id, charge.map(|it| it.with_key(id)));
        }

        let displaced = memory.make_room(UnixMillis::now());
        drop(memory);

        let caches = lock(&self.caches).clone();
        for entry in displaced {
            let cache = &caches[entry.cache];
            (cache.release)(&entry.id);
            lock(&cache.ledger).note_displaced(entry);
        }
    }

    fn has_room(&self) -> bool {
        lock(&self.memory).bytes() < self.bytes_max - self.bytes_max / RETRY_DIVISOR
    }
}

type Load = Box<dyn Fn(Vec<String>) -> crate::engine::Boxed<'static, Loaded> + Send + Sync>;

/// The background task that fills one cache.
struct Task {
    all: Arc<Preloader>,
    cache: Arc<Preload>,
    load: Load,
}

impl Task {
    async fn run(self) {
        let mut retried = Instant::now();
        loop {
            let pause = self.step().await.unwrap_or_else(|error| {
                tracing::debug!(cache = self.cache.name, %error, "cannot fill a cache");
                FAILURE_PAUSE
            });
            sleep(pause).await;

            let CacheState { filling, updating, .. } = self.cache.state();
            if !filling && !updating {
                timeout(OVERFLOW_RETRY, self.cache.wake.notified()).await.unwrap_or_default();
            }

            if retried.elapsed() >= OVERFLOW_RETRY && self.all.has_room() {
                lock(&self.cache.ledger).retry(UnixMillis::now());
                retried = Instant::now();
            }
        }
    }

    /// Loads one batch of changed records and one batch of the scan. Returns how long to pause.
    async fn step(&self) -> Result<Duration> {
        let changed = lock(&self.cache.ledger).take_changed();
        let mut pause = PAUSE;
        if let Some(batch) = changed {
            self.perform(&batch).await?;
            if batch.ids.len() == BATCH_ROWS {
                pause = Duration::ZERO;
            }
        }

        let scan = lock(&self.cache.ledger).scan();
        let Some((scan, after)) = scan.filter(|_| self.has_turn()) else { return Ok(pause) };

        let start = Instant::now();
        self.perform(&Batch { ids: self.ids_after(&after).await?, scan: Some(scan) }).await?;
        // Pausing for as long as the batch took lets the scan work about half of the time.
        Ok(pause.min(start.elapsed()))
    }

    /// Whether this cache is the first of those that need a scan. Only that cache may scan.
    fn has_turn(&self) -> bool {
        let caches = lock(&self.all.caches);
        caches.iter().find(|it| it.state().filling).is_some_and(|it| Arc::ptr_eq(it, &self.cache))
    }

    async fn ids_after(&self, after: &str) -> Result<Vec<String>> {
        let Preload { table, rules, .. } = *self.cache;
        let select = if rules.contains(&(table, Evict::Scope)) {
            // This query skips from one scope to the next in the index, whereas DISTINCT would
            // visit every record.
            format!(
                "WITH RECURSIVE scopes (name) AS (SELECT MIN(scope) FROM {table} WHERE scope > $1 \
                   UNION ALL SELECT (SELECT MIN(scope) FROM {table} WHERE scope > name) \
                   FROM scopes WHERE name IS NOT NULL) \
                 SELECT name FROM scopes WHERE name IS NOT NULL LIMIT {BATCH_ROWS}"
            )
        } else {
            format!("SELECT id FROM {table} WHERE id > $1 ORDER BY id LIMIT {BATCH_ROWS}")
        };
        let rows = self.all.database.read(Statement::new(select).text(after)).await?;
        rows.iter().map(|row| row.text(0).map(String::from)).collect()
    }

    async fn perform(&self, batch: &Batch) -> Result<()> {
        let result = self.load_all(&batch.ids).await;
        let mut ledger = lock(&self.cache.ledger);
        result.inspect_err(|_| ledger.fail(batch))?;
        ledger.settle(batch);
        Ok(())
    }

    /// Loads the entries for `ids`. If a batch contains a corrupt record, the remaining ids are
    /// loaded one at a time and the corrupt ones are skipped. A call that needs such a record still
    /// gets the error.
    async fn load_all(&self, mut ids: &[String]) -> Result<()> {
        let mut is_damaged = false;
        while !ids.is_empty() {
            let asked = if is_damaged { &ids[..1] } else { ids };
            let loaded = match (self.load)(asked.to_vec()).await {
                Err(error) if error.is_corrupt() && is_damaged => vec![None],
                Err(error) if error.is_corrupt() => {
                    is_damaged = true;
                    continue;
                }
                loaded => loaded?,
            };

            ids = &ids[loaded.len()..];
            self.all.charge(self.cache.number, asked, loaded);
        }
        Ok(())
    }
}
