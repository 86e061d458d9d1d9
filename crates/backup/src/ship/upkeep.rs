//! A term's work besides shipping: it watches for a second writer, reads the backup back, and prunes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::retention::Retention;
use super::term::{DAY_MILLIS, HOUR, TICK, Term, Timer, WATCH_INTERVAL};
use super::{Settings, generation, read_back};
use crate::Result;
use crate::histories::Review;
use crate::layout::Stream;
use crate::status::ReadBack;

/// From the start of one pass to the start of the next.
const READ_BACK_INTERVAL: Duration = Duration::from_secs(45 * 60);
/// After a pass that failed or found damage. It doubles while that goes on.
const READ_BACK_RETRY: Duration = Duration::from_secs(10);
/// How long the first pass waits for streams that are slow to begin.
const START_WAIT: Duration = Duration::from_secs(20);
/// Between two comparisons with the store's histories, while no second writer is known.
const REVIEW_INTERVAL: Duration = Duration::from_secs(300);

impl Term {
    /// Watches for a second writer and for the operator's request of a new generation, and prunes.
    pub(super) fn watch(self: &Arc<Self>, generation: u64) {
        let (mut check, mut prune) = (Timer(None), Timer(None));
        let mut review = Timer(Some(Instant::now()));
        while !self.has_ended() {
            if check.is_due(WATCH_INTERVAL) {
                let checked = self.check_generation(generation, &mut review);
                let may_prune =
                    checked.is_ok() && self.settings.retention_days > 0 && self.board.is_verified();
                self.board.set_error(checked.err().map(|error| error.to_string()));
                let now = may_prune.then(|| self.settings.host.deletion_time()).flatten();
                if let Some(now) = now.filter(|_| !self.has_ended() && prune.is_due(HOUR)) {
                    drop(self.spawn("backup-prune", move |term| {
                        if let Err(error) = term.prune(generation, now) {
                            tracing::warn!(%error, "expired backups stay in the store for now");
                        }
                    }));
                }
            }
            std::thread::sleep(TICK);
        }
    }

    fn check_generation(&self, generation: u64, timer: &mut Timer) -> Result<()> {
        if generation::current(&self.writer, &self.settings.database)? == Some(generation) {
            self.board.set_second_writer(generation::second_writer(&self.writer, generation)?);
            if timer.is_due(REVIEW_INTERVAL) || self.board.has_second_writer() {
                let review = Review::new(&self.writer.catalog, &self.settings.database)?;
                review.publish(&self.writer, &review.record(Some(generation), None)?)?;
            }
        } else {
            self.end();
        }
        Ok(())
    }

    fn prune(&self, generation: u64, now: i64) -> Result<()> {
        let Settings { host, retention_days, database, .. } = &*self.settings;
        let (hosted, cutoff) = (host.clusters()?, now - i64::from(*retention_days) * DAY_MILLIS);
        let review = Review::new(&self.writer.catalog, database)?;
        let Some(shipped) = review.survey.history(generation) else { return Ok(()) };
        let retention = Retention {
            catalog: &self.writer.catalog,
            cutoff,
            spared: review.read()?.0.spared(&shipped.ancestry, cutoff),
            deleted: &|chain| host.chain_deleted(chain),
            is_hosted: &|stream| hosted.iter().any(|it| it.id == stream),
            kept: &host.kept_chains(cutoff)?,
        };
        retention.prune(generation, !self.board.has_second_writer())
    }

    pub(super) fn keep_reading_back(&self, generation: u64) {
        let (started, mut retry) = (Instant::now(), READ_BACK_RETRY);
        let mut due = started;
        while !self.has_ended() {
            std::thread::sleep(TICK);
            let began = Instant::now();
            if began < due || !self.board.have_all_begun() && began < started + START_WAIT {
                continue;
            }
            let pass = self.read_back(generation).unwrap_or_else(|error| ReadBack {
                failure: Some(error.to_string()),
                ..ReadBack::default()
            });
            if pass.completed.is_some() {
                (due, retry) = (began + READ_BACK_INTERVAL, READ_BACK_RETRY);
            } else {
                due = Instant::now() + retry;
                // An outage costs no reads, and the finding should end soon after it.
                if pass.damage.is_some() || began.elapsed() > READ_BACK_RETRY {
                    retry = READ_BACK_INTERVAL.min(retry * 2);
                }
            }
            self.board.note_read_back(pass);
        }
    }

    /// Verifies the newest chain of every stream, and has each damaged one replaced.
    fn read_back(&self, generation: u64) -> Result<ReadBack> {
        let names = self.board.places().into_keys();
        let mut streams: Vec<_> = names.map(|name| Stream::new(generation, &name)).collect();
        streams.sort_by_key(Stream::is_customers);
        let (mut pass, is_wanted) = (ReadBack::default(), || !self.has_ended());
        for stream in &streams {
            let Some(last) = self.board.intact_place(&stream.name) else { continue };
            let damage = read_back::first_damage(&self.writer.catalog, stream, last, is_wanted)?;
            let current = self.board.intact_place(&stream.name).map(|it| it.chain);
            if let Some(damage) = damage.filter(|_| current == Some(last.chain)) {
                tracing::error!(damage, "the backup store has damaged a backup");
                self.report_loss(stream);
                pass.failure = Some(format!("{damage}, so a new chain replaces its backup"));
                pass.damage = Some(((self.writer.clock)()?, damage));
            }
        }
        if pass.damage.is_none() && is_wanted() && self.board.is_restorable() {
            pass.completed = Some((self.writer.clock)()?);
        }
        Ok(pass)
    }
}
