//! A term's background work besides shipping: watching for a second writer, reading the backup
//! back, and deleting expired chains.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use casemate_restore_rules::histories::Claim;

use super::read_back::Reader;
use super::retention::Retention;
use super::term::{DAY, HOUR, TICK, Term, Timer, WATCH_INTERVAL};
use super::{Settings, generation};
use crate::Result;
use crate::histories::Review;
use crate::layout::{CONTENTS, Place, Stream};
use crate::object::Fault;
use crate::status::ReadBack;

/// The time from the start of one read-back pass to the start of the next.
const READ_BACK_INTERVAL: Duration = Duration::from_secs(45 * 60);
/// The pause after a pass that failed or found damage. It doubles while the passes keep finding
/// damage or failing slowly.
const READ_BACK_RETRY: Duration = Duration::from_secs(10);
/// How long the first pass waits for streams that are slow to begin.
const START_WAIT: Duration = Duration::from_secs(20);
/// How often the database is compared with the store's histories while no second writer is known.
const REVIEW_INTERVAL: Duration = Duration::from_secs(300);

/// The pause after a failure to delete expired backups.
const PRUNE_RETRY: Duration = Duration::from_secs(120);

/// The read-back state of each stream, by name.
type Readers = BTreeMap<String, Reader>;

impl Term {
    /// Runs until the term ends. It watches for a second writer and for the operator's request of a
    /// new generation, and starts the deletion of expired chains.
    pub(super) fn watch(self: &Arc<Self>, claim: &Claim) {
        let generation = claim.generation;
        let mut check = Timer(None);
        let mut prune = Timer(None);
        let mut pruning = None;
        let mut review = Timer(Some(Instant::now()));
        if self.settings.retention_days == 0 {
            self.board.note_retention(Ok(()));
        }

        while !self.has_ended() {
            if check.is_due(WATCH_INTERVAL) {
                let checked = self.check_generation(claim, &mut review);
                // Nothing is deleted until the newest backup has been read back intact.
                let may_prune =
                    checked.is_ok() && self.settings.retention_days > 0 && self.board.is_verified();
                self.board.set_error(checked.err().map(|error| error.to_string()));

                let now = may_prune.then(|| self.settings.host.deletion_time()).flatten();
                let pause = if self.board.has_retention_failed() { PRUNE_RETRY } else { HOUR };
                let is_idle = pruning.as_ref().is_none_or(JoinHandle::is_finished);
                if let Some(now) =
                    now.filter(|_| is_idle && !self.has_ended() && prune.is_due(pause))
                {
                    let work = move |term: &Arc<Self>| {
                        let pruned = term.prune(generation, now);
                        term.board.note_retention(pruned.map_err(|it| it.to_string()));
                    };
                    pruning = self.spawn("backup-prune", work).ok();
                }
            }

            if let Some(damage) = self.writer.catalog.store.take_unreadable() {
                tracing::error!(damage, "the backup store cannot return an object");
                (self.writer.clock)()
                    .into_iter()
                    .for_each(|it| self.board.note_damage(it, &damage));
            }
            std::thread::sleep(TICK);
        }
    }

    /// Ends the term if its claim is no longer valid. Otherwise it checks for a second writer and
    /// for other stores, and repeats the comparison with the store's histories when that is due.
    fn check_generation(self: &Arc<Self>, claim: &Claim, timer: &mut Timer) -> Result<()> {
        if generation::current(&self.writer, &self.settings.database)?.as_ref() == Some(claim) {
            let generation = claim.generation;
            let claims = self.writer.catalog.claims()?;
            self.board.set_second_writer(generation::second_writer(
                &self.writer,
                generation,
                &claims,
            )?);
            self.account_for_stores(claim, &claims)?;

            if timer.is_due(REVIEW_INTERVAL) || self.board.has_second_writer() {
                let review = Review::new(&self.writer.catalog, &self.settings.database)?;
                review.publish(&self.writer, &review.record(Some(generation), None)?)?;
            }
        } else {
            self.end();
        }
        Ok(())
    }

    /// Deletes expired chains. With a second writer, older generations are left alone.
    fn prune(&self, generation: u64, now: UnixMillis) -> Result<()> {
        let Settings { host, retention_days, database, .. } = &*self.settings;
        let hosted = host.clusters()?;
        let cutoff = now - u32::from(*retention_days) * DAY;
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

    /// Runs read-back passes until the term ends.
    pub(super) fn keep_reading_back(&self, generation: u64) {
        let started = Instant::now();
        let mut retry = READ_BACK_RETRY;
        let mut due = started;
        let mut readers = Readers::new();
        while !self.has_ended() {
            std::thread::sleep(TICK);
            let began = Instant::now();
            if began < due || !self.board.have_all_begun() && began < started + START_WAIT {
                continue;
            }

            let pass = self.read_back(generation, &mut readers).unwrap_or_else(|error| ReadBack {
                failure: Some(error.to_string()),
                ..ReadBack::default()
            });

            if pass.completed.is_some() {
                (due, retry) = (began + READ_BACK_INTERVAL, READ_BACK_RETRY);
            } else {
                due = Instant::now() + retry;
                // A pass that fails quickly, as in an outage, costs no reads. Its pause stays
                // short, so that `status` recovers soon after the store does.
                if pass.damage.is_some() || began.elapsed() > READ_BACK_RETRY {
                    retry = READ_BACK_INTERVAL.min(retry * 2);
                }
            }
            self.board.note_read_back(pass);
        }
    }

    /// Describes the first unusable object that a stream's restore point needs.
    fn first_damage(
        &self,
        stream: &Stream,
        last: Place,
        readers: &mut Readers,
    ) -> Result<Option<String>> {
        let catalog = &self.writer.catalog;
        let is_wanted = || !self.has_ended();
        let reader = readers.entry(stream.name.clone()).or_default();
        let damage = reader.first_damage(catalog, stream, last, is_wanted)?;

        // Damage no longer matters if the stream has moved on to a new chain during the pass.
        let current = self.board.intact_place(&stream.name).map(|it| it.chain);
        let damage = damage.filter(|_| current == Some(last.chain));
        let (None, Some(needed)) = (&damage, reader.contents.clone()) else { return Ok(damage) };

        // Damage in the contents counts even if the database has begun a new chain meanwhile,
        // because the new chain may refer to the same contents.
        let contents = Stream::new(stream.generation, CONTENTS);
        let reader = readers.entry(CONTENTS.into()).or_default();
        let damage = reader.first_damage(catalog, &contents, needed.place, is_wanted)?;
        let replaced = || format!("{} {}", contents.object(needed.place), Fault::Changed);
        let damage = damage.or_else(|| reader.contradicts(&needed).then(replaced));
        if damage.is_some() {
            // Forget what was verified. If the store has lost the whole chain, the next chain can
            // get the same number.
            readers.remove(CONTENTS);
        }
        Ok(damage)
    }

    /// Verifies the newest chain of every stream, and makes each damaged stream start a new chain.
    fn read_back(&self, generation: u64, readers: &mut Readers) -> Result<ReadBack> {
        let places = self.board.places();
        readers.retain(|name, _| name == CONTENTS || places.contains_key(name));
        let names = places.into_keys();
        let mut streams: Vec<_> = names.map(|name| Stream::new(generation, &name)).collect();
        streams.sort_by_key(Stream::is_customers);

        let mut pass = ReadBack::default();
        for stream in &streams {
            let Some(last) = self.board.intact_place(&stream.name) else { continue };
            if let Some(damage) = self.first_damage(stream, last, readers)? {
                tracing::error!(damage, "the backup store has damaged a backup");
                self.report_loss(stream);
                pass.failure = Some(format!("{damage}, so a new chain replaces its backup"));
                pass.damage = Some(((self.writer.clock)()?, damage));
            }
        }

        let bytes: u64 = readers.values_mut().map(|it| std::mem::take(&mut it.bytes)).sum();
        tracing::debug!(bytes, "read the backup back");
        if pass.damage.is_none() && !self.has_ended() && self.board.is_restorable() {
            pass.completed = Some((self.writer.clock)()?);
        }
        Ok(pass)
    }
}
