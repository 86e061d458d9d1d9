//! The guards on everything irreversible that runs on a schedule.

use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::{Timestamp, now_millis};
use casemate_database::{Engine, LostWrites};
use casemate_iam::Activity;
use serde::Serialize;
use serde_json::json;

use super::Installation;
use super::abandoned::AbandonedChain;
use super::service_access::FIRST_SERVICE_CLUSTER;
use crate::clock::{Clocks, Mark, Verdict};
use crate::site::error::{Result, invalid};

const MARK_NOTE: &str = "clock";
/// The time that is handed out is up to this old, so it errs on the safe side.
const READING_AGE: Duration = Duration::from_secs(1);

/// What holds scheduled deletions back.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DeletionState {
    /// Why the time is not trusted.
    pub clock_alarm: Option<String>,
    /// Why the operator has to resume them.
    pub suspended: Option<String>,
    /// Describes the writes that the database has lost, until the operator merges or accepts them.
    pub lost_writes: Option<String>,
    /// Whether they were made while this database was in use, and so by a copy of it.
    pub were_concurrent: bool,
    /// The same for the clusters and the credentials.
    pub abandoned: Vec<AbandonedChain>,
}

/// How long ago the backup store was last known to hold exactly the database's history.
pub(super) type ShippingLag = Box<dyn Fn() -> Option<Duration> + Send + Sync>;

fn describe(lost: &LostWrites) -> String {
    let time = |millis| Timestamp(millis).iso8601();
    let until = time(lost.until().unwrap_or_default());
    let Some(branch) = lost.branches.last() else {
        return format!(
            "it failed over, was rolled back or is an older copy, and lacks writes up to {until} that a front end saw"
        );
    };
    let since =
        branch.base.as_ref().map(|it| format!("from {} ", time(it.time))).unwrap_or_default();
    let writer = branch.writer.as_deref().unwrap_or("an earlier release");
    format!("it lacks writes {since}up to {until} that the backup store has from {writer}")
}

#[derive(Default)]
pub(super) struct ClockWatch {
    /// The last verdict and lag.
    reading: Option<(Instant, Verdict, i64)>,
    agreed: Option<(Instant, i64)>,
    alarmed: bool,
}

impl ClockWatch {
    fn announce(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::Alarm(cause) if !self.alarmed => {
                tracing::error!(cause, "the time is not trusted, so deletions are paused");
                let event = Activity::service("casemate", "RaiseClockAlarm");
                event.details(json!({ "cause": cause })).record();
                self.alarmed = true;
            }
            Verdict::Trusted(_) if self.alarmed => {
                tracing::info!("the time is trusted again");
                Activity::service("casemate", "ClearClockAlarm").record();
                self.alarmed = false;
            }
            _ => {}
        }
    }
}

impl Installation {
    /// The time by which to delete or prune, in Unix milliseconds. `None` while deletions are
    /// suspended, the clocks disagree or have jumped, or the database may have lost a cancellation.
    pub fn deletion_time(&self) -> Result<Option<i64>> {
        let time = self.agreed_time()?;
        // In this order, because a loss is recorded before the history counts as confirmed.
        let may_delete = self.is_history_confirmed()
            && self.lost_writes()?.is_none()
            && self.open_chains()?.is_empty()
            && self.site.suspension()?.is_none();
        Ok(time.filter(|_| may_delete))
    }

    /// Whether the database has been compared with the backup store since this process last
    /// connected to it.
    fn is_history_confirmed(&self) -> bool {
        let database = &self.site.database;
        // This is read first, so that the time for reading the lag counts against the lag.
        let Some(continuous) = database.continuous_for() else { return false };
        self.shipping_lag.get().is_none_or(|lag| lag().is_some_and(|lag| lag < continuous))
    }

    /// Also suspends deletions if there is a loss, which outlasts the loss's record and holds back
    /// front ends of earlier releases.
    fn lost_writes(&self) -> Result<Option<LostWrites>> {
        let lost = self.site.run(self.site.database.lost_writes())?;
        if lost.is_some() {
            self.suspend_deletions_for_lost_writes()?;
        }
        Ok(lost)
    }

    /// [`Self::suspend_deletions`], with the reason that the database has lost writes.
    pub fn suspend_deletions_for_lost_writes(&self) -> Result<()> {
        self.site.suspend_deletions("the database lost writes")
    }

    /// Why [`Self::deletion_time`] gives no time, unless it is only that no HSM answers or the
    /// backup store has not been compared yet.
    pub fn deletion_state(&self) -> Result<DeletionState> {
        let clock_alarm = match self.judge_clocks()?.0 {
            Verdict::Alarm(cause) => Some(cause),
            Verdict::Trusted(_) | Verdict::Unconfirmed => None,
        };
        let lost = self.lost_writes()?;
        let is_concurrent = |it: &LostWrites| {
            it.seen_until.is_none() && it.branches.iter().any(|it| it.is_concurrent)
        };
        Ok(DeletionState {
            clock_alarm,
            suspended: self.site.suspension()?,
            lost_writes: lost.as_ref().map(describe),
            were_concurrent: lost.as_ref().is_some_and(is_concurrent),
            abandoned: self.open_chains()?,
        })
    }

    /// By how many milliseconds this process's clock is slow. Add it to the end of a waiting period.
    pub fn clock_lag(&self) -> Result<i64> {
        Ok(self.judge_clocks()?.1)
    }

    /// Holds back scheduled deletions, on all front ends and across restarts.
    pub fn suspend_deletions(&self, reason: &str) -> Result<()> {
        self.site.suspend_deletions(reason)
    }

    /// Ends a suspension, and accepts a jump of the clocks. It fails while they disagree, and if
    /// anything has lost writes.
    pub fn resume_deletions(&self) -> Result<()> {
        if self.lost_writes()?.is_some() {
            return Err(invalid(
                "the database has lost writes, which can include cancelled deletions: run \
                 `casemate-cloud restore merge` first, or give them up with `casemate-cloud restore \
                 accept-loss`",
            ));
        }
        let abandoned = self.open_chains()?;
        if let Some(AbandonedChain { stream, .. }) = abandoned.first() {
            return Err(invalid(format!(
                "{stream} has lost writes that only the backup store has: run `casemate-cloud \
                 restore merge` first, or give them up with `casemate-cloud restore \
                 accept-loss`"
            )));
        }
        let mut watch = self.clock_watch();
        match self.read_clocks()?.agreed() {
            Ok(now) => self.store_mark(Mark::at(now))?,
            Err(Verdict::Alarm(cause)) => {
                return Err(invalid(format!("{cause}: correct it first")));
            }
            Err(_) => {}
        }
        *watch = ClockWatch::default();
        self.site.resume_deletions()
    }

    /// From now on, KMS destroys material only after its deletion has reached the backup store,
    /// and nothing is deleted until the store has been compared with the database. `lag` gives the
    /// age of the last comparison, and may block.
    pub fn require_shipping(&self, lag: impl Fn() -> Option<Duration> + Send + Sync + 'static) {
        self.shipping_lag.get_or_init(|| Box::new(lag));
    }

    /// Whether [`Self::require_shipping`] was called.
    pub fn requires_shipping(&self) -> bool {
        self.shipping_lag.get().is_some()
    }

    pub(crate) fn agreed_time(&self) -> Result<Option<i64>> {
        Ok(match self.judge_clocks()?.0 {
            Verdict::Trusted(time) => Some(time),
            Verdict::Unconfirmed | Verdict::Alarm(_) => None,
        })
    }

    fn clock_watch(&self) -> MutexGuard<'_, ClockWatch> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn read_clocks(&self) -> Result<Clocks> {
        let database = &self.site.database;
        let hsms = self.survey(FIRST_SERVICE_CLUSTER)?.1.clocks();
        let is_remote = database.engine() != Engine::Sqlite;
        let database = is_remote.then(|| self.site.run(database.now())).transpose()?;
        Ok(Clocks { own: now_millis(), database, hsms })
    }

    fn store_mark(&self, mark: Mark) -> Result<()> {
        let text = serde_json::to_string(&mark).map_err(std::io::Error::other)?;
        self.site.run(self.site.database.set_note(MARK_NOTE, Some(&text)))
    }

    fn judge_clocks(&self) -> Result<(Verdict, i64)> {
        let mut watch = self.clock_watch();
        if let Some((at, verdict, lag)) = &watch.reading
            && at.elapsed() < READING_AGE
        {
            return Ok((verdict.clone(), *lag));
        }
        let clocks = self.read_clocks()?;
        let verdict = match clocks.agreed() {
            Ok(now) => {
                let stored = self.site.run(self.site.database.note(MARK_NOTE))?;
                let stored = stored.and_then(|text| serde_json::from_str::<Mark>(&text).ok());
                let expected = watch.agreed.map(|(at, then)| {
                    then.saturating_add(at.elapsed().as_millis().try_into().unwrap_or(i64::MAX))
                });
                let mark = stored.unwrap_or_else(|| Mark::at(now)).advance(now, expected);
                if stored != Some(mark) {
                    self.store_mark(mark)?;
                }
                watch.agreed = Some((Instant::now(), now));
                mark.verdict(now)
            }
            Err(verdict) => verdict,
        };
        watch.announce(&verdict);
        watch.reading = Some((Instant::now(), verdict.clone(), clocks.lag()));
        Ok((verdict, clocks.lag()))
    }
}
