//! Visits an account's most recent events other than changes, so that a caller can count them
//! without holding them in memory.

use casemate_aws_wire::{AccountId, Error, Result, UnixSeconds};
use casemate_database::{HistoryBatch, HistoryFilter};

use super::{EventHistory, batches};
use crate::gzip;

const BATCHES_PER_QUERY: usize = 100;
/// A pass that has decompressed this many bytes finishes the second that it is reading, and stops.
const BYTES_PER_PASS: usize = 8 << 20;
/// A pass also stops after this many batches, which bounds it if the batches are small.
const BATCHES_PER_PASS: usize = 2000;

/// The progress of one call of `visit_recent`.
struct Pass<S> {
    state: S,
    visit: fn(&mut S, UnixSeconds, &str),
    bytes: usize,
    batches: usize,
    /// The second and the id of the last batch that was read.
    before: (UnixSeconds, i64),
    is_cut_short: bool,
}

impl<S> Pass<S> {
    fn read(mut self, page: &[HistoryBatch]) -> std::io::Result<Self> {
        for batch in page {
            let is_spent = self.bytes >= BYTES_PER_PASS || self.batches >= BATCHES_PER_PASS;
            if is_spent && batch.second != self.before.0 {
                return Ok(Self { is_cut_short: true, ..self });
            }

            let text = gzip::decompress(&batch.bytes)?;
            for (_, event) in batches::events(str::from_utf8(&text).map_err(std::io::Error::other)?)
            {
                (self.visit)(&mut self.state, batch.second, event);
            }

            (self.bytes, self.batches) = (self.bytes + text.len(), self.batches + 1);
            self.before = (batch.second, batch.id);
        }
        Ok(self)
    }
}

impl EventHistory {
    /// Calls `visit` for the account's events other than changes, from the newest batch back to the
    /// second `first`. `visit` gets the second of the event's batch, which can be a few seconds
    /// after the event.
    ///
    /// Returns `state` and the earliest second that was covered. That second is later than `first`
    /// if the account has too many events.
    pub async fn visit_recent<S: Send + 'static>(
        &self,
        account: &AccountId,
        first: UnixSeconds,
        state: S,
        visit: fn(&mut S, UnixSeconds, &str),
    ) -> Result<(S, UnixSeconds)> {
        self.publish_account(account).await?;

        let (all, before) = (HistoryFilter::default(), (UnixSeconds::MAX, i64::MIN));
        let mut pass = Pass { state, visit, bytes: 0, batches: 0, before, is_cut_short: false };
        loop {
            let page =
                self.database.history(account, &all, first, pass.before, BATCHES_PER_QUERY).await?;
            let is_last = page.len() < BATCHES_PER_QUERY;

            let read = tokio::task::spawn_blocking(move || pass.read(&page));
            pass = read.await.map_err(Error::internal)?.map_err(Error::internal)?;
            if pass.is_cut_short || is_last {
                return Ok((pass.state, if pass.is_cut_short { pass.before.0 } else { first }));
            }
        }
    }
}
