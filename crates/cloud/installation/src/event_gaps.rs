//! Records an `EventGap` event for every account and for the operator when audit events may be
//! missing.
//!
//! A *run* is the life of one front end process. Each run registers in the database, and
//! deregisters after its events are stored. A run that ends while still registered may have lost
//! events, so another front end records a gap for it. A run also records its own gap when it drops
//! events.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::Timestamp;
use casemate_database::{Database, Record as _};
use casemate_events::{DeliveryQueue, EventLog, PendingEvent, Relay, Writer};
use casemate_iam::{Activity, Iam};
use serde_json::json;
use tokio::sync::Mutex;

use crate::error::Result;

const STOPPED: &str = "A front end stopped without storing or delivering its last events. Events \
    of reads, cryptographic calls and failed calls may be missing.";
const DROPPED: &str = "A front end had no room for events. Events of reads, cryptographic calls \
    and failed calls are missing.";
const OVERFLOWED: &str = "Too many changes wait for the trail, so further ones wait only on a front \
    end's disk. If that disk is lost, the trail lacks them.";
/// How often the gap is recorded again while events keep being lost.
const REPETITION: Duration = Duration::from_secs(600);

/// The value that a counter of affected events had when its last gap was recorded, and the time of
/// that gap.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reported(Option<(u64, Instant)>);

impl Reported {
    /// Whether the last gap already accounts for `count` affected events.
    fn covers(self, count: u64) -> bool {
        count <= self.0.map_or(0, |(reported, _)| reported)
    }

    fn is_due(self, count: u64, now: Instant) -> bool {
        !self.covers(count) && self.0.is_none_or(|(_, at)| now >= at + REPETITION)
    }
}

/// Records the gaps of this run, and of other runs that have ended without deregistering.
pub(crate) struct Gaps {
    /// The registration of this run.
    pub(crate) own: Writer,
    pub(crate) database: Database,
    pub(crate) iam: Arc<Iam>,
    pub(crate) log: Arc<EventLog>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) trail: Option<Arc<DeliveryQueue>>,
    /// What has been reported for each entry of [`Self::counters`].
    pub(crate) reported: Mutex<[Reported; 2]>,
}

impl Gaps {
    /// Returns the numbers of this run's events that were dropped and that overflowed the trail's
    /// queue, each with the message for its gap.
    fn counters(&self) -> [(u64, &'static str); 2] {
        let dropped_for_trail = self.trail.as_ref().map_or(0, |it| it.state().dropped);
        let dropped = self.log.state().dropped + dropped_for_trail;
        [(dropped, DROPPED), (self.relay.overflowed(), OVERFLOWED)]
    }

    /// Builds the gap events for `run`: one for each account, and one for the operator. Only the
    /// operator's event names the front end.
    async fn events(&self, run: &Writer, message: &str) -> Result<Vec<PendingEvent>> {
        let gap = Activity::service("casemate", "EventGap").failed(&message);
        let started = Timestamp(run.started).iso8601();
        let for_tenants = gap.clone().details(json!({ "frontEndStartTime": started }));
        let for_operator =
            gap.details(json!({ "frontEnd": run.name, "frontEndStartTime": started }));

        let accounts = self.iam.accounts().await?;
        let events =
            accounts.iter().map(|account| for_tenants.clone().account(&account.id).pending());
        Ok(events.chain([for_operator.pending()]).collect())
    }

    /// Renews this run's registration, and records the gaps that are due.
    async fn record(&self) -> Result<()> {
        for ended in self.own.renew(&self.database).await? {
            let events = self.events(&ended, STOPPED).await?;
            ended.remove(&self.database, &events).await?;
        }

        let mut reported = self.reported.lock().await;
        for ((count, message), reported) in self.counters().into_iter().zip(&mut *reported) {
            if reported.is_due(count, Instant::now()) {
                let events = self.events(&self.own, message).await?;
                let transaction = self.database.begin_named(Writer::TABLE).await?;
                PendingEvent::commit(transaction, &events).await?;
                *reported = Reported(Some((count, Instant::now())));
            }
        }
        Ok(())
    }

    pub(crate) async fn keep_recording(self: Arc<Self>) {
        loop {
            let recorded = Box::pin(self.record()).await;
            casemate_events::tasks::note("look for gaps in the events", &recorded);
            let pause = if recorded.is_ok() { Writer::RENEWAL } else { Writer::RENEWAL / 6 };
            tokio::time::sleep(pause).await;
        }
    }

    /// Removes this run's registration, and records any gap that is still unreported. Call it only
    /// after the run's events are stored and delivered.
    pub(crate) async fn deregister(&self) -> Result<()> {
        let reported = *self.reported.lock().await;
        let mut events = Vec::new();
        for ((count, message), reported) in self.counters().into_iter().zip(reported) {
            if !reported.covers(count) {
                events.extend(self.events(&self.own, message).await?);
            }
        }
        Ok(self.own.remove(&self.database, &events).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, REPETITION, Reported};

    #[test]
    fn a_loss_is_recorded_at_once_and_then_only_if_it_continues() {
        let now = Instant::now();
        assert!(!Reported::default().is_due(0, now) && Reported::default().is_due(1, now));
        let reported = Reported(Some((1, now)));
        assert!(!reported.is_due(2, now) && !reported.covers(2));
        assert!(reported.is_due(2, now + REPETITION) && !reported.is_due(1, now + REPETITION));
    }
}
