//! Shows a procedure's facts as they arrive, and adds them up.

use std::cell::Cell;
use std::time::{Duration, Instant};

use casemate_control_plane::copies::{CopySource, Recovered, format_time};
use casemate_recovery::{Fact, Operation, Outcome};

pub(crate) const SUSPENDED: &str =
    "Scheduled deletions are suspended until `casemate-cloud deletions resume`.";

pub(crate) struct Report {
    outcome: Cell<Outcome>,
    show: fn(Fact<'_>),
}

impl Report {
    pub(crate) const fn new(operation: Operation, show: fn(Fact<'_>)) -> Self {
        Self { outcome: Cell::new(Outcome::new(operation)), show }
    }

    pub(crate) const fn outcome(&self) -> Outcome {
        self.outcome.get()
    }

    pub(crate) fn add(&self, fact: Fact<'_>) {
        self.outcome.set(self.outcome().with(fact));
        (self.show)(fact);
    }

    pub(crate) fn note(&self, text: impl AsRef<str>) {
        self.add(Fact::Note(text.as_ref()));
    }

    pub(crate) fn copy(&self, stream: &str, time: i64, source: CopySource, losses: &[String]) {
        self.add(Fact::Copy { stream, time: &format_time(time), source: source.name() });
        losses.iter().for_each(|what| self.add(Fact::Loss { stream, what }));
    }

    pub(crate) fn recovered(&self, Recovered { cluster, time, source, losses, .. }: &Recovered) {
        self.copy(cluster, *time, *source, losses);
    }

    /// Notes a percentage every two seconds.
    pub(super) fn progress(&self, step: &str) -> impl Fn(u64, u64) {
        let last = Cell::new(Instant::now());
        move |done, total| {
            if last.get().elapsed() > Duration::from_secs(2) {
                last.set(Instant::now());
                self.note(format!(
                    "{step}: {}% of {} MB",
                    done * 100 / total.max(1),
                    total / 1_000_000
                ));
            }
        }
    }
}
