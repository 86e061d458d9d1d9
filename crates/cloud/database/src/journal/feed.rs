//! The feed polls the journal, and publishes the changes to subscribers such as the caches. This is
//! how a front end learns of the other front ends' writes.
//!
//! The feed also notices when the database no longer has a revision that an earlier poll has seen,
//! which means that acknowledged writes were lost.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use tokio::sync::watch;

use super::position::records;
use super::published::{Published, WriteId};
use super::{Change, decode, latest};
use crate::engine::{Connection, Dialect, Row, Statement};
use crate::{Database, EngineError, Error, Result, lock};

/// The most revisions that one poll reads. A front end that is further behind empties its caches.
const REVISIONS_PER_POLL: i64 = 2_000;
/// The poll's query returns five kinds of rows. These values take the place of the revision number
/// in the rows that are not revisions.
const UNNUMBERED: i64 = -1;
const ROLE: i64 = -2;
const STARTED: i64 = -3;
const CLOCK: i64 = -4;

/// A callback that receives the changes, or `None` if anything may have changed. It returns `false`
/// to unsubscribe.
type Subscriber = Box<dyn Fn(Option<&[Change]>) -> bool + Send>;

pub(crate) struct Feed {
    subscribers: Mutex<Vec<Subscriber>>,
    /// How far the journal has been published. It is cleared when the caches may hold records from
    /// another server or file. An outage alone does not clear it, because the next poll shows
    /// whether the journal still continues from the cursor.
    cursor: Mutex<Option<Arc<Cursor>>>,
    published: Mutex<Published>,
    continuity: Mutex<Continuity>,
    opened: Instant,
    /// When the last successful poll began, in milliseconds since `opened`.
    confirmed: AtomicU64,
    /// The database's clock in the last successful poll, and when that answer arrived.
    clock: Mutex<Option<(UnixMillis, Instant)>>,
}

/// The last revision that was published. If the journal later has other content under the same
/// number, the database was rewound.
pub(crate) struct Cursor {
    revision: i64,
    records: String,
    /// The server's start time. A pooler can hide a failover, and the revisions do not reveal one
    /// that has lost only unnumbered writes, but the start time does.
    server_started: String,
}

impl Cursor {
    /// Returns the time of the cursor's revision if the database has lost that revision. A revision
    /// that was merely pruned does not count as lost.
    async fn lost_time(&self, connection: &mut Connection) -> Result<Option<UnixMillis>> {
        let stored = records(connection, self.revision.unsigned_abs()).await?;
        let is_lost = match stored {
            Some(stored) => stored != self.records,
            None => latest(connection).await? < self.revision,
        };
        Ok(decode(&self.records)?.first().and_then(Change::stamped_time).filter(|_| is_lost))
    }
}

/// Tracks whether the database still has all the writes that this process has seen.
#[derive(Default)]
struct Continuity {
    /// The cursor of the last successful poll. Unlike `Feed::cursor`, it is never cleared.
    seen: Option<Arc<Cursor>>,
    /// Since when the polls have followed the journal without a gap. `None` during an outage.
    since: Option<Instant>,
    /// The time of a lost revision, until the database has a record of the loss.
    unrecorded_loss: Option<UnixMillis>,
}

/// What a poll has found out, apart from the changes.
pub(crate) struct Polled {
    /// Whether the journal has rows that wait to be numbered.
    pub(crate) has_unnumbered: bool,
    pub(crate) writable: bool,
}

impl Feed {
    pub(crate) fn new() -> Self {
        Self {
            subscribers: Mutex::default(),
            cursor: Mutex::default(),
            published: Mutex::default(),
            continuity: Mutex::default(),
            opened: Instant::now(),
            confirmed: AtomicU64::new(0),
            clock: Mutex::default(),
        }
    }

    pub(crate) fn subscribe(&self, subscriber: Subscriber) {
        lock(&self.subscribers).push(subscriber);
    }

    pub(crate) fn publish(&self, changes: Option<&[Change]>) {
        lock(&self.subscribers).retain(|subscriber| subscriber(changes));
    }

    /// Spares the poll from publishing a write again that this process has committed and published.
    pub(crate) fn note_published(&self, write: WriteId) {
        lock(&self.published).insert(write);
    }

    /// The point in the journal up to which every change has been published.
    pub(crate) fn cursor(&self) -> Option<Arc<Cursor>> {
        lock(&self.cursor).clone()
    }

    /// A time that the database's clock has reached by now, without asking the database.
    pub(crate) fn earliest_now(&self) -> UnixMillis {
        lock(&self.clock).map_or(UnixMillis::EPOCH, |(time, seen)| time + seen.elapsed())
    }

    pub(crate) fn forget_cursor(&self) {
        *lock(&self.cursor) = None;
    }

    /// Notes that polling was interrupted. Until the next poll succeeds, the database may lose
    /// writes without this process noticing.
    pub(crate) fn note_outage(&self) {
        lock(&self.continuity).since = None;
    }

    pub(crate) fn unrecorded_loss(&self) -> Option<UnixMillis> {
        lock(&self.continuity).unrecorded_loss
    }

    pub(crate) fn loss_recorded(&self, time: UnixMillis) {
        lock(&self.continuity).unrecorded_loss.take_if(|it| *it == time);
    }

    /// Checks, after an outage or a gap in the journal, whether the last revision seen was lost.
    async fn resume(&self, connection: &mut Connection) -> Result<()> {
        let seen = lock(&self.continuity).seen.clone();
        let lost = match seen {
            Some(seen) => seen.lost_time(connection).await?,
            None => None,
        };

        let mut continuity = lock(&self.continuity);
        continuity.unrecorded_loss = continuity.unrecorded_loss.max(lost);
        continuity.since = Some(Instant::now());
        Ok(())
    }

    /// Publishes what was committed after the cursor, numbered or not.
    pub(crate) async fn poll(&self, connection: &mut Connection) -> Result<Polled> {
        let began = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        let earlier = std::mem::take(&mut *lock(&self.published));
        let mut tail = read_tail(connection, self.cursor().as_deref(), "").await?;
        *lock(&self.clock) = Some((tail.time, Instant::now()));

        if let Some(changes) = &mut tail.changes {
            lock(&self.published).keep_new(&earlier, changes);
        }
        if tail.changes.as_ref().is_none_or(|changes| !changes.is_empty()) {
            self.publish(tail.changes.as_deref());
        }

        if tail.changes.is_none() || lock(&self.continuity).since.is_none() {
            self.resume(connection).await?;
        }

        let cursor = Some(Arc::new(tail.cursor));
        lock(&self.continuity).seen.clone_from(&cursor);
        *lock(&self.cursor) = cursor;
        self.confirmed.store(began, Ordering::Release);
        Ok(tail.polled)
    }
}

pub(super) struct Tail {
    /// The changes after the given cursor. `None` if the journal does not continue from that
    /// cursor.
    pub(super) changes: Option<Vec<Change>>,
    cursor: Cursor,
    polled: Polled,
    time: UnixMillis,
}

/// Reads the journal after the cursor `seen`. Only the rows whose text contains `word` are decoded,
/// so an empty word selects all.
pub(super) async fn read_tail(
    connection: &mut Connection,
    seen: Option<&Cursor>,
    word: &str,
) -> Result<Tail> {
    let select = select_tail(connection.dialect(), seen, word);
    parse_tail(&connection.fetch(select).await?, seen, word)
}

/// The revision from which the journal is read.
fn first_revision(seen: Option<&Cursor>) -> i64 {
    seen.map_or(-REVISIONS_PER_POLL - 1, |seen| seen.revision)
}

fn select_tail(dialect: &Dialect, seen: Option<&Cursor>, word: &str) -> Statement<'static> {
    // Every recent write of any account has an unnumbered row, so the database filters those rows
    // by the word instead of sending them all.
    let (has_word, pattern) = (dialect.contains)(2, word);

    // The query reads from the cursor's revision on if that is recent enough. Otherwise it reads
    // only the latest revision, which becomes the new cursor.
    let select = Statement::new(format!(
        "SELECT revision, records FROM changes WHERE revision >= \
           (SELECT CASE WHEN latest - $1 BETWEEN 0 AND {REVISIONS_PER_POLL} THEN $1 ELSE latest END FROM revision) \
         UNION ALL SELECT {UNNUMBERED}, body FROM (SELECT records AS body FROM unsealed) AS recent \
           WHERE {has_word} \
         UNION ALL SELECT {ROLE}, {} UNION ALL SELECT {STARTED}, {} \
         UNION ALL SELECT {CLOCK}, CAST({} AS TEXT)",
        dialect.role, dialect.started, dialect.now
    ));
    select.integer(first_revision(seen)).owned_text(pattern)
}

fn parse_tail(rows: &[Row], seen: Option<&Cursor>, word: &str) -> Result<Tail> {
    let from = first_revision(seen);
    let mut polled = Polled { has_unnumbered: false, writable: false };
    let mut changes = Vec::new();
    let mut last = None;
    let mut started = "";
    let mut time = UnixMillis::EPOCH;
    let mut continuous = false;
    for row in rows {
        let (revision, records) = (row.integer(0)?, row.text(1)?);
        match revision {
            ROLE if records == "standby" => {
                return Err(Error::Unavailable("the server has become a standby".into()));
            }
            ROLE => polled.writable = records == "primary",
            STARTED => started = records,
            CLOCK => time = records.parse().unwrap_or(time),
            UNNUMBERED => polled.has_unnumbered = true,
            _ => last = last.max(Some((revision, records))),
        }

        if revision == from {
            continuous = seen.is_some_and(|seen| seen.records == records);
        } else if revision >= UNNUMBERED && records.contains(word) {
            changes.extend(decode(records)?);
        }
    }

    let (revision, records) = last.ok_or(EngineError::NoRow)?;
    let cursor = Cursor { revision, records: records.into(), server_started: started.into() };
    continuous &= seen.is_some_and(|seen| seen.server_started == started);
    Ok(Tail { changes: continuous.then_some(changes), cursor, polled, time })
}

/// Returns the ids of the records in `table` that were written after the cursor `seen`, in one
/// scope or in all. The ids are `None` if the journal does not continue from that cursor.
///
/// The same round trip runs the statement `also`, whose rows are returned too.
pub(crate) async fn unseen(
    connection: &mut Connection,
    seen: Option<&Cursor>,
    table: &str,
    scope: Option<&str>,
    also: Option<Statement<'_>>,
) -> Result<(Option<Vec<String>>, Vec<Row>)> {
    let word = serde_json::to_string(scope.unwrap_or(table))?;
    let select = select_tail(connection.dialect(), seen, &word);
    let statements = Vec::from_iter([select].into_iter().chain(also));
    let mut answers = connection.fetch_all(statements).await?.into_iter();

    let changes = parse_tail(&answers.next().unwrap_or_default(), seen, &word)?.changes;
    let wanted =
        |change: &Change| change.table == table && scope.is_none_or(|it| change.scope == it);
    let ids = changes.map(|it| it.into_iter().filter(wanted).map(|change| change.id).collect());
    Ok((ids, answers.next().unwrap_or_default()))
}

impl Database {
    /// How long ago this process last confirmed that its caches are current.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        let feed = &self.shared.feed;
        let confirmed = Duration::from_millis(feed.confirmed.load(Ordering::Acquire));
        feed.opened.elapsed().saturating_sub(confirmed)
    }

    /// How long this process has followed the journal without a gap in which writes may have been
    /// lost. Returns `None` during such a gap, and also while a loss that was noticed has not yet
    /// been stored for [`Self::lost_writes`].
    #[must_use]
    pub fn continuous_for(&self) -> Option<Duration> {
        let continuity = lock(&self.shared.feed.continuity);
        continuity.since.filter(|_| continuity.unrecorded_loss.is_none()).map(|it| it.elapsed())
    }

    /// A receiver that wakes when any front end writes to one of `tables`.
    #[must_use]
    pub fn watch(&self, tables: &'static [&'static str]) -> watch::Receiver<()> {
        let (sender, receiver) = watch::channel(());
        self.shared.feed.subscribe(Box::new(move |changes| {
            let watched = |change: &Change| tables.contains(&change.table.as_str());
            if changes.is_none_or(|changes| changes.iter().any(watched)) {
                sender.send_replace(());
            }
            !sender.is_closed()
        }));
        receiver
    }
}
