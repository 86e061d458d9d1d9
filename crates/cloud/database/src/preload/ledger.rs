//! Tracks what one preloaded cache must load next, and whether it has had to leave records out for
//! lack of room. This module does no I/O.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use casemate_aws_wire::UnixMillis;

use super::CacheState;
use super::memory::Displaced;
use crate::records::BATCH_ROWS;

/// If more changed records than this wait to be reloaded, the whole table is scanned instead.
const CHANGED_MAX: usize = 20_000;
/// A displaced entry that is larger than this is reloaded only by the next scan. Otherwise each
/// change to its records would load it, only for it to be displaced again.
const RELOADED_BYTES_MAX: usize = 256 * 1024;

#[derive(Default)]
pub(super) struct Ledger {
    changed: BTreeSet<String>,
    scan: Option<Scan>,
    /// The number of the current scan. A batch carries it, so that a batch of an abandoned scan
    /// cannot advance a later scan.
    scans: u64,
    /// The ids that were cached until the last gap in the journal. They are cleared when the scan
    /// ends.
    former: HashSet<Arc<str>>,
    /// The ids of the displaced entries that exceed `RELOADED_BYTES_MAX`.
    too_large: HashSet<Arc<str>>,
    overflow: Option<Overflow>,
    is_loading: bool,
}

/// Describes the displaced entry that expires last. The cache counts as overflowing until then.
struct Overflow {
    expires: UnixMillis,
    owner: String,
}

#[derive(Default)]
struct Scan {
    after: String,
    overflow: Option<Overflow>,
}

/// Ids to load.
pub(super) struct Batch {
    pub(super) ids: Vec<String>,
    /// The number of the scan that listed the ids, or `None` if they are of changed records.
    pub(super) scan: Option<u64>,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Self { scan: Some(Scan::default()), ..Self::default() }
    }

    pub(super) fn note_change(&mut self, id: &str) {
        if self.changed.len() >= CHANGED_MAX {
            self.start_scan();
        } else if !self.too_large.contains(id) {
            self.changed.insert(id.into());
        }
    }

    /// Notes that a gap in the journal has emptied the cache, which held `entries`, and restarts
    /// the scan.
    pub(super) fn note_gap(&mut self, entries: HashSet<Arc<str>>) {
        if entries.len() > self.former.len() {
            self.former = entries;
        }
        self.changed.clear();
        self.start_scan();
    }

    pub(super) fn note_displaced(
        &mut self,
        Displaced { id, owner, bytes, expires, .. }: Displaced,
    ) {
        self.too_large.extend((bytes > RELOADED_BYTES_MAX).then_some(id));
        for known in self.scan.iter_mut().map(|it| &mut it.overflow).chain([&mut self.overflow]) {
            if known.as_ref().is_none_or(|it| it.expires <= expires) {
                *known = Some(Overflow { expires, owner: owner.clone() });
            }
        }
    }

    fn start_scan(&mut self) {
        self.too_large.clear();
        (self.scan, self.scans) = (Some(Scan::default()), self.scans + 1);
    }

    /// Starts a scan if records were left out for lack of room and no scan is running.
    pub(super) fn retry(&mut self, now: UnixMillis) {
        if self.state(now).overflows && self.scan.is_none() {
            self.start_scan();
        }
    }

    /// The number of the scan in progress, and the last id that it has loaded.
    pub(super) fn scan(&self) -> Option<(u64, String)> {
        self.scan.as_ref().map(|scan| (self.scans, scan.after.clone()))
    }

    pub(super) fn take_changed(&mut self) -> Option<Batch> {
        let ids = Vec::from_iter(std::iter::from_fn(|| self.changed.pop_first()).take(BATCH_ROWS));
        self.is_loading = !ids.is_empty();
        self.is_loading.then_some(Batch { ids, scan: None })
    }

    /// Queues the changed records of a failed batch again. A scan needs nothing, because it has not
    /// advanced.
    pub(super) fn fail(&mut self, batch: &Batch) {
        if batch.scan.is_none() {
            batch.ids.iter().for_each(|id| self.note_change(id));
        }
    }

    /// Notes that a batch was loaded. A batch of the current scan advances it, or ends it if the
    /// batch was not full.
    pub(super) fn settle(&mut self, batch: &Batch) {
        self.is_loading = false;
        let Some(scan) = self.scan.as_mut().filter(|_| batch.scan == Some(self.scans)) else {
            return;
        };

        if let Some(last) = batch.ids.get(BATCH_ROWS - 1) {
            scan.after.clone_from(last);
        } else {
            self.overflow = scan.overflow.take();
            (self.scan, self.former) = (None, HashSet::new());
        }
    }

    pub(super) fn is_reloading(&self, id: &str) -> bool {
        self.former.contains(id)
    }

    /// The cache's state, except for the counts and sizes, which the caller fills in.
    pub(super) fn state(&self, now: UnixMillis) -> CacheState {
        let overflow = self.overflow.as_ref().filter(|it| it.expires > now);
        CacheState {
            filling: self.scan.is_some(),
            updating: self.is_loading || !self.changed.is_empty(),
            overflows: overflow.is_some(),
            affected_owner: overflow.map(|it| it.owner.clone()),
            ..CacheState::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(ledger: &Ledger, rows: usize) -> Option<Batch> {
        let (scan, after) = ledger.scan()?;
        let ids = (0..rows).map(|it| format!("{it:03}")).filter(|id| *id > after);
        Some(Batch { ids: ids.take(BATCH_ROWS).collect(), scan: Some(scan) })
    }

    /// Finishes the scan, and returns how many ids it has listed.
    fn scan(ledger: &mut Ledger, rows: usize) -> usize {
        let mut listed = 0;
        while let Some(batch) = page(ledger, rows) {
            listed += batch.ids.len();
            ledger.settle(&batch);
        }
        listed
    }

    fn displaced(id: &str, bytes: usize) -> Displaced {
        Displaced { cache: 0, id: id.into(), owner: String::new(), bytes, expires: UnixMillis(9) }
    }

    #[test]
    fn an_overflow_ends_with_its_records_or_with_a_scan_that_displaces_nothing() {
        let mut ledger = Ledger::new();
        ledger.note_displaced(displaced("000", 1));
        assert_eq!(scan(&mut ledger, 401), 401);
        ledger.retry(UnixMillis(9));
        assert!(!ledger.state(UnixMillis(9)).overflows && !ledger.state(UnixMillis(9)).filling);
        ledger.retry(UnixMillis(8));
        assert!(ledger.state(UnixMillis(8)).overflows);
        assert_eq!(scan(&mut ledger, 400), 400);
        assert!(!ledger.state(UnixMillis(8)).overflows);
    }

    #[test]
    fn a_change_does_not_reload_a_large_displaced_entry() {
        let mut ledger = Ledger::new();
        for (id, bytes) in [("small", RELOADED_BYTES_MAX), ("large", RELOADED_BYTES_MAX + 1)] {
            ledger.note_displaced(displaced(id, bytes));
            ledger.note_change(id);
        }
        assert_eq!(ledger.take_changed().unwrap().ids, ["small"]);
    }

    #[test]
    fn a_gap_restarts_the_scan_and_its_ids_stay_known_until_that_ends() {
        let mut ledger = Ledger::new();
        scan(&mut ledger, 300);
        ledger.note_gap(["299".into()].into());
        let overtaken = page(&ledger, 300).unwrap();
        ledger.note_gap(HashSet::new());
        ledger.settle(&overtaken);
        assert!(ledger.is_reloading("299") && !ledger.is_reloading("300"));
        assert_eq!(scan(&mut ledger, 300), 300);
        assert!(!ledger.is_reloading("299"));
    }

    #[test]
    fn no_change_is_forgotten() {
        let mut ledger = Ledger::new();
        scan(&mut ledger, 0);
        ledger.note_change("a");
        let failed = ledger.take_changed().unwrap();
        assert!(ledger.state(UnixMillis(0)).updating);
        ledger.fail(&failed);
        assert_eq!(ledger.take_changed().unwrap().ids, ["a"]);
        (0..CHANGED_MAX).for_each(|id| ledger.note_change(&id.to_string()));
        assert!(!ledger.state(UnixMillis(0)).filling);
        ledger.note_change("one more");
        assert!(ledger.state(UnixMillis(0)).filling);
    }
}
