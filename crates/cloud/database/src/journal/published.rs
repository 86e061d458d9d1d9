//! Lets the feed publish each write once.
//!
//! A front end learns of a write up to three times: from its own commit, from the unnumbered row,
//! and from the revision. Each time would evict and reload the same cached values. Forgetting a
//! write is always safe, because it is then only published again.

use std::collections::HashSet;

use casemate_crypto::random;
use serde::{Deserialize, Serialize};

use super::Change;

/// Bounds the memory of a process that writes while it does not poll.
const WRITES_MAX: usize = 65_536;

/// The random id of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct WriteId(u64);

impl WriteId {
    pub(crate) fn random() -> Self {
        let mut bytes = [0; 8];
        random::fill(&mut bytes);
        Self(u64::from_be_bytes(bytes))
    }
}

/// The writes that were published since the last poll began, each after its commit was visible.
#[derive(Default)]
pub(super) struct Published(HashSet<WriteId>);

impl Published {
    pub(super) fn insert(&mut self, write: WriteId) {
        if self.0.len() < WRITES_MAX {
            self.0.insert(write);
        }
    }

    /// Removes those of a poll's `changes` that were published, during the poll or `earlier`. The
    /// caller must publish the rest.
    pub(super) fn keep_new(&mut self, earlier: &Self, changes: &mut Vec<Change>) {
        let writes = Vec::from_iter(changes.iter().filter_map(|change| change.write));
        let is_known = |write| self.0.contains(&write) || earlier.0.contains(&write);
        changes.retain(|change| !change.write.is_some_and(is_known));

        for write in writes {
            self.insert(write);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::without_repetitions;

    fn change(id: &str, write: Option<u64>) -> Change {
        Change { write: write.map(WriteId), ..Change::new("table", id.into(), String::new()) }
    }

    fn poll(published: &mut Published, mut changes: Vec<Change>) -> Vec<String> {
        let earlier = std::mem::take(published);
        published.keep_new(&earlier, &mut changes);
        changes.into_iter().map(|change| change.id).collect()
    }

    #[test]
    fn a_write_is_published_once_however_long_it_stays_unnumbered() {
        let mut published = Published::default();
        published.insert(WriteId(1));
        let rows = || vec![change("own", Some(1)), change("a", Some(2)), change("b", Some(2))];

        assert_eq!(poll(&mut published, rows()), ["a", "b"]);
        for _ in 0..3 {
            assert_eq!(poll(&mut published, rows()), [""; 0]);
        }
        poll(&mut published, Vec::new());
        assert!(published.0.is_empty());
    }

    #[test]
    fn numbering_hides_no_new_write_behind_a_published_one() {
        for writes in [[Some(1), Some(2)], [Some(2), Some(1)], [Some(1), None], [None, Some(1)]] {
            let mut published = Published::default();
            published.insert(WriteId(1));

            let mut rows = Vec::from(writes.map(|write| change("shared", write)));
            rows.extend([change("shared", Some(1)), change("own", Some(1))]);
            assert_eq!(poll(&mut published, without_repetitions(rows)), ["shared"]);
        }
    }
}
