//! Follows the journal, through which a front end learns of the other front ends' writes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::{Change, decode};
use crate::engine::{Connection, Statement};
use crate::{Database, Error, Result, lock};

/// A front end that is further behind empties its caches.
const REVISIONS_PER_POLL: i64 = 2_000;
/// Stand in for a revision number in the rows of a poll.
const UNSEALED: i64 = -1;
const ROLE: i64 = -2;

/// Receives changes, or `None` if anything may have changed. Returns `false` to unsubscribe.
type Subscriber = Box<dyn Fn(Option<&[Change]>) -> bool + Send>;

pub(crate) struct Feed {
    subscribers: Mutex<Vec<Subscriber>>,
    opened: Instant,
    /// When the last successful poll began, in milliseconds since `opened`.
    confirmed: AtomicU64,
}

/// The last revision that was published. Its content tells whether history was rewound.
#[derive(PartialEq)]
pub(crate) struct Cursor {
    revision: i64,
    records: String,
}

pub(crate) struct Polled {
    pub(crate) cursor: Cursor,
    pub(crate) unsealed: bool,
    pub(crate) writable: bool,
}

impl Feed {
    pub(crate) fn new() -> Self {
        Self { subscribers: Mutex::default(), opened: Instant::now(), confirmed: AtomicU64::new(0) }
    }

    pub(crate) fn subscribe(&self, subscriber: Subscriber) {
        lock(&self.subscribers).push(subscriber);
    }

    pub(crate) fn publish(&self, changes: Option<&[Change]>) {
        lock(&self.subscribers).retain(|subscriber| subscriber(changes));
    }

    /// Publishes what was committed after `seen`, sealed or not.
    pub(crate) async fn poll(
        &self,
        connection: &mut Connection,
        seen: Option<Cursor>,
    ) -> Result<Polled> {
        let began = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        // From the cursor on if it is near the end, and otherwise the latest revision alone.
        let select = Statement::new(format!(
            "SELECT revision, records FROM changes WHERE revision >= \
               (SELECT CASE WHEN latest - $1 BETWEEN 0 AND {REVISIONS_PER_POLL} THEN $1 ELSE latest END FROM revision) \
             UNION ALL SELECT {UNSEALED}, records FROM unsealed \
             UNION ALL SELECT {ROLE}, {} ORDER BY 1",
            connection.dialect().role
        ));
        let from = seen.as_ref().map_or(-REVISIONS_PER_POLL - 1, |seen| seen.revision);
        let (mut changes, mut unsealed, mut writable) = (Vec::new(), false, false);
        let (mut cursor, mut continuous) = (None, false);
        for row in connection.fetch(select.integer(from)).await? {
            match (row.integer(0)?, row.text(1)?) {
                (ROLE, "standby") => {
                    return Err(Error::Unavailable("the server has become a standby".into()));
                }
                (ROLE, role) => writable = role == "primary",
                (UNSEALED, records) => {
                    unsealed = true;
                    changes.extend(decode(records)?);
                }
                (revision, records) => {
                    let previous = cursor.replace(Cursor { revision, records: records.into() });
                    match previous {
                        None => continuous = cursor == seen,
                        Some(_) => changes.extend(decode(records)?),
                    }
                }
            }
        }
        if !continuous {
            self.publish(None);
        } else if !changes.is_empty() {
            self.publish(Some(&changes));
        }
        self.confirmed.store(began, Ordering::Release);
        Ok(Polled { cursor: cursor.ok_or(sqlx::Error::RowNotFound)?, unsealed, writable })
    }
}

impl Database {
    /// How long ago this process last confirmed that its caches are current.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        let feed = &self.shared.feed;
        let confirmed = Duration::from_millis(feed.confirmed.load(Ordering::Acquire));
        feed.opened.elapsed().saturating_sub(confirmed)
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
