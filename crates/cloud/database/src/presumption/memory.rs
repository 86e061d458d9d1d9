//! The rows that this process has last read or written for tenants' calls. They may be outdated,
//! and their MACs are not verified.

use std::collections::HashMap;

use crate::records::Stored;

/// The size of each of the two generations.
const GENERATION_BYTES: usize = 2 << 20;
/// A larger row is not remembered, because a guard would send all of it back to the database.
const ROW_BYTES_MAX: usize = 64 << 10;
/// The memory of a map's entry, apart from its texts.
const ENTRY_BYTES: usize = 256;

/// Rows by [`key`]. `None` stands for a row that did not exist.
type Generation = HashMap<String, Option<Stored>>;

/// When the recent generation is full, it replaces the earlier one. Each write notes its rows
/// again, so the rows in use stay.
#[derive(Default)]
pub(crate) struct Memory {
    recent: Generation,
    recent_bytes: usize,
    earlier: Generation,
}

fn key(table: &str, id: &str) -> String {
    [table, "/", id].concat()
}

fn entry_bytes(key: &str, row: Option<&Stored>) -> usize {
    ENTRY_BYTES + key.len() + row.map_or(0, |it| it.id.len() + it.scope.len() + it.body.len())
}

impl Memory {
    /// Returns `None` if the row is not remembered, and `Some(None)` if it did not exist.
    pub(crate) fn recall(&self, table: &str, id: &str) -> Option<Option<Stored>> {
        let key = key(table, id);
        self.recent.get(&key).or_else(|| self.earlier.get(&key)).cloned()
    }

    pub(crate) fn forget(&mut self, table: &str, id: &str) {
        let key = key(table, id);
        self.earlier.remove(&key);
        if let Some(row) = self.recent.remove(&key) {
            self.recent_bytes -= entry_bytes(&key, row.as_ref());
        }
    }

    /// Remembers rows, each given with its table and id.
    pub(crate) fn note_all<'a>(
        &mut self,
        rows: impl IntoIterator<Item = (&'a str, &'a str, Option<&'a Stored>)>,
    ) {
        for (table, id, row) in rows {
            self.forget(table, id);
            let key = key(table, id);
            let bytes = entry_bytes(&key, row);
            if bytes > ROW_BYTES_MAX {
                continue;
            }

            if self.recent_bytes + bytes > GENERATION_BYTES {
                self.earlier = std::mem::take(&mut self.recent);
                self.recent_bytes = 0;
            }
            self.recent_bytes += bytes;
            self.recent.insert(key, row.cloned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(id: &str, bytes: usize) -> Stored {
        Stored { id: id.into(), scope: String::new(), body: "x".repeat(bytes) }
    }

    #[test]
    fn the_rows_in_use_stay_while_the_memory_is_bounded() {
        let mut memory = Memory::default();
        let used = row("used", 100);
        for id in (0..2_000).map(|it| it.to_string()) {
            memory.note_all([("t", &*id, Some(&row(&id, 10_000)))]);
            if id.ends_with("00") {
                memory.note_all([("t", "used", Some(&used)), ("t", "absent", None)]);
            }
        }

        assert!(memory.recall("t", "used") == Some(Some(used)));
        assert!(memory.recall("t", "absent") == Some(None) && memory.recall("t", "0").is_none());
        assert!((memory.recent.len() + memory.earlier.len()) * 10_000 <= 2 * GENERATION_BYTES);
    }

    #[test]
    fn a_row_that_has_grown_too_large_is_forgotten() {
        let mut memory = Memory::default();
        for bytes in [1, ROW_BYTES_MAX] {
            memory.note_all([("t", "a", Some(&row("a", bytes)))]);
        }
        assert!(memory.recall("t", "a").is_none() && memory.recent_bytes == 0);
    }
}
