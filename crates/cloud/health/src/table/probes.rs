//! Probes that fail or hang for a reason that no other row knows. This section is judged last.

use crate::evidence;
use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::No;
use crate::row::Claim::Served;
use crate::row::{Severity, section};

section! {
    "Probes",
    // It must not change `/healthz`, by which the address chooses its holder.
    CLIENTS_ADDRESS_FAILS("clients_address_fails", Critical, Page("ClientsAddressFails", "1m")) {
        summary: "No keys are served at the clients' address.",
        action: "Check the balancer, or the machine that holds the address. If that machine does \
            not give it up, power it off.",
        denies: &[(Served, No, "the clients' address fails")],
    } example { "clients_address_failure": "connection refused" }
    EVIDENCE_MISSING("evidence_missing", Warning, Ticket("EvidenceMissing", "10m")) {
        summary: "There is no recent {evidence for a claim}.",
        action: "Fix the cause. If none is shown, look for a disk or a mount that hangs.",
    } example { "evidence": { "store_disk": { "age_seconds": 31 } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    // A front end that cannot serve has the more exact finding, and its view may be at fault.
    if found.0.iter().all(|it| it.severity != Severity::Unavailable) {
        found.add_failure(&CLIENTS_ADDRESS_FAILS, seen.clients_address_failure.as_ref());
    }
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
