//! Keeps one stream in the store up to date with its source.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;

use super::chain::{Chain, Writer};
use crate::layout::{Place, Stream};
use crate::object::Needs;
use crate::{Error, Result, Tip};

/// A full backup that fails halfway leaves objects behind, so it is not repeated at once.
const RENEWAL_RETRY: Duration = Duration::from_secs(300);
/// The same for a backup that is needed now. The pause doubles from a second up to this.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(64);
/// A full backup may take this long after it has become due.
const RENEWAL_GRACE: Duration = Duration::from_hours(24);
/// After a long stop, the streams take their full backups in turn.
const CATCH_UP: Duration = Duration::from_hours(1);

/// What a stream backs up.
pub(crate) trait Source: Send {
    /// Writes what changed after `cursor`, or everything without one.
    fn read(&mut self, cursor: Option<&str>, out: &mut dyn Write) -> Result<Outcome>;

    /// Called when the store has everything up to `cursor`.
    fn shipped(&mut self, _cursor: &str) -> Result<()> {
        Ok(())
    }

    /// Fails if a full backup must not supersede the chain that ends at `cursor`.
    fn check_history(&self, _cursor: &str) -> Result<()> {
        Ok(())
    }

    /// Called before the state at `cursor` becomes the first restore point of a chain after `tip`.
    fn supersede(&self, _tip: &Tip, _cursor: &str) -> Result<()> {
        Ok(())
    }

    /// What a chain records about the origin of the state at `cursor`.
    fn lineage(&self, _cursor: &str) -> Result<Option<String>> {
        Ok(None)
    }

    /// The fingerprint of the recovery key for which the source itself has encrypted what it last
    /// wrote, if that is not the writer's.
    fn other_recipient(&self) -> Option<String> {
        None
    }

    /// Another reader of the same source.
    fn duplicate(&self) -> Box<dyn Source>;
}

pub(crate) enum Outcome {
    Written {
        cursor: String,
        needs: Needs,
    },
    Unchanged,
    /// Only a full backup can follow the cursor.
    NewChain,
    /// The source cannot be backed up yet, and that is no fault.
    Inactive,
}

/// A full backup that is taken while the current chain goes on.
struct Renewed {
    chain: Chain,
    cursor: String,
    needs: Needs,
}

/// Staggers the renewals of all streams: one runs at a time.
struct Turn(Arc<AtomicBool>);

impl Turn {
    fn take(busy: &Arc<AtomicBool>) -> Option<Self> {
        (!busy.swap(true, Ordering::AcqRel)).then(|| Self(Arc::clone(busy)))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// Shows the source the store's newest history of its stream. A restore takes the newest chain, so
/// none may begin without this.
fn supersede(writer: &Writer, stream: &Stream, source: &dyn Source, cursor: &str) -> Result<()> {
    let tip = writer.catalog.tips(&stream.name, stream.generation, 1)?.pop();
    tip.filter(|it| !it.cursor.is_empty())
        .map_or(Ok(()), |tip| source.supersede(&tip, cursor))
}

pub(crate) struct Follower {
    writer: Arc<Writer>,
    stream: Stream,
    source: Box<dyn Source>,
    chain: Chain,
    /// The highest chain number in use.
    highest: u64,
    renewal: Option<JoinHandle<Result<Renewed>>>,
    /// When the last renewal failed, and why.
    renewal_failed: Option<(Instant, String)>,
    resumed: Instant,
    /// When a source last failed in the middle of a backup, and the pause after that.
    broken_off: Option<(Instant, Duration)>,
    /// The restore point that the source has been told of.
    reported: Option<Place>,
}

impl Follower {
    pub(crate) fn resume(
        writer: &Arc<Writer>,
        stream: Stream,
        source: Box<dyn Source>,
    ) -> Result<Self> {
        let (chain, highest) = Chain::resume(writer, &stream)?;
        Ok(Self {
            writer: Arc::clone(writer),
            stream,
            source,
            chain,
            highest,
            renewal: None,
            renewal_failed: None,
            resumed: Instant::now(),
            broken_off: None,
            reported: None,
        })
    }

    pub(crate) fn place(&self) -> Option<Place> {
        self.chain.place()
    }

    /// The fingerprint of a recovery key that the last shipment needs: the writer's only if that suffices.
    pub(crate) fn recipient(&self) -> String {
        self.source.other_recipient().unwrap_or_else(|| self.writer.identity.recipient())
    }

    #[cfg(test)]
    pub(crate) fn is_taking_full_backup(&self) -> bool {
        self.renewal.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Ships what is new. Returns the restore point that holds every write before this call, or
    /// `None` if the source is inactive.
    pub(crate) fn ship(&mut self) -> Result<Option<Place>> {
        self.chain.confirm()?;
        if let Some(renewal) = self.renewal.take_if(|thread| thread.is_finished()) {
            let renewed = renewal.join().unwrap_or_else(|_| Err(Error::other("it panicked")));
            match renewed.and_then(|renewed| self.switch_to(renewed)) {
                Ok(()) => self.renewal_failed = None,
                Err(error @ Error::Diverged(_)) => return Err(error),
                Err(error) => {
                    tracing::warn!(stream = self.stream.name, %error, "cannot start a new chain");
                    self.renewal_failed = Some((Instant::now(), error.to_string()));
                }
            }
            self.chain.confirm()?;
        }
        if self.chain.has_ended() {
            self.start_chain();
        }
        if self.broken_off.is_some_and(|(failed, pause)| failed.elapsed() < pause) {
            return Err(Error::other("the last backup broke off; it will be repeated"));
        }
        loop {
            let cursor = self.chain.cursor().map(String::from);
            let mut upload = self.chain.upload();
            let outcome = self.source.read(cursor.as_deref(), &mut upload);
            let outcome = outcome.and_then(|outcome| match (&outcome, &cursor) {
                (Outcome::Written { cursor, .. }, None) => {
                    supersede(&self.writer, &self.stream, &*self.source, cursor).map(|()| outcome)
                }
                _ => Ok(outcome),
            });
            if outcome.is_ok() {
                self.broken_off = None;
            } else if upload.has_stored() {
                let pause = self.broken_off.map_or(Duration::from_secs(1), |(_, last)| last * 2);
                self.broken_off = Some((Instant::now(), pause.min(RETRY_MAX)));
            }
            match outcome? {
                Outcome::Written { cursor: next, needs } => {
                    let lineage =
                        if cursor.is_some() { None } else { self.source.lineage(&next)? };
                    upload.finish(next, needs, lineage)?;
                }
                Outcome::Inactive => return Ok(None),
                Outcome::Unchanged if cursor.is_some() => {}
                Outcome::NewChain if cursor.is_some() => {
                    self.start_chain();
                    continue;
                }
                _ => return Err(Error::other("the source gave no full backup")),
            }
            return self.report();
        }
    }

    fn report(&mut self) -> Result<Option<Place>> {
        if let Some(cursor) = self.chain.cursor().filter(|_| self.reported != self.chain.place()) {
            self.source.shipped(cursor)?;
            self.reported = self.chain.place();
        }
        Ok(self.chain.place())
    }

    fn next_chain(&mut self) -> Chain {
        self.highest += 1;
        Chain::new(&self.writer, &self.stream, self.highest)
    }

    /// A renewal under way has a lower number, and is abandoned.
    fn start_chain(&mut self) {
        (self.chain, self.renewal) = (self.next_chain(), None);
    }

    /// The new chain gets its first restore point only when it has caught up. A restore can
    /// therefore always take the newest chain that has one.
    fn switch_to(&mut self, renewed: Renewed) -> Result<()> {
        let Renewed { mut chain, cursor, needs } = renewed;
        let (mut upload, lineage) = (chain.upload(), self.source.lineage(&cursor)?);
        let (cursor, needs) = match self.source.read(Some(&cursor), &mut upload)? {
            Outcome::Written { cursor, needs } => (cursor, needs),
            Outcome::Unchanged => (cursor, needs),
            _ => return Err(Error::other("the source changed too much during the full backup")),
        };
        supersede(&self.writer, &self.stream, &*self.source, &cursor)?;
        let finished = upload.finish(cursor, needs, lineage);
        // Even an upload that failed may have arrived, and then the old chain is superseded.
        if chain.place().is_some() {
            self.chain = chain;
        }
        finished
    }

    /// Starts a full backup in the background if the chain has outgrown its own.
    pub(crate) fn renew_if_due(
        &mut self,
        busy: &Arc<AtomicBool>,
        now: UnixMillis,
        age_max: Duration,
    ) {
        let may_retry =
            self.renewal_failed.as_ref().is_none_or(|(failed, _)| failed.elapsed() > RENEWAL_RETRY);
        let due = self.renewal.is_none() && may_retry && self.chain.is_outgrown(now, age_max);
        let Some(turn) = due.then(|| Turn::take(busy)).flatten() else { return };
        let (mut chain, mut source) = (self.next_chain(), self.source.duplicate());
        let renew = move || {
            let _turn = turn;
            let mut upload = chain.upload();
            let Outcome::Written { cursor, needs } = source.read(None, &mut upload)? else {
                return Err(Error::other("the source gave no full backup"));
            };
            upload.finish_behind()?;
            Ok(Renewed { chain, cursor, needs })
        };
        self.renewal = std::thread::Builder::new().name("backup-full".into()).spawn(renew).ok();
    }

    /// Says why the chain's full backup is older than `age_max` and the grace period, if it is.
    pub(crate) fn overdue(&self, now: UnixMillis, age_max: Duration) -> Option<String> {
        let age = Some(self.chain.age(now)).filter(|age| *age > age_max + RENEWAL_GRACE)?;
        let cause = match &self.renewal_failed {
            Some((_, error)) => format!("the next one failed: {error}"),
            None if self.resumed.elapsed() > CATCH_UP => "the next one does not finish".into(),
            None => return None,
        };
        Some(format!("it is {} days old, and {cause}", age.as_secs() / 86_400))
    }

    /// Fails if another writer has added to the stream. Call it after a successful `ship`.
    pub(crate) fn check_sole_writer(&self) -> Result<()> {
        let chains = self.writer.catalog.chains(&self.stream)?;
        if let Some(&chain) = chains.last().filter(|last| **last > self.highest) {
            let folder = self.stream.chain_folder(chain);
            return Err(Error::Diverged(format!("another writer has created {folder}")));
        }
        self.chain.check_end()
    }

    /// The current chain, to ask the store about it.
    pub(crate) const fn chain(&mut self) -> &mut Chain {
        &mut self.chain
    }

    /// Numbers later chains above `chain`, which the store has lost.
    pub(crate) fn skip_to(&mut self, chain: u64) {
        self.highest = self.highest.max(chain);
    }

    /// Starts a new chain, and returns the newest restore point that the store has until then.
    pub(crate) fn replace_chain(&mut self) -> Result<Option<Place>> {
        self.chain.cursor().map(|cursor| self.source.check_history(cursor)).transpose()?;
        let stored = Chain::resume(&self.writer, &self.stream)?.0.place();
        self.start_chain();
        Ok(stored)
    }

    /// Records that the source is gone, so that retention can delete the stream's chains.
    pub(crate) fn end(&mut self) -> Result<()> {
        self.chain.confirm()?;
        if !self.chain.has_ended() {
            self.start_chain();
            self.chain.upload().finish_stream()?;
        }
        Ok(())
    }
}
