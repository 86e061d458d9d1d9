//! The table of findings.
//!
//! Each module is one section of the table. It declares its rows with the `section!` macro, and has
//! a `judge` function that examines an observation and raises the findings of those rows.

mod backup;
mod capacity;
mod certificates;
mod clusters;
mod contention;
mod continuity;
mod database;
mod events;
mod front_ends;
mod keys;
mod machines;
mod maintenance;
mod opening;
mod policies;
mod pool;
mod probes;
mod risks;
mod sealing;
pub(crate) mod shortages;
mod watch;

use crate::finding::{Finding, Findings};
use crate::observation::Observation;
use crate::row::Row;

pub(crate) struct Section {
    pub(crate) rows: &'static [&'static Row],
    judge: fn(&Observation, &mut Findings),
    #[cfg(test)]
    pub(crate) title: &'static str,
    #[cfg(test)]
    pub(crate) examples: &'static [fn() -> serde_json::Value],
}

/// All sections. Findings of the same severity are shown in this order, which is the order in which
/// they should be repaired.
pub(crate) const SECTIONS: &[Section] = &[
    opening::SECTION,
    front_ends::SECTION,
    machines::SECTION,
    database::SECTION,
    contention::SECTION,
    clusters::SECTION,
    continuity::SECTION,
    maintenance::SECTION,
    pool::SECTION,
    capacity::SECTION,
    keys::SECTION,
    backup::SECTION,
    events::SECTION,
    certificates::SECTION,
    policies::SECTION,
    sealing::SECTION,
    risks::SECTION,
    watch::SECTION,
    // This section reads the other findings. Its own are listed first by their rank.
    shortages::SECTION,
    probes::SECTION,
];

const FAILED_CALLS: &[&str] = &["calls_fail", "writes_fail"];
const STALLED_BACKUP: &[&str] =
    &["backup_behind", "backup_lags", "customer_backup_lags", "read_back_overdue", "drill_missing"];
/// The findings about background work that needs both the database and a service cluster.
const STALLED_WORK: &[&str] =
    &["maintenance_fails", "key_check_overdue", "trail_behind", "queue_behind"];

/// Every kind of finding.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    SECTIONS.iter().flat_map(|section| section.rows).copied()
}

pub(crate) fn findings(seen: &Observation) -> Vec<Finding> {
    let mut found = Findings::default();
    for section in SECTIONS {
        (section.judge)(seen, &mut found);
    }
    found.0
}
