//! The relay, which moves committed events from the table of pending events to the log, the history
//! and the trail's queue in the database. It works in rounds of up to 200 events. A lease ensures
//! that only one front end relays at a time.
//!
//! A pending event is deleted only after the log is synced. A crash between the two steps repeats
//! the event in the log, with the same `eventID`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use casemate_database::{Database, Record as _};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::history::batches;
use crate::pending::COMMITTED;
use crate::undelivered::Round;
use crate::{EventLog, PendingEvent};

const LEASE: &str = "event-relay";
const LEASE_TERM: Duration = Duration::from_secs(4);
const LEASE_RENEWAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between rounds, which lets a busy front end's changes share one sync and one
/// transaction.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const EVENTS_PER_ROUND: usize = 200;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The relay of one front end.
pub struct Relay {
    database: Database,
    log: Arc<EventLog>,
    holder: String,
    /// When the lease was last renewed. This mutex is held during a round, so rounds do not
    /// overlap.
    renewed: Mutex<Option<Instant>>,
    failure: std::sync::Mutex<Option<String>>,
    /// How many rounds may wait for the trail in the database, or `None` if there is no trail.
    undelivered_max: Option<usize>,
    /// Whether fewer than `undelivered_max` rounds were waiting when the lease was last renewed.
    has_room: AtomicBool,
    overflowed: AtomicU64,
}

impl Relay {
    /// Creates the relay. `holder` is this front end's name in the lease.
    #[must_use]
    pub fn new(database: Database, log: Arc<EventLog>, holder: String) -> Self {
        let (renewed, failure, has_room, overflowed) = Default::default();
        let undelivered_max = None;
        Self { database, log, holder, renewed, failure, undelivered_max, has_room, overflowed }
    }

    /// Makes the relay keep each round's events in the database until the trail has them. While
    /// `undelivered_max` rounds are waiting there, further events wait on this front end's disk
    /// instead. `None` means that there is no trail.
    #[must_use]
    pub fn with_trail(self, undelivered_max: Option<usize>) -> Self {
        Self { undelivered_max, ..self }
    }

    /// How many events had to wait for the trail on this disk, because the database's queue was
    /// full.
    #[must_use]
    pub fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }

    /// Why the last round failed.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        crate::log::lock(&self.failure).clone()
    }

    /// Relays for as long as the process runs.
    pub async fn run(self: Arc<Self>) {
        loop {
            let failure = self.drain().await.err().map(|error| error.to_string());
            if let (Some(error), None) = (&failure, self.failure()) {
                tracing::warn!(error, "cannot copy the events of changes to the log; retrying");
            }
            *crate::log::lock(&self.failure) = failure;
            sleep(ROUND_PAUSE).await;
            timeout(POLL_INTERVAL, COMMITTED.notified()).await.unwrap_or_default();
        }
    }

    /// Relays all pending events, unless another front end holds the lease.
    pub async fn drain(&self) -> Result<()> {
        while self.relay_oldest().await? == EVENTS_PER_ROUND {}
        Ok(())
    }

    /// Runs one round, which relays the oldest pending events. Returns how many it has relayed.
    async fn relay_oldest(&self) -> Result<usize> {
        let mut renewed = self.renewed.lock().await;
        // A front end that cannot write its log lets the lease expire, so that a front end with a
        // working disk takes over.
        if self.log.state().failure.is_some() {
            return Ok(0);
        }

        let oldest = self.database.scan::<PendingEvent>("", EVENTS_PER_ROUND).await?;
        let Some(first) = oldest.first() else { return Ok(0) };

        if renewed.is_none_or(|at| at.elapsed() >= LEASE_RENEWAL) {
            let asked = Instant::now();
            if !self.database.acquire_lease(LEASE, &self.holder, LEASE_TERM).await? {
                return Ok(0);
            }
            if let Some(max) = self.undelivered_max {
                let waiting = self.database.count::<Round>("").await?;
                self.has_room.store(waiting < max, Ordering::Relaxed);
            }
            *renewed = Some(asked);
        }

        let (mut lines, mut labelled) = (String::new(), Vec::new());
        for PendingEvent { account, kind, order, event, .. } in &oldest {
            lines.extend([event, "\n"]);
            batches::add_line(&mut labelled, account, *kind, *order, event.as_bytes());
        }

        // The log is synced first. If the trail gets the events from the database, they go into a
        // segment that is not queued for the trail.
        let (log, first, count) = (Arc::clone(&self.log), first.id(), oldest.len());
        let is_kept = self.has_room.load(Ordering::Relaxed);
        let write = move || {
            let round = is_kept.then(|| Round::new(&first, lines.as_bytes())).transpose()?;
            if is_kept {
                log.append_copy(lines.as_bytes())?;
            } else {
                log.append_durably(lines.as_bytes())?;
            }
            batches::pack(&labelled, &format!("{first} {count}")).map(|packed| (packed, round))
        };
        let (packed, round) = tokio::task::spawn_blocking(write).await??;

        if !packed.others.is_empty() {
            self.database.add_history(&packed.others).await?;
        }

        let mut transaction = self.database.begin_named(PendingEvent::TABLE).await?;
        transaction.put_many(&packed.changes).await?;
        if let Some(round) = &round {
            transaction.put(round).await?;
        }
        let ids = Vec::from_iter(oldest.iter().map(PendingEvent::id));
        transaction.delete_many::<PendingEvent>(&ids).await?;
        transaction.commit().await?;

        if self.undelivered_max.is_some() && !is_kept {
            self.overflowed.fetch_add(count as u64, Ordering::Relaxed);
        }
        Ok(count)
    }
}
