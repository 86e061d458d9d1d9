//! Findings about the authentication of the database's records.

use super::finding::{Findings, Severity};
use super::observation::Observation;

const RECORDS_NAMED: usize = 5;

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    let records = &seen.records;
    if !records.refused.is_empty() {
        let count = records.refused.len();
        let more = if count > RECORDS_NAMED { "; and others" } else { "" };
        let cause = records.refused[..count.min(RECORDS_NAMED)].join("; ") + more;
        let action = "Someone else may be writing to the database. Run `casemate-cloud \
            check records`, and see \"Authenticated records\" in the manual.";
        found.add(Severity::Critical, "The database has refused records.", Some(&cause), action);
    }
    if records.unverified {
        let summary = "Records are not authenticated, so a writer of the database can use any key.";
        let action = "Upgrade all front ends, then run `casemate-cloud rotate credentials`.";
        found.add(Severity::Warning, summary, None, action);
    }
}
