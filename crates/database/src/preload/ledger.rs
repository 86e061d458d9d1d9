//! What one cache has loaded ahead of use, and what it must load next. It does no I/O.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use super::{CacheState, Loaded};
use crate::records::BATCH_ROWS;

/// With more outstanding changes, the table is scanned instead.
const CHANGED_MAX: usize = 20_000;

#[derive(Default)]
pub(super) struct Ledger {
    capacity: usize,
    changed: BTreeSet<String>,
    scan: Option<Scan>,
    /// Counts the scans, so that a batch cannot advance a later one.
    scans: u64,
    /// The bytes of each entry, by the hash of its id.
    entries: HashMap<u64, usize>,
    bytes: usize,
    /// The entries that a gap in the journal has evicted, until the scan ends.
    former: HashMap<u64, usize>,
    hasher: RandomState,
    overflows: bool,
    is_loading: bool,
}

#[derive(Default)]
struct Scan {
    after: String,
    overflows: bool,
}

/// Ids to load.
pub(super) struct Batch {
    pub(super) ids: Vec<String>,
    /// The scan that listed them. Unset for changed records.
    pub(super) scan: Option<u64>,
}

impl Ledger {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, scan: Some(Scan::default()), ..Self::default() }
    }

    pub(super) fn note_change(&mut self, id: &str) {
        if self.changed.len() < CHANGED_MAX {
            self.changed.insert(id.into());
        } else {
            self.set(id, None);
            self.start_scan();
        }
    }

    /// The cache was emptied.
    pub(super) fn note_gap(&mut self) {
        let entries = std::mem::take(&mut self.entries);
        if entries.len() > self.former.len() {
            self.former = entries;
        }
        self.bytes = 0;
        self.changed.clear();
        self.start_scan();
    }

    fn start_scan(&mut self) {
        (self.scan, self.scans) = (Some(Scan::default()), self.scans + 1);
    }

    /// Looks for the records that were left out, if deletions have made room.
    pub(super) fn retry(&mut self, free_bytes: usize) {
        let has_room = free_bytes > 0 && self.entries.len() < self.capacity;
        if self.overflows && has_room && self.scan.is_none() {
            self.start_scan();
        }
    }

    /// The scan in progress, and the last id that it has passed.
    pub(super) fn scan(&self) -> Option<(u64, String)> {
        self.scan.as_ref().map(|scan| (self.scans, scan.after.clone()))
    }

    pub(super) fn take_changed(&mut self) -> Option<Batch> {
        let ids = Vec::from_iter(std::iter::from_fn(|| self.changed.pop_first()).take(BATCH_ROWS));
        ids.iter().for_each(|id| self.set(id, None));
        self.is_loading = !ids.is_empty();
        self.is_loading.then_some(Batch { ids, scan: None })
    }

    /// The first of `ids` that the capacity admits, and the bytes that those are charged already.
    pub(super) fn admit<'a>(&self, ids: &'a [String]) -> (&'a [String], usize) {
        let (mut free, mut charged) = (self.capacity.saturating_sub(self.entries.len()), 0);
        for (index, id) in ids.iter().enumerate() {
            match self.entries.get(&self.hasher.hash_one(id)) {
                Some(bytes) => charged += bytes,
                None if free == 0 => return (&ids[..index], charged),
                None => free -= 1,
            }
        }
        (ids, charged)
    }

    /// Takes back a batch that could not be read.
    pub(super) fn fail(&mut self, batch: &Batch) {
        if batch.scan.is_none() {
            batch.ids.iter().for_each(|id| self.note_change(id));
        }
    }

    pub(super) fn settle(&mut self, batch: &Batch, loaded: &Loaded) {
        self.is_loading = false;
        batch.ids.iter().zip(loaded).for_each(|(id, bytes)| self.set(id, *bytes));
        let overflows = loaded.len() < batch.ids.len();
        self.overflows |= overflows;
        let Some(scan) = &mut self.scan else { return };
        scan.overflows |= overflows;
        if batch.scan != Some(self.scans) {
            return;
        }
        if let Some(last) = batch.ids.get(BATCH_ROWS - 1).filter(|_| !overflows) {
            scan.after.clone_from(last);
        } else {
            self.overflows = scan.overflows;
            (self.scan, self.former) = (None, HashMap::new());
        }
    }

    fn set(&mut self, id: &str, bytes: Option<usize>) {
        let hash = self.hasher.hash_one(id);
        self.bytes -= self.entries.remove(&hash).unwrap_or(0);
        self.bytes += bytes.unwrap_or(0);
        self.entries.extend(bytes.map(|bytes| (hash, bytes)));
    }

    pub(super) fn is_reloading(&self, id: &str) -> bool {
        self.former.contains_key(&self.hasher.hash_one(id))
    }

    pub(super) fn state(&self) -> CacheState {
        CacheState {
            entries: self.entries.len(),
            capacity: self.capacity,
            bytes: self.bytes,
            filling: self.scan.is_some(),
            updating: self.is_loading || !self.changed.is_empty(),
            overflows: self.overflows,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH_ROWS, Batch, CHANGED_MAX, Ledger};

    fn page(ledger: &Ledger, rows: usize) -> Option<Batch> {
        let (scan, after) = ledger.scan()?;
        let ids = (0..rows).map(|it| format!("{it:03}")).filter(|id| *id > after);
        Some(Batch { ids: ids.take(BATCH_ROWS).collect(), scan: Some(scan) })
    }

    /// Scans a table whose entries take ten bytes. Returns the bytes, and whether any are left out.
    fn scan(ledger: &mut Ledger, rows: usize) -> (usize, bool) {
        while let Some(batch) = page(ledger, rows) {
            let loaded = vec![Some(10); ledger.admit(&batch.ids).0.len()];
            ledger.settle(&batch, &loaded);
        }
        (ledger.state().bytes, ledger.state().overflows)
    }

    #[test]
    fn a_table_fits_up_to_the_capacity() {
        assert_eq!(scan(&mut Ledger::new(400), 0), (0, false));
        assert_eq!(scan(&mut Ledger::new(400), 400), (4_000, false));
        assert_eq!(scan(&mut Ledger::new(400), 401), (4_000, true));
    }

    #[test]
    fn an_overflow_ends_when_deletions_have_made_room() {
        let mut ledger = Ledger::new(3);
        scan(&mut ledger, 4);
        ledger.retry(1);
        assert!(!ledger.state().filling);
        ledger.note_change("002");
        let deleted = ledger.take_changed().unwrap();
        ledger.settle(&deleted, &vec![None]);
        ledger.retry(0);
        assert_eq!(scan(&mut ledger, 2), (20, true));
        ledger.retry(1);
        assert_eq!(scan(&mut ledger, 2), (20, false));
    }

    #[test]
    fn a_gap_restarts_the_scan_and_its_ids_stay_known_until_that_ends() {
        let mut ledger = Ledger::new(400);
        scan(&mut ledger, 300);
        ledger.note_gap();
        let overtaken = page(&ledger, 300).unwrap();
        ledger.note_gap();
        ledger.settle(&overtaken, &vec![Some(10); BATCH_ROWS]);
        assert_eq!(ledger.scan().unwrap().1, "");
        assert!(ledger.is_reloading("299") && !ledger.is_reloading("300"));
        assert_eq!(scan(&mut ledger, 300), (3_000, false));
        assert!(!ledger.is_reloading("299"));
    }

    #[test]
    fn no_change_is_forgotten() {
        let mut ledger = Ledger::new(1);
        scan(&mut ledger, 0);
        ledger.note_change("a");
        let failed = ledger.take_changed().unwrap();
        assert!(ledger.state().updating);
        ledger.fail(&failed);
        assert_eq!(ledger.take_changed().unwrap().ids, ["a"]);
        (0..CHANGED_MAX).for_each(|id| ledger.note_change(&id.to_string()));
        assert!(!ledger.state().filling);
        ledger.note_change("one more");
        assert!(ledger.state().filling);
    }
}
