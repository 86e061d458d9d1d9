//! Writes the `contents` stream, in which the database's full backups share their blobs. See
//! `crate::contents` for the reason.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;

use super::chain::{Chain, Writer};
use super::follower::RETRY_MAX;
use crate::catalog::has_gap;
use crate::contents::Reference;
use crate::layout::{CONTENTS, Stream};
use crate::{Error, Result};

/// If the blobs total less than this, they stay in the database's full backup.
const SHARED_BYTES_MIN: u64 = 512 << 10;
/// Blobs are written in batches, so that a partial restore can use every batch before the first
/// damaged object.
const BLOBS_PER_BATCH: usize = 50;

/// The size of each blob, by name. A name is never used again for other bytes.
pub(crate) type Blobs = BTreeMap<String, u64>;

/// A chain that this term has written, and the blobs in it. A later term cannot extend the chain,
/// because it cannot decrypt the chain to learn which blobs are there.
struct Written {
    chain: Chain,
    number: u64,
    began: UnixMillis,
    blobs: Blobs,
}

#[derive(Default)]
struct State {
    /// The chain to extend. A full backup takes it out while it writes, so that a concurrent full
    /// backup starts another chain.
    written: Option<Written>,
    /// The highest chain number in use. Only the chain with this number may be extended.
    highest: u64,
    failed: Option<Instant>,
}

pub(crate) struct Contents {
    writer: Arc<Writer>,
    /// A chain is not extended after this long, so that deleted blobs leave the store.
    age_max: Duration,
    state: Mutex<State>,
}

/// The names of the blobs that were deleted or added.
fn differing(before: &Blobs, after: &Blobs) -> Vec<String> {
    let deleted = before.keys().filter(|name| !after.contains_key(*name));
    let added = after.keys().filter(|name| before.get(*name) != after.get(*name));
    deleted.chain(added).cloned().collect()
}

impl Contents {
    pub(crate) fn new(writer: &Arc<Writer>, age_max: Duration) -> Self {
        Self { writer: Arc::clone(writer), age_max, state: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a full backup should put its blobs into this stream. After a failure the answer is
    /// no for a while, because each failed attempt leaves objects behind.
    pub(crate) fn accepts(&self, blobs: &Blobs) -> bool {
        blobs.values().sum::<u64>() >= SHARED_BYTES_MIN
            && self.lock().failed.is_none_or(|failed| failed.elapsed() > RETRY_MAX)
    }

    /// Makes the next full backup copy every blob again.
    pub(crate) fn abandon_chain(&self) {
        self.lock().highest += 1;
    }

    /// Updates the stream so that it holds exactly `blobs`, and returns a reference to that state.
    /// `export` must write the named blobs, or a deletion for each one that no longer exists.
    pub(crate) fn store(
        &self,
        generation: u64,
        blobs: Blobs,
        export: impl FnMut(&[String], &mut dyn Write) -> Result<()>,
    ) -> Result<Reference> {
        let stored = self.extend(self.open(generation)?, blobs, export);
        stored.inspect_err(|_| self.lock().failed = Some(Instant::now()))
    }

    /// Returns this term's chain if it is recent and complete in the store, and otherwise a new
    /// one.
    fn open(&self, generation: u64) -> Result<Written> {
        let catalog = &self.writer.catalog;
        let stream = Stream::new(generation, CONTENTS);
        let now = (self.writer.clock)()?;
        let stored = catalog.chains(&stream)?.pop_last();

        let written = self.lock().written.take();
        if let Some(written) =
            written.filter(|it| (it.began..it.began + self.age_max).contains(&now))
        {
            let listing = catalog.listing(&stream, written.number)?;
            let is_whole = !has_gap(&listing) && listing.len() as u64 == written.chain.length();
            if is_whole && written.number == self.lock().highest {
                return Ok(written);
            }
        }

        let mut state = self.lock();
        state.highest = state.highest.max(stored.unwrap_or(0)) + 1;
        let chain = Chain::new(&self.writer, &stream, state.highest);
        Ok(Written { chain, number: state.highest, began: now, blobs: Blobs::new() })
    }

    fn extend(
        &self,
        mut written: Written,
        blobs: Blobs,
        mut export: impl FnMut(&[String], &mut dyn Write) -> Result<()>,
    ) -> Result<Reference> {
        let names = differing(&written.blobs, &blobs);
        if names.is_empty() {
            // An empty object makes the chain recent, so that retention does not delete it before
            // the full backup refers to it.
            written.chain.upload().finish_behind()?;
        }
        for batch in names.chunks(BLOBS_PER_BATCH) {
            let mut upload = written.chain.upload();
            export(batch, &mut upload)?;
            upload.finish_behind()?;
        }

        let last = written.chain.last_object().ok_or_else(|| Error::other("the chain is empty"))?;
        let mut state = self.lock();
        if written.number == state.highest {
            state.written = Some(Written { blobs, ..written });
        }
        Ok(last)
    }
}
