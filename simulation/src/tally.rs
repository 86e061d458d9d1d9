//! Totals over many seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use casemate_simulation::faults::Injected;
use casemate_simulation::seed::Report;

#[derive(Default)]
pub(crate) struct Tally {
    seeds: u64,
    known: u64,
    unknown: u64,
    restored: u64,
    witnessed: u64,
    faults: Injected,
    failed: BTreeSet<u64>,
    /// Seeds without a fault or an operation, which do not count.
    empty: BTreeSet<u64>,
}

impl Tally {
    /// Adds a seed, and returns whether it counts.
    pub(crate) fn add(&mut self, report: &Report) -> bool {
        self.seeds += 1;
        self.known += report.known;
        self.unknown += report.unknown;
        self.restored += u64::from(report.restored);
        self.witnessed += u64::from(report.witnessed);
        for (fault, times) in &report.faults {
            *self.faults.entry(*fault).or_default() += times;
        }
        if report.violation.is_some() {
            self.failed.insert(report.seed);
        } else if !report.counts() {
            self.empty.insert(report.seed);
            return false;
        }
        true
    }

    /// Returns the number of seeds that count.
    pub(crate) fn counted(&self) -> u64 {
        self.seeds.saturating_sub(u64::try_from(self.empty.len()).unwrap_or(u64::MAX))
    }

    /// Returns the seeds that failed.
    pub(crate) const fn failed(&self) -> &BTreeSet<u64> {
        &self.failed
    }

    /// Formats the totals as Markdown.
    pub(crate) fn describe(&self, first: u64, time: Duration) -> String {
        let Self { seeds, known, unknown, restored, witnessed, faults, failed, empty } = self;
        let passed = seeds - u64::try_from(failed.len() + empty.len()).unwrap_or(0);
        let injected: u64 = faults.values().sum();
        let kinds = faults.iter().map(|(fault, times)| format!("| {fault:?} | {times} |"));
        let kinds: Vec<String> = kinds.collect();
        let last = first + seeds.saturating_sub(1);
        format!(
            "{passed} seeds counted and passed, {} failed, {} more were skipped because they had no fault or no operation: {first} to {last}, in {} s. \
             {known} operations checked, {unknown} more with unknown outcome, {injected} faults; {witnessed} of the seeds had two HSMs and a witness, {restored} continued from a backup.\n\n| fault | times |\n| --- | --- |\n{}",
            failed.len(),
            empty.len(),
            time.as_secs(),
            kinds.join("\n")
        )
    }
}
