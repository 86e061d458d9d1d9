//! Visits a resource's most recent events other than changes, so that a caller can count them
//! without holding them in memory.

use std::time::Instant;

use casemate_aws_wire::{AccountId, Error, Result, UnixSeconds};
use casemate_database::HistoryBatch;

use super::cursor::{Cursor, Reached};
use super::search::TIME_PER_SOURCE;
use super::{EventHistory, Resource, batches, index};
use crate::gzip;

/// A pass that has visited this many bytes finishes the second that it is reading, and stops. Only
/// the resource's own events count, so that other traffic does not shorten the period covered.
pub(super) const BYTES_PER_PASS: usize = 16 << 20;

/// The progress of one call of `visit_recent`.
struct Pass<S> {
    resource: Resource,
    state: S,
    visit: fn(&mut S, UnixSeconds, &str),
    started: Instant,
    bytes: usize,
    /// The oldest second that the pass has reached.
    second: Option<UnixSeconds>,
    is_cut_short: bool,
}

impl<S> Pass<S> {
    fn is_spent(&self) -> bool {
        self.bytes >= BYTES_PER_PASS || self.started.elapsed() >= TIME_PER_SOURCE
    }

    fn read(mut self, page: &[HistoryBatch]) -> std::io::Result<Self> {
        let mut decompressor = gzip::Decompressor::default();
        for batch in page {
            if self.second.is_some_and(|it| it != batch.second) && self.is_spent() {
                return Ok(Self { is_cut_short: true, ..self });
            }

            let lines = self.resource.lines(decompressor.decompress(&batch.bytes)?);
            for (_, event) in lines.filter_map(batches::event) {
                (self.visit)(&mut self.state, batch.second, event);
                self.bytes += event.len();
            }

            self.second = Some(batch.second);
        }
        Ok(self)
    }
}

impl EventHistory {
    /// Calls `visit` for the resource's events other than changes, from the account's newest batch
    /// back to the second `first`. `visit` gets the second of the event's batch, which can be a few
    /// seconds after the event.
    ///
    /// Returns `state` and the earliest second that was covered. That second is later than `first`
    /// if the resource has too many events, or if finding them took too long.
    pub async fn visit_recent<S: Send + 'static>(
        &self,
        account: &AccountId,
        resource: Resource,
        first: UnixSeconds,
        state: S,
        visit: fn(&mut S, UnixSeconds, &str),
    ) -> Result<(S, UnixSeconds)> {
        self.publish_account(account).await?;

        let filter = index::filter(&[resource.term()]);
        let mut cursor = Cursor::new(&self.database, account, filter, first, UnixSeconds::MAX);
        let started = Instant::now();
        let mut pass =
            Pass { resource, state, visit, started, bytes: 0, second: None, is_cut_short: false };

        loop {
            let _turn = self.turn(pass.second.is_some()).await;
            let (page, reached) = cursor.next().await?;
            let read = tokio::task::spawn_blocking(move || pass.read(&page));
            pass = read.await.map_err(Error::internal)?.map_err(Error::internal)?;

            match reached {
                _ if pass.is_cut_short => return Ok((pass.state, pass.second.unwrap_or(first))),
                Reached::End => return Ok((pass.state, first)),
                Reached::Second(second) if pass.is_spent() => return Ok((pass.state, second)),
                Reached::Second(second) => pass.second = Some(second),
                Reached::Batch => {}
            }
        }
    }
}
