//! Bookmarks in the journal. A caller takes a bookmark, runs a long scan without a lock, and then
//! takes the lock and reads only the records that were written since the bookmark.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::feed::{Cursor, read_tail};
use crate::{Database, Record, Result, Transaction};

/// A place in the journal.
pub struct Bookmark(Option<Arc<Cursor>>);

impl Database {
    /// Returns a bookmark that precedes every write that has not been committed yet.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        Bookmark(self.shared.feed.cursor())
    }
}

impl Transaction {
    /// Returns the records that were written after `bookmark` and still exist, and perhaps some
    /// that were written earlier. Returns `None` if the journal cannot tell, as after a failover or
    /// very many writes.
    pub async fn written_since<R: Record>(
        &mut self,
        bookmark: &Bookmark,
    ) -> Result<Option<Vec<R>>> {
        let tail = read_tail(self.connection(), bookmark.0.as_deref(), R::TABLE).await?;
        let Some(changes) = tail.changes else { return Ok(None) };

        let changes = changes.into_iter().filter(|change| change.table == R::TABLE);
        let ids = BTreeSet::from_iter(changes.map(|change| change.id));
        self.get_many(&Vec::from_iter(ids)).await.map(Some)
    }
}
