//! Injected bugs, which show that the simulation can fail.

use std::sync::Arc;

use casemate_cluster::testing::{Bug, plant};

use crate::customer::Customer;
use crate::seed::{LATE, Report, play};

/// The bugs.
pub const BUGS: [Bug; 7] = [
    Bug::AcknowledgeEarly,
    Bug::ReadWithoutIndex,
    Bug::ApplyTwice,
    Bug::ForgetVote,
    Bug::SkipSession,
    Bug::StaleMembership,
    Bug::SkipSettling,
];
/// How many seeds are tried for each bug.
const SEEDS: u64 = 1_000;

/// Finds a seed that fails with the bug and passes without it.
#[must_use]
pub fn find(bug: Bug, customer: &Arc<Customer>) -> Option<Report> {
    (1..=SEEDS).find_map(|seed| {
        plant(Some(bug));
        let report = play(seed, customer);
        plant(None);
        // A timeout has many possible causes, so it does not count.
        let wrong = report.violation.as_ref().is_some_and(|violation| !violation.contains(LATE));
        let shows = wrong && play(seed, customer).violation.is_none();
        shows.then_some(report)
    })
}
