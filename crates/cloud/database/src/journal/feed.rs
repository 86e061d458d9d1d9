//! Follows the journal, through which a front end learns of the other front ends' writes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use tokio::sync::watch;

use super::position::records;
use super::{Change, decode, latest};
use crate::engine::{Connection, Statement};
use crate::{Database, EngineError, Error, Result, lock};

/// A front end that is further behind empties its caches.
const REVISIONS_PER_POLL: i64 = 2_000;
/// Stand in for a revision number in the rows of a poll.
const UNNUMBERED: i64 = -1;
const ROLE: i64 = -2;
const STARTED: i64 = -3;

/// Receives changes, or `None` if anything may have changed. Returns `false` to unsubscribe.
type Subscriber = Box<dyn Fn(Option<&[Change]>) -> bool + Send>;

pub(crate) struct Feed {
    subscribers: Mutex<Vec<Subscriber>>,
    /// Absent once the caches may hold records of another server or file. Otherwise it outlasts an
    /// outage, because the next poll shows whether the journal still continues it.
    cursor: Mutex<Option<Arc<Cursor>>>,
    continuity: Mutex<Continuity>,
    opened: Instant,
    /// When the last successful poll began, in milliseconds since `opened`.
    confirmed: AtomicU64,
}

/// The last revision that was published. Its content tells whether history was rewound.
pub(crate) struct Cursor {
    revision: i64,
    records: String,
    /// A pooler can hide a failover that lost only unnumbered writes.
    server_started: String,
}

impl Cursor {
    /// The time of its revision, if the database no longer has that revision in its history.
    async fn lost_time(&self, connection: &mut Connection) -> Result<Option<UnixMillis>> {
        let stored = records(connection, self.revision.unsigned_abs()).await?;
        let is_lost = match stored {
            Some(stored) => stored != self.records,
            None => latest(connection).await? < self.revision,
        };
        Ok(decode(&self.records)?.first().and_then(Change::stamped_time).filter(|_| is_lost))
    }
}

/// Whether the database still has what this process has seen in it.
#[derive(Default)]
struct Continuity {
    /// The last cursor, also after an outage.
    seen: Option<Arc<Cursor>>,
    /// Since when each poll has continued the one before.
    since: Option<Instant>,
    /// The time of a lost revision, until the database has a record of the loss.
    unrecorded_loss: Option<UnixMillis>,
}

pub(crate) struct Polled {
    pub(crate) has_unnumbered: bool,
    pub(crate) writable: bool,
}

impl Feed {
    pub(crate) fn new() -> Self {
        Self {
            subscribers: Mutex::default(),
            cursor: Mutex::default(),
            continuity: Mutex::default(),
            opened: Instant::now(),
            confirmed: AtomicU64::new(0),
        }
    }

    pub(crate) fn subscribe(&self, subscriber: Subscriber) {
        lock(&self.subscribers).push(subscriber);
    }

    pub(crate) fn publish(&self, changes: Option<&[Change]>) {
        lock(&self.subscribers).retain(|subscriber| subscriber(changes));
    }

    /// Every change up to here has been published.
    pub(crate) fn cursor(&self) -> Option<Arc<Cursor>> {
        lock(&self.cursor).clone()
    }

    pub(crate) fn forget_cursor(&self) {
        *lock(&self.cursor) = None;
    }

    /// Until the next poll succeeds, writes may be lost without this process noticing.
    pub(crate) fn note_outage(&self) {
        lock(&self.continuity).since = None;
    }

    pub(crate) fn unrecorded_loss(&self) -> Option<UnixMillis> {
        lock(&self.continuity).unrecorded_loss
    }

    pub(crate) fn loss_recorded(&self, time: UnixMillis) {
        lock(&self.continuity).unrecorded_loss.take_if(|it| *it == time);
    }

    /// After a gap in the journal, finds out whether writes were lost.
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
        let tail = read_tail(connection, self.cursor().as_deref(), "").await?;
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
    /// Absent if the journal does not continue from the given cursor.
    pub(super) changes: Option<Vec<Change>>,
    cursor: Cursor,
    polled: Polled,
}

/// Reads the journal after `seen`, and decodes the rows that contain `word`.
pub(super) async fn read_tail(
    connection: &mut Connection,
    seen: Option<&Cursor>,
    word: &str,
) -> Result<Tail> {
    // There is an unnumbered row for each recent write of any account, so the database filters them.
    let (has_word, pattern) = (connection.dialect().contains)(2, word);
    // From the cursor on if it is near the end, and otherwise the latest revision alone.
    let select = Statement::new(format!(
        "SELECT revision, records FROM changes WHERE revision >= \
           (SELECT CASE WHEN latest - $1 BETWEEN 0 AND {REVISIONS_PER_POLL} THEN $1 ELSE latest END FROM revision) \
         UNION ALL SELECT {UNNUMBERED}, body FROM (SELECT records AS body FROM unsealed) AS recent \
           WHERE {has_word} \
         UNION ALL SELECT {ROLE}, {} UNION ALL SELECT {STARTED}, {}",
        connection.dialect().role,
        connection.dialect().started
    ));
    let from = seen.map_or(-REVISIONS_PER_POLL - 1, |seen| seen.revision);
    let rows = connection.fetch(select.integer(from).text(&pattern)).await?;
    let mut polled = Polled { has_unnumbered: false, writable: false };
    let (mut changes, mut last, mut started, mut continuous) = (Vec::new(), None, "", false);
    for row in &rows {
        let (revision, records) = (row.integer(0)?, row.text(1)?);
        match revision {
            ROLE if records == "standby" => {
                return Err(Error::Unavailable("the server has become a standby".into()));
            }
            ROLE => polled.writable = records == "primary",
            STARTED => started = records,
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
    Ok(Tail { changes: continuous.then_some(changes), cursor, polled })
}

/// The ids of the records of one scope or all that were written after `seen`, if that is known.
pub(crate) async fn unseen(
    connection: &mut Connection,
    seen: Option<&Cursor>,
    table: &str,
    scope: Option<&str>,
) -> Result<Option<Vec<String>>> {
    let changes = read_tail(connection, seen, &serde_json::to_string(scope.unwrap_or(table))?)
        .await?
        .changes;
    let wanted =
        |change: &Change| change.table == table && scope.is_none_or(|it| change.scope == it);
    Ok(changes.map(|changes| changes.into_iter().filter(wanted).map(|change| change.id).collect()))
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
    /// lost. `None` during such a gap, and until [`Self::lost_writes`] has what was noticed.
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
