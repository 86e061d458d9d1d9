//! Reads a chain back from the store, and verifies its signatures, links and digests.
//!
//! This needs no recovery key, so it cannot show that the operator has the right key. Only a drill
//! shows that.
//!
//! Each pass lists the whole chain, and reads the objects that are new or that the listing shows to
//! have changed. The others are read again in turn, because a failing disk changes no listing.

use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use casemate_crypto::digest::sha256;
use futures_util::{StreamExt as _, stream};

use crate::Result;
use crate::catalog::Catalog;
use crate::contents::Reference;
use crate::layout::{Place, Stream};
use crate::object::{self, Fault, OBJECT_BYTES_MAX, Verified};
use crate::store::Listed;

const BYTES_PER_SECOND: f64 = 16e6;
/// For pacing, a smaller object counts as this many bytes, which limits the rate of requests.
const REQUEST_BYTES: u64 = 32_000;
const PARALLEL_READS: usize = 4;
/// An unchanged object is read once in this many passes. Together they take a day.
pub(crate) const PASSES_PER_ROUND: usize = 32;

/// An object as it was when it was last verified.
struct Seen {
    size: u64,
    modified: UnixMillis,
    digest: String,
}

/// Verifies the newest chain of one stream, pass after pass.
#[derive(Default)]
pub(crate) struct Reader {
    chain: u64,
    passes: usize,
    /// The objects that have been verified, by sequence number.
    seen: Vec<Seen>,
    /// The object of the `contents` stream that the chain refers to, if any.
    pub(crate) contents: Option<Reference>,
    /// How many bytes the last pass has read.
    pub(crate) bytes: u64,
}

impl Reader {
    /// Runs one pass over the chain up to `last`, and describes the first unusable object. The pass
    /// ends early once `is_wanted` returns `false`.
    pub(crate) fn first_damage(
        &mut self,
        catalog: &Catalog,
        stream: &Stream,
        last: Place,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Option<String>> {
        if self.chain != last.chain {
            // Each stream starts at another pass. Otherwise all short chains would be read again in
            // the same few passes.
            let passes = sha256(&[stream.name.as_bytes()])[0].into();
            *self = Self { chain: last.chain, passes, ..Self::default() };
        }
        self.bytes = 0;

        let listing = catalog.listing(stream, last.chain)?;
        if let Some(sequence) = (0..=last.sequence).find(|it| !listing.contains_key(it)) {
            let name = stream.object(Place { sequence, ..last });
            return Ok(Some(format!("{name} {}", Fault::Missing)));
        }

        let objects = listing.range(..=last.sequence).map(|(_, listed)| listed).enumerate();
        let due = Vec::from_iter(objects.filter(|(index, listed)| self.is_due(*index, listed)));
        let reads = stream::iter(&due).map(|(_, it)| catalog.store.fetch(it, OBJECT_BYTES_MAX));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_READS));

        let began = Instant::now();
        let mut cost = 0;
        for &(index, listed) in due.iter().take_while(|_| is_wanted()) {
            let bytes =
                catalog.runtime.block_on(reads.next()).unwrap_or(Ok(Err(Fault::Missing)))?;
            self.bytes += listed.size;
            let accepted = bytes.and_then(|bytes| {
                let verified = object::verify(&listed.name, &bytes, catalog.signer)?;
                self.accept(index, listed, verified, &bytes)
            });
            if let Err(fault) = accepted {
                return Ok(Some(format!("{} {fault}", listed.name)));
            }

            cost += listed.size.max(REQUEST_BYTES);
            let paced = Duration::from_secs_f64(cost as f64 / BYTES_PER_SECOND);
            std::thread::sleep(paced.saturating_sub(began.elapsed()));
        }
        self.passes += 1;
        Ok(None)
    }

    /// Whether the object at the place that `reference` names has another digest than the
    /// reference.
    pub(crate) fn contradicts(&self, reference: &Reference) -> bool {
        let seen = usize::try_from(reference.place.sequence).ok().and_then(|it| self.seen.get(it));
        seen.is_some_and(|it| it.digest != reference.digest)
    }

    /// Whether this pass reads the object, because it is new, has changed, or has its turn.
    fn is_due(&self, index: usize, listed: &Listed) -> bool {
        let differs = |it: &Seen| (it.size, it.modified) != (listed.size, listed.modified);
        self.seen.get(index).is_none_or(differs)
            || index % PASSES_PER_ROUND == self.passes % PASSES_PER_ROUND
    }

    /// Checks an object's link and body, and remembers the object. All objects before `index` must
    /// have been accepted already.
    fn accept(
        &mut self,
        index: usize,
        listed: &Listed,
        object: Verified,
        bytes: &[u8],
    ) -> std::result::Result<(), Fault> {
        let previous = index.checked_sub(1).and_then(|it| self.seen.get(it));
        if object.header.previous.as_ref() != previous.map(|it| &it.digest) {
            return Err(Fault::Unlinked);
        }
        object.body(bytes).ok_or(Fault::Changed)?;

        let seen = Seen { size: listed.size, modified: listed.modified, digest: object.digest };
        match self.seen.get_mut(index) {
            Some(earlier) if earlier.digest != seen.digest => return Err(Fault::Changed),
            Some(earlier) => *earlier = seen,
            None => self.seen.push(seen),
        }
        self.contents = self.contents.take().or_else(|| Reference::in_header(&object.header));
        Ok(())
    }
}
