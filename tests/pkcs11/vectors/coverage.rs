//! Every Wycheproof file either ran or is listed with a reason for skipping it.

use std::fmt::Debug;

use crate::vectors::files::{FORMS, SKIPPED, all};
use crate::vectors::tally::Tally;

/// Whether the whole file is skipped, so that it needs no job.
pub(crate) fn is_skipped(family: &str, name: impl Debug) -> bool {
    let name = format!("{family}/{name:?}");
    SKIPPED.iter().any(|(part, _)| name.contains(part))
}

/// Reports files that were skipped without a reason, and reasons that apply to no file.
pub(crate) fn check(tallies: &[Tally]) -> Vec<String> {
    let mut failures = Vec::new();
    let reasons = [SKIPPED, FORMS].concat();
    let mut needed = vec![false; reasons.len()];
    for name in all() {
        if tallies.iter().any(|tally| tally.name == name) {
            continue;
        }
        match reasons.iter().position(|(part, _)| name.contains(part)) {
            Some(found) => {
                needed[found] = true;
                println!("{name}: 0 ran, file skipped: {}", reasons[found].1);
            }
            None => failures.push(format!("{name} did not run, and no reason is given")),
        }
    }
    let unneeded = reasons.iter().zip(needed).filter(|(_, needed)| !needed);
    failures.extend(unneeded.map(|((part, _), _)| format!("no file needs the reason for {part}")));
    failures
}
