//! Fills caches ahead of use, so that calls are served while the database is not.
//!
//! A task for each cache scans its table at the start and after a gap in the journal, and reloads
//! each record that changes. The cache itself still evicts at once, so no revocation is undone.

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

/// Lets changes gather into a batch. No pause between the batches of a scan is longer.
const PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
const OVERFLOW_RETRY: Duration = Duration::from_secs(300);
/// What was left out is looked for again once this part of the memory is free.
const RETRY_DIVISOR: usize = 50;
/// A load ends early at this size, so that room is made before the rest of its batch is loaded.
pub(crate) const LOAD_BYTES: usize = 4 << 20;

/// What an entry costs, and whom.
pub struct Charge {
    /// Usually an account.
    pub owner: String,
    /// At least its memory, without the `shared` parts.
    pub bytes: usize,
    /// The address and the size of each part that other entries may have too. The owner pays for
    /// it once, for as long as any of its entries has it.
    pub shared: Vec<(usize, usize)>,
    /// When a session becomes useless.
    pub expires: Option<UnixMillis>,
}

impl Charge {
    /// For an entry that does not expire.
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

    /// Adds the two copies that the cache and its accounting keep of the entry's key.
    pub(crate) fn with_key(self, key: &str) -> Self {
        Self { bytes: self.bytes + 2 * allocation(key.len() + 16), ..self }
    }
}

/// For each id in order, the charge for its entry, or `None` if it gets none. The list may end
/// after any id, and the rest is then asked for again.
pub type Loaded = Vec<Option<Charge>>;

/// A cache of a `T`, to fill.
pub struct Source<T> {
    /// Its name in the status and the metrics.
    pub name: &'static str,
    /// The table whose ids are the cache's keys, or whose scopes are if its rule says so.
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
    /// The entries that were loaded ahead of use.
    pub entries: usize,
    /// No more entries could fit in the memory, however small.
    pub capacity: usize,
    /// At least their memory.
    pub bytes: usize,
    /// Whether its table is being scanned.
    pub filling: bool,
    /// Whether changed records are yet to be reloaded.
    pub updating: bool,
    /// Whether records were left out for lack of room.
    pub overflows: bool,
    /// The owner of one of those records.
    pub affected_owner: Option<String>,
}

/// The filling of one cache.
pub struct Preload {
    /// Its position among the caches.
    number: usize,
    name: &'static str,
    table: &'static str,
    rules: &'static [(&'static str, Evict)],
    release: Box<dyn Fn(&str) + Send + Sync>,
    ledger: Mutex<Ledger>,
    /// Of all caches. No other lock is taken while it is held.
    memory: Arc<Mutex<Memory>>,
    wake: Notify,
}

impl Preload {
    /// Whether `id` was cached until a gap in the journal, after which the cache is not yet refilled.
    #[must_use]
    pub fn is_reloading(&self, id: &str) -> bool {
        lock(&self.ledger).is_reloading(id)
    }

    fn state(&self) -> CacheState {
        let (entries, bytes) = lock(&self.memory).contents(self.number);
        CacheState { entries, bytes, ..lock(&self.ledger).state(UnixMillis::now()) }
    }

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
    /// Each cache can exceed `bytes_max` by one load, until room is made for that.
    #[must_use]
    pub fn new(database: &Database, bytes_max: usize) -> Arc<Self> {
        let memory = Arc::new(Mutex::new(Memory::new(bytes_max)));
        Arc::new(Self { database: database.clone(), bytes_max, memory, caches: Mutex::default() })
    }

    /// Keeps a cache filled for as long as the current runtime lasts. `load` gets `owner`, ids and
    /// the bytes after which it should stop. Tables are scanned one at a time, in the order of these
    /// calls.
    pub fn fill<T: Send + Sync + 'static, F: Future<Output = Result<Loaded>> + Send + 'static>(
        self: &Arc<Self>,
        Source { name, table, rules, release }: Source<T>,
        owner: &Arc<T>,
        load: fn(Arc<T>, Vec<String>, usize) -> F,
    ) -> Arc<Preload> {
        let (mut caches, releaser) = (lock(&self.caches), Arc::downgrade(owner));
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
        // The cache has subscribed earlier, so it evicts an entry before this reloads it.
        let weak = Arc::downgrade(&cache);
        self.database.shared.feed.subscribe(Box::new(move |changes| {
            weak.upgrade().map(|cache| cache.note(changes)).is_some()
        }));
        let owner = Arc::clone(owner);
        let load: Load = Box::new(move |ids| Box::pin(load(Arc::clone(&owner), ids, LOAD_BYTES)));
        tokio::spawn(Task { all: Arc::clone(self), cache: Arc::clone(&cache), load }.run());
        cache
    }

    /// Each cache's state, by name. It does not wait.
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

    /// Enters what a cache has loaded, and drops from any cache what then does not fit.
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

    /// Loads a batch of changes and a batch of the scan. Returns how long to pause.
    async fn step(&self) -> Result<Duration> {
        let (changed, mut pause) = (lock(&self.cache.ledger).take_changed(), PAUSE);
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
        // A scan works half of the time.
        Ok(pause.min(start.elapsed()))
    }

    fn has_turn(&self) -> bool {
        let caches = lock(&self.all.caches);
        caches.iter().find(|it| it.state().filling).is_some_and(|it| Arc::ptr_eq(it, &self.cache))
    }

    async fn ids_after(&self, after: &str) -> Result<Vec<String>> {
        let Preload { table, rules, .. } = *self.cache;
        let select = if rules.contains(&(table, Evict::Scope)) {
            // It skips from scope to scope, where DISTINCT would visit every record.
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

    /// Skips the damaged records, which are refused again at each use.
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
