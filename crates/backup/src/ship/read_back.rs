//! Reads a chain back from the store, and verifies its signatures, links and digests. That needs no
//! recovery key, so only a drill shows that the operator has the right one.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};

use crate::Result;
use crate::catalog::Catalog;
use crate::layout::{Place, Stream};
use crate::object::{self, Fault, OBJECT_BYTES_MAX};

const BYTES_PER_SECOND: f64 = 16e6;
/// A smaller object counts as this much, which bounds the rate of requests.
const REQUEST_BYTES: u64 = 32_000;
const PARALLEL_READS: usize = 4;

/// Describes the first unusable object up to `last`. It gives up early unless `is_wanted`.
pub(crate) fn first_damage(
    catalog: &Catalog,
    stream: &Stream,
    last: Place,
    is_wanted: impl Fn() -> bool,
) -> Result<Option<String>> {
    let listing = catalog.listing(stream, last.chain)?;
    if let Some(sequence) = (0..=last.sequence).find(|it| !listing.contains_key(it)) {
        return Ok(Some(format!(
            "{} {}",
            stream.object(Place { sequence, ..last }),
            Fault::Missing
        )));
    }
    let objects = listing.range(..=last.sequence).map(|(_, listed)| listed);
    let reads = stream::iter(objects.clone()).map(|it| catalog.store.read(it, OBJECT_BYTES_MAX));
    let mut reads = std::pin::pin!(reads.buffered(PARALLEL_READS));
    let (began, mut cost, mut previous) = (Instant::now(), 0, None);
    for listed in objects.take_while(|_| is_wanted()) {
        let bytes = catalog.runtime.block_on(reads.next()).transpose()?.unwrap_or_default();
        let checked = match object::verify(&listed.name, &bytes, catalog.signer) {
            Ok(it) if it.header.previous != previous => Err(Fault::Unlinked),
            Ok(it) if it.body(&bytes).is_none() => Err(Fault::Changed),
            checked => checked,
        };
        match checked {
            Ok(verified) => previous = Some(verified.digest),
            Err(fault) => return Ok(Some(format!("{} {fault}", listed.name))),
        }
        cost += listed.size.max(REQUEST_BYTES);
        let due = Duration::from_secs_f64(cost as f64 / BYTES_PER_SECOND);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
    }
    Ok(None)
}
