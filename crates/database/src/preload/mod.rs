//! Fills caches ahead of use, so that calls are served while the database is not.
//!
//! A task for each cache scans its table at the start and after a gap in the journal, and reloads
//! each record that changes. The cache itself still evicts at once, so no revocation is undone.

mod ledger;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::ledger::{Batch, Ledger};
use crate::engine::Statement;
use crate::journal::Change;
use crate::records::BATCH_ROWS;
use crate::{Database, Evict, Result, lock};

/// Lets changes gather into a batch. No pause between the batches of a scan is longer.
const PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
const OVERFLOW_RETRY: Duration = Duration::from_secs(300);

/// For each id in order, the bytes of its entry, or `None` if it gets none. The list ends early if
/// there is no room for the rest.
pub type Loaded = Vec<Option<usize>>;

/// A cache to fill.
#[derive(Clone, Copy)]
pub struct Source {
    /// Its name in the status and the metrics.
    pub name: &'static str,
    /// The table whose ids are the cache's keys.
    pub table: &'static str,
    /// The writes that invalidate an entry.
    pub rules: &'static [(&'static str, Evict)],
    /// The most entries.
    pub capacity: usize,
    /// Whether it leaves a tenth of the memory to the caches on which every call depends.
    pub is_bulk: bool,
}

/// How far a cache is filled.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheState {
    /// The entries that were loaded ahead of use.
    pub entries: usize,
    /// The most entries.
    pub capacity: usize,
    /// An estimate of their memory.
    pub bytes: usize,
    /// Whether its table is being scanned.
    pub filling: bool,
    /// Whether changed records are yet to be reloaded.
    pub updating: bool,
    /// Whether records were left out for lack of room.
    pub overflows: bool,
}

/// Estimates the memory of a cached `V` that holds `record`.
pub fn footprint<V>(record: &impl Serialize) -> usize {
    const KEY_AND_SLOT: usize = 128;
    let text = serde_json::to_vec(record).map_or(0, |json| json.len());
    KEY_AND_SLOT + size_of::<V>() + text + text / 2
}

/// The filling of one cache.
pub struct Preload {
    source: Source,
    ledger: Mutex<Ledger>,
    wake: Notify,
}

impl Preload {
    /// Whether `id` was cached until a gap in the journal, after which the cache is not yet refilled.
    #[must_use]
    pub fn is_reloading(&self, id: &str) -> bool {
        lock(&self.ledger).is_reloading(id)
    }

    fn state(&self) -> CacheState {
        lock(&self.ledger).state()
    }

    fn note(&self, changes: Option<&[Change]>) {
        let mut ledger = lock(&self.ledger);
        Evict::for_each(self.source.rules, changes, |id| {
            match id {
                Some(id) => ledger.note_change(id),
                None => ledger.note_gap(),
            }
            self.wake.notify_one();
        });
    }
}

/// Fills caches within one limit on their memory.
pub struct Preloader {
    database: Database,
    bytes_max: usize,
    caches: Mutex<Vec<Arc<Preload>>>,
}

impl Preloader {
    /// Each cache can exceed `bytes_max` by one batch.
    #[must_use]
    pub fn new(database: &Database, bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { database: database.clone(), bytes_max, caches: Mutex::default() })
    }

    /// Keeps a cache filled for as long as the current runtime lasts. `load` gets `owner`, ids and
    /// the bytes that are left for them. Tables are scanned one at a time, in the order of these calls.
    pub fn fill<T: Send + Sync + 'static, F: Future<Output = Result<Loaded>> + Send + 'static>(
        self: &Arc<Self>,
        source: Source,
        owner: &Arc<T>,
        load: fn(Arc<T>, Vec<String>, usize) -> F,
    ) -> Arc<Preload> {
        let ledger = Mutex::new(Ledger::new(source.capacity));
        let cache = Arc::new(Preload { source, ledger, wake: Notify::new() });
        // The cache has subscribed earlier, so it evicts an entry before this reloads it.
        let weak = Arc::downgrade(&cache);
        self.database.shared.feed.subscribe(Box::new(move |changes| {
            weak.upgrade().map(|cache| cache.note(changes)).is_some()
        }));
        lock(&self.caches).push(Arc::clone(&cache));
        let owner = Arc::clone(owner);
        let load: Load = Box::new(move |ids, room| Box::pin(load(Arc::clone(&owner), ids, room)));
        tokio::spawn(Task { all: Arc::clone(self), cache: Arc::clone(&cache), load }.run());
        cache
    }

    /// Each cache's state, by name. It does not wait.
    #[must_use]
    pub fn states(&self) -> BTreeMap<String, CacheState> {
        lock(&self.caches).iter().map(|it| (it.source.name.into(), it.state())).collect()
    }
}

type Load = Box<dyn Fn(Vec<String>, usize) -> crate::engine::Boxed<'static, Loaded> + Send + Sync>;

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
                tracing::debug!(cache = self.cache.source.name, %error, "cannot fill a cache");
                FAILURE_PAUSE
            });
            sleep(pause).await;
            let CacheState { filling, updating, .. } = self.cache.state();
            if !filling && !updating {
                timeout(OVERFLOW_RETRY, self.cache.wake.notified()).await.unwrap_or_default();
            }
            if retried.elapsed() >= OVERFLOW_RETRY {
                let free_bytes = self.room(0);
                lock(&self.cache.ledger).retry(free_bytes);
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

    /// The bytes that are left for entries which are `charged` so much already.
    fn room(&self, charged: usize) -> usize {
        let Preloader { bytes_max, caches, .. } = &*self.all;
        let reserve = if self.cache.source.is_bulk { bytes_max / 10 } else { 0 };
        let used: usize = lock(caches).iter().map(|it| it.state().bytes).sum();
        (bytes_max - reserve + charged).saturating_sub(used)
    }

    async fn ids_after(&self, after: &str) -> Result<Vec<String>> {
        let table = self.cache.source.table;
        let select = format!("SELECT id FROM {table} WHERE id > $1 ORDER BY id LIMIT {BATCH_ROWS}");
        let rows = self.all.database.read(Statement::new(select).text(after)).await?;
        rows.iter().map(|row| row.text(0).map(String::from)).collect()
    }

    async fn perform(&self, batch: &Batch) -> Result<()> {
        let (ids, charged) = lock(&self.cache.ledger).admit(&batch.ids);
        let room = self.room(charged);
        let ids = if room == 0 { &[] } else { ids };
        let loaded = match (self.load)(ids.to_vec(), room).await {
            Err(error) if error.is_corrupt() => self.load_each(ids, room).await,
            loaded => loaded,
        };
        let mut ledger = lock(&self.cache.ledger);
        let loaded = loaded.inspect_err(|_| ledger.fail(batch))?;
        ledger.settle(batch, &loaded);
        Ok(())
    }

    /// Skips the damaged records, which are refused again at each use.
    async fn load_each(&self, ids: &[String], mut room: usize) -> Result<Loaded> {
        let mut loaded = Vec::new();
        for id in ids {
            let bytes = match (self.load)(vec![id.clone()], room).await {
                Err(error) if error.is_corrupt() => None,
                one => one?.pop().flatten(),
            };
            loaded.push(bytes);
            room = room.saturating_sub(bytes.unwrap_or(0));
            if room == 0 {
                break;
            }
        }
        Ok(loaded)
    }
}
