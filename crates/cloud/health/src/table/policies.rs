//! Findings about tenants' stored policies that do not work as written.

use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::Ticket;
use crate::row::Step::Run;
use crate::row::section;

section! {
    "Policies",
    TRUST_IGNORED("trust_ignored", Warning, Ticket("TrustIgnored", "15m")) {
        summary: "{Some} trust statements for a shared issuer do not name their customer, and admit nobody.",
        action: "Have the roles' owners correct them, or set `allow_customer_patterns` for the issuer. \
            They are counted every ten minutes.",
        remedy: &[Run("check policies")],
    } example { "open_trusts": { "count": 2, "roles": ["arn:aws:iam::111111111111:role/deploy"] } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let open = &seen.open_trusts;
    if open.count > 0 {
        let roles = Vec::from_iter(open.roles.iter().map(String::as_str)).join(", ");
        found
            .add(&TRUST_IGNORED, &[&open.count])
            .because(Some(format!("the roles include {roles}")));
    }
}
