//! The event history: the recent events of each account and of the operator, in the database that
//! all front ends share.
//!
//! The history serves searches, and is bounded in size and age. The event log is the complete
//! record.
//!
//! A front end collects events in memory, and publishes them every few seconds: it compresses them
//! into batches (`batches`) and stores those in the database. Batches of changes are records
//! (`changes`), and the other batches have a table of their own. A search (`search`) merges both
//! with the events that still wait for the relay. One front end at a time prunes the history, and
//! gives each account a fair share of its size (`quota`).

pub(crate) mod batches;
mod changes;
mod cursor;
mod index;
mod own_changes;
mod pace;
mod quota;
mod recent;
mod resource;
mod search;
#[cfg(test)]
mod tests;
mod text;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use casemate_aws_wire::{AccountId, Error, Result, Timestamp, UnixMillis, UnixSeconds, ids};
use casemate_database::{Database, Record as _};
use serde::Serialize;

use self::batches::Packed;
pub(crate) use self::changes::ChangeBatch;
pub use self::index::Term;
pub use self::own_changes::visit_own_changes;
pub use self::resource::Resource;
pub use self::search::{Page, Position, Query, source_member};
pub use self::text::{after_first, head};
use crate::Kind;
use crate::log::{EventSettings, ExpiryClock, clear_for_reuse};

const PUBLISH_PAUSE: Duration = Duration::from_secs(1);
const PRUNE_PAUSE: Duration = Duration::from_secs(300);
const PRUNE_LEASE: &str = "event-history";
/// The most bytes of events that wait in memory for the database. Further events are left out of
/// the history, but still go to the event log.
const PENDING_BYTES_MAX: usize = 64 << 20;
const BATCHES_PER_TRANSACTION: usize = 128;

/// Each account's events, in the form that [`batches::pack`] takes.
type Lines = HashMap<AccountId, Vec<u8>>;

/// The events that have been collected since the last publication.
#[derive(Default)]
struct Pending {
    lines: Lines,
    /// The size of all `lines`.
    bytes: usize,
    /// How long `lines` have been collected, counted in the publisher's one-second pauses.
    seconds: usize,
    /// The emptied buffers of the last publication. They replace `lines` at the next one, so that
    /// their memory is reused.
    spare: Lines,
}

impl Pending {
    /// Counts one more second of collecting, and returns whether the lines must be stored now.
    fn tick(&mut self) -> bool {
        self.seconds += 1;
        let accounts = self.lines.values().filter(|it| !it.is_empty()).count();
        pace::is_due(self.seconds, accounts, self.bytes, PENDING_BYTES_MAX)
    }
}

/// Compresses the lines and empties their buffers.
fn pack_all(accounts: &mut Lines) -> std::io::Result<Packed> {
    let (mut all, seed) = (Packed::default(), ids::uuid());
    accounts.retain(|_, lines| !lines.is_empty());
    accounts.values_mut().try_for_each(|lines| {
        batches::pack_spanning(lines, &seed, batches::SPAN).map(|Packed { changes, others }| {
            all.changes.extend(changes);
            all.others.extend(others);
            clear_for_reuse(lines);
        })
    })?;
    Ok(all)
}

/// Returns the number that orders an event within its second. It is the Unix time in nanoseconds,
/// raised where necessary so that it strictly increases within this process.
pub(crate) fn next_order() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    LAST.fetch_max(u64::try_from(now).unwrap_or_default(), Ordering::Relaxed);
    LAST.fetch_add(1, Ordering::Relaxed)
}

/// The seconds of an account's oldest events other than changes. The history cannot tell whether
/// there were no earlier events, or whether pruning or a restore has removed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Oldest {
    /// The oldest event of [`Kind::Read`].
    pub read: Option<UnixSeconds>,
    /// The oldest event of [`Kind::Notable`].
    pub notable: Option<UnixSeconds>,
}

/// Adds this front end's events to the history, and searches the events of all front ends.
pub struct EventHistory {
    database: Database,
    pending: Mutex<Pending>,
    /// Batches that are compressed but not yet stored. After a failure they stay here for the next
    /// attempt.
    unpublished: tokio::sync::Mutex<Packed>,
    dropped: AtomicU64,
    /// Makes long searches take turns, so that together they occupy only one database connection.
    long_search: tokio::sync::Mutex<()>,
}

impl EventHistory {
    /// Migrates the history's tables.
    pub async fn open(database: Database) -> casemate_database::Result<Arc<Self>> {
        database.migrate_history().await?;
        database.migrate(&crate::SCHEMA).await?;
        database.migrate(&crate::REQUESTS_SCHEMA).await?;
        let (pending, unpublished, dropped, long_search) = Default::default();
        Ok(Arc::new(Self { database, pending, unpublished, dropped, long_search }))
    }

    /// The number of events that this process could not add, because the database was down.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Returns how far back the account's stored events reach.
    pub async fn oldest(&self, account: &AccountId) -> Result<Oldest> {
        Ok(Oldest {
            read: self.database.history_start(account, false).await?,
            notable: self.database.history_start(account, true).await?,
        })
    }

    /// Takes the lock that long searches share, if the search `is_long`. A source's first query
    /// takes no lock, so that a short search never waits for other searches.
    async fn turn(&self, is_long: bool) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if is_long { Some(self.long_search.lock().await) } else { None }
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, account: &AccountId, kind: Kind, event: &[u8]) {
        self.collect(account, |lines| batches::add_line(lines, account, kind, next_order(), event));
    }

    /// Lets `append` add to the account's lines for the next publication, if there is memory left.
    fn collect(&self, account: &AccountId, append: impl FnOnce(&mut Vec<u8>)) {
        let Pending { lines, bytes, .. } = &mut *self.pending();
        if *bytes >= PENDING_BYTES_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }

        let lines = match lines.get_mut(account) {
            Some(known) => known,
            None => lines.entry(account.clone()).or_default(),
        };
        let before = lines.len();
        append(lines);
        *bytes += lines.len() - before;
    }

    /// Stores the collected events now.
    pub async fn publish(&self) -> Result<()> {
        let take = |Pending { lines, bytes, seconds, spare }: &mut Pending| {
            (*bytes, *seconds) = (0, 0);
            std::mem::replace(lines, std::mem::take(spare))
        };
        let emptied = self.publish_taken(take).await?;
        self.pending().spare = emptied;
        Ok(())
    }

    /// Stores one account's events before a search. Storing all accounts' events would split their
    /// batches into many small ones.
    async fn publish_account(&self, account: &AccountId) -> Result<()> {
        let take = |Pending { lines, bytes, .. }: &mut Pending| {
            Lines::from_iter(lines.remove_entry(account).inspect(|(_, own)| *bytes -= own.len()))
        };
        self.publish_taken(take).await.map(drop)
    }

    /// Compresses and stores the lines that `take` removes from the pending events, after any
    /// batches that an earlier failure has left. Returns the emptied buffers for reuse.
    async fn publish_taken(&self, take: impl FnOnce(&mut Pending) -> Lines) -> Result<Lines> {
        let mut unpublished = self.unpublished.lock().await;
        self.store(&mut unpublished).await?;

        let mut lines = take(&mut self.pending());
        if !lines.is_empty() {
            let pack = move || (pack_all(&mut lines), lines);
            let packed;
            (packed, lines) = tokio::task::spawn_blocking(pack).await.map_err(Error::internal)?;
            *unpublished = packed.map_err(Error::internal)?;
        }

        self.store(&mut unpublished).await.map(|()| lines)
    }

    /// Stores the batches, and removes each from the argument once it is stored. After a failure,
    /// the argument holds the batches that remain.
    async fn store(&self, Packed { changes, others }: &mut Packed) -> Result<()> {
        let stored = async {
            while !others.is_empty() {
                let rest = others.len().saturating_sub(BATCHES_PER_TRANSACTION);
                self.database.add_history(&others[rest..]).await?;
                others.truncate(rest);
            }

            while !changes.is_empty() {
                let rest = changes.len().saturating_sub(BATCHES_PER_TRANSACTION);
                let mut transaction = self.database.begin_named(ChangeBatch::TABLE).await?;
                transaction.put_many(&changes[rest..]).await?;
                transaction.commit().await?;
                changes.truncate(rest);
            }
            Ok::<_, casemate_database::Error>(())
        };
        stored.await.map_err(|error| Error::unavailable(error.to_string()))
    }

    /// Adds the events from one part of a log segment to the history. Successful reads are added
    /// only if `all` is set. Importing the same `name` again changes nothing.
    pub(crate) async fn import(&self, name: &str, part: u32, log: &[u8], all: bool) -> Result<()> {
        let (lines, operator) = batches::label(log, u64::from(part) << 32, all);

        // The operator's commands do not wait for the database, so that they reach the backup store
        // and the trail during its outage too.
        self.collect(&AccountId::default(), |pending| pending.extend(operator));
        self.store(&mut batches::pack(&lines, name).map_err(Error::internal)?).await
    }

    /// Stores the collected events periodically, for as long as the process runs.
    pub async fn keep_publishing(self: Arc<Self>) {
        loop {
            tokio::time::sleep(PUBLISH_PAUSE).await;
            if !self.pending().tick() {
                continue;
            }
            crate::tasks::note("store the event history", &self.publish().await);
        }
    }

    /// Prunes the history periodically, for as long as the process runs. A lease ensures that only
    /// one front end prunes at a time.
    pub async fn keep_pruning(
        self: Arc<Self>,
        settings: EventSettings,
        clock: ExpiryClock,
        holder: String,
    ) {
        loop {
            let pruned = async {
                if !self.database.acquire_lease(PRUNE_LEASE, &holder, PRUNE_PAUSE).await? {
                    return Ok(());
                }

                // While the clock is not trusted, the time counts as the epoch, so nothing expires.
                let clock = Arc::clone(&clock);
                let now = tokio::task::spawn_blocking(move || clock()).await;
                self.prune(
                    &settings,
                    now.unwrap_or_default().unwrap_or(Timestamp(UnixMillis::EPOCH)),
                )
                .await
            };

            let pruned = pruned.await;
            crate::tasks::note("prune the event history", &pruned);
            tokio::time::sleep(crate::tasks::pause(&pruned, PRUNE_PAUSE)).await;
        }
    }

    async fn prune(
        &self,
        settings: &EventSettings,
        now: Timestamp,
    ) -> casemate_database::Result<()> {
        let first =
            now.seconds() - Duration::from_hours(24 * u64::from(settings.history_days.get()));
        let budget = i64::from(settings.history_mib.get()) << 20;

        let streams = self.database.history_streams().await?;
        let sizes = streams.iter().map(|stream| stream.bytes).collect();
        let share = quota::share(sizes, budget);
        for stream in streams.iter().filter(|it| it.bytes > share || it.first_second < first) {
            self.database.trim_history(stream, share, first).await?;
        }

        changes::prune(&self.database, budget, first).await?;
        crate::requests::prune(&self.database, now).await
    }
}
