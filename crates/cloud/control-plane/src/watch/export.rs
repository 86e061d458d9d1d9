//! Reads a service cluster's management log, and commits its entries as events of the operator.
//!
//! Every front end reads the log. The events commit together with the cluster's [`Bookmark`], and
//! only if that record is unchanged, so each entry becomes one event. The log is never marked as
//! exported in the HSMs, because that mark belongs to the operator's own exports.

use casemate_database::Record as _;
use casemate_events::PendingEvent;
use casemate_iam::Activity;
use casemate_sdk::admin::audit::{AuditFollower, Log};
use casemate_sdk::admin::{Admin, AdminError};
use serde_json::json;

use super::log::{Entry, Export, Rotations};
use super::records::Bookmark;
use crate::context::Context;
use crate::context::error::Result;

/// The most entries whose events commit in one transaction.
const BATCH: usize = 500;
/// How many entries without an event may pass before the bookmark is stored. Storing it for each
/// would add a write to every creation of a key. The HSMs keep ten times as many entries.
const UNSTORED_MAX: u64 = 10_000;

fn event(cluster: &str, export: &Export) -> PendingEvent {
    let activity = match export {
        Export::Entry(entry) => {
            let activity = Activity::service("casemate", "ServiceClusterLogEntry").details(json!({
                "clusterId": cluster,
                "number": entry.number,
                "time": entry.time,
                "hsm": entry.hsm,
                "user": entry.user,
                "role": entry.role,
                "operation": entry.operation,
                "target": entry.target,
                "source": entry.source,
            }));
            match entry.error_code {
                0 => activity,
                code => activity.failed(&format!("The HSM refused this with error {code}.")),
            }
        }
        Export::Gap { first, last } => Activity::service("casemate", "ServiceClusterLogGap")
            .details(json!({ "clusterId": cluster, "first": first, "last": last }))
            .failed(&"The HSMs overwrote these entries before a front end had read them."),
    };
    activity.pending()
}

/// This process's position in one cluster's log.
#[derive(Default)]
pub(super) struct Reader {
    /// The bookmark as the database had it when this process last looked.
    stored: Bookmark,
    /// That bookmark, advanced over the entries that this process has read since.
    pub(super) ahead: Bookmark,
}

/// What a reading of the log needs to know.
pub(super) struct Reading<'a> {
    pub(super) context: &'a Context,
    pub(super) admin: &'a Admin,
    pub(super) rotations: Rotations,
    /// The cluster's time from before the reading.
    pub(super) now_ms: u64,
    /// Whether events and the bookmark are stored.
    pub(super) may_write: bool,
}

impl Reader {
    /// Goes back to the stored bookmark if another process, or a restore, has changed it.
    pub(super) fn refresh(&mut self, context: &Context, cluster: &str) -> Result<()> {
        let stored = context.run(context.database.get(cluster))?;
        let stored = stored.unwrap_or_else(|| Bookmark::at_start(cluster));
        if stored != self.stored {
            *self = Self { ahead: stored.clone(), stored };
        }
        Ok(())
    }

    /// Reads the log to its end.
    pub(super) fn catch_up(&mut self, reading: &Reading<'_>) -> Result<()> {
        let mut was_rewound = false;
        loop {
            let page = self.page(reading.admin)?;
            let Some(entries) = self.ahead.progress.continuation(&page) else {
                self.ahead.progress.rewind();
                was_rewound = true;
                continue;
            };
            if entries.is_empty() {
                break;
            }

            for batch in entries.chunks(BATCH) {
                let mut next = self.ahead.clone();
                let exports = next.progress.read(batch, reading.rotations);
                let is_due = !exports.is_empty();
                if !self.advance(reading, next, &exports, is_due)? {
                    break;
                }
            }
        }

        let mut next = self.ahead.clone();
        next.progress.reach_end(reading.now_ms, reading.rotations);
        let is_due = was_rewound
            || next.recovery_key != self.stored.recovery_key
            || next.progress.foreign != self.stored.progress.foreign
            || next.progress.last.number.abs_diff(self.stored.progress.last.number) > UNSTORED_MAX;
        self.advance(reading, next, &[], is_due).map(drop)
    }

    /// Fetches the next entries, whose signature the SDK verifies. The page is empty if the log
    /// ends before the position.
    fn page(&self, admin: &Admin) -> Result<Vec<Entry>> {
        let lines =
            match AuditFollower::new(Log::Changes, self.ahead.progress.ask_after()).next(admin) {
                Err(AdminError::Conflict(_)) => Vec::new(),
                page => page?.lines,
            };
        let entries = lines.iter().map(|line| Entry::parse(line).map_err(std::io::Error::other));
        Ok(entries.collect::<std::io::Result<_>>()?)
    }

    /// Moves to `next`, and commits it with the events of `exports` if that `is_due`. Returns false
    /// if another process was faster, whose bookmark then counts.
    fn advance(
        &mut self,
        reading: &Reading<'_>,
        next: Bookmark,
        exports: &[Export],
        is_due: bool,
    ) -> Result<bool> {
        if is_due && reading.may_write {
            let events = Vec::from_iter(exports.iter().map(|it| event(&next.cluster, it)));
            return self.commit(reading.context, next, &events);
        }
        self.ahead = next;
        Ok(true)
    }

    /// Stores `next` together with `events`, unless the stored bookmark has changed. Returns
    /// whether they were stored.
    pub(super) fn commit(
        &mut self,
        context: &Context,
        next: Bookmark,
        events: &[PendingEvent],
    ) -> Result<bool> {
        let (stored, is_committed) = context.run(async {
            let mut transaction = context.database.begin_named(Bookmark::TABLE).await?;
            let stored = transaction.get(&next.cluster).await?;
            let stored = stored.unwrap_or_else(|| Bookmark::at_start(&next.cluster));
            if stored != self.stored {
                return Ok((stored, false));
            }

            transaction.put(&next).await?;
            PendingEvent::commit(transaction, events).await?;
            Ok((next, true))
        })?;

        *self = Self { ahead: stored.clone(), stored };
        Ok(is_committed)
    }
}
