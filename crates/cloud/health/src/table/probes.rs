//! Probes that fail or hang for a reason that no other row knows. This section is judged last.

use crate::evidence;
use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::Ticket;
use crate::row::{Severity, section};

section! {
    "Probes",
    EVIDENCE_MISSING("evidence_missing", Warning, Ticket("EvidenceMissing", "10m")) {
        summary: "There is no recent {evidence for a claim}.",
        action: "Fix the cause. If none is shown, look for a disk or a mount that hangs.",
    } example { "evidence": { "store_disk": { "age_seconds": 31 } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let is_explained = found.0.iter().any(|it| it.severity < Severity::Warning);
    // A front end of release 0.6 reports no evidence.
    if is_explained || !seen.has_settled() || seen.evidence.is_empty() {
        return;
    }
    if let Some(stale) = evidence::ALL.iter().find(|it| !it.is_recent(seen)) {
        let failure = seen.evidence.get(stale.id).and_then(|it| it.failure.as_ref());
        found.add(&EVIDENCE_MISSING, &[&stale.what]).because(failure);
    }
}
