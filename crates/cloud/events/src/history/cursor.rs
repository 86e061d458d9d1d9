//! Reads an account's batches of reads and notable events from the database, newest first.

use casemate_aws_wire::{AccountId, UnixSeconds};
use casemate_database::{Database, HistoryBatch, HistoryFilter, Result};

pub(super) const BATCHES_PER_QUERY: usize = 100;
/// How many batches one database query may examine while it filters them by their index.
const BATCHES_PER_WINDOW: usize = 5000;

/// A position among the batches that pass a filter. If the filter has index terms, the cursor
/// advances in windows of [`BATCHES_PER_WINDOW`] batches, so that no single query examines the
/// whole history.
pub(super) struct Cursor<'a> {
    database: &'a Database,
    account: &'a AccountId,
    filter: HistoryFilter,
    first: UnixSeconds,
    /// The next batches sort before this second and id.
    before: (UnixSeconds, i64),
    /// The oldest second of the current window.
    window: Option<UnixSeconds>,
}

/// How far a cursor has come.
#[derive(Clone, Copy)]
pub(super) enum Reached {
    /// Further batches may follow, even of the last batch's second.
    Batch,
    /// All batches of this second and of later ones have been returned or skipped.
    Second(UnixSeconds),
    /// No batch remains.
    End,
}

impl<'a> Cursor<'a> {
    /// Starts a cursor over the batches that are filed from `first` until before `end`.
    pub(super) const fn new(
        database: &'a Database,
        account: &'a AccountId,
        filter: HistoryFilter,
        first: UnixSeconds,
        end: UnixSeconds,
    ) -> Self {
        Self { database, account, filter, first, before: (end, i64::MIN), window: None }
    }

    /// Returns the next batches, which may be none although more follow.
    pub(super) async fn next(&mut self) -> Result<(Vec<HistoryBatch>, Reached)> {
        let Self { database, account, ref filter, first, before, .. } = *self;
        if self.window.is_none() && !filter.parts.is_empty() {
            let count = BATCHES_PER_WINDOW;
            self.window =
                database.history_second_after(account, filter, first, before, count).await?;
        }

        let since = self.window.unwrap_or(first);
        let batches = database.history(account, filter, since, before, BATCHES_PER_QUERY).await?;
        if let Some(last) = batches.get(BATCHES_PER_QUERY - 1) {
            self.before = (last.second, last.id);
            return Ok((batches, Reached::Batch));
        }

        self.before = (since, i64::MIN);
        Ok((batches, self.window.take().map_or(Reached::End, Reached::Second)))
    }
}
