//! Lets a long scan run without a lock, and then catch up under one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::feed::{Cursor, read_tail};
use crate::{Database, Record, Result, Transaction};

/// A place in the journal.
pub struct Bookmark(Option<Arc<Cursor>>);

impl Database {
    /// A place before every write that has not been committed yet.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        Bookmark(self.shared.feed.cursor())
    }
}

impl Transaction {
    /// The existing records that were written after `bookmark`, and perhaps some earlier ones.
    /// `None` if the journal cannot tell, as after a failover or very many writes.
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
