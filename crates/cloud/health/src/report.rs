//! The one judgement from which every output follows.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::claims::{self, Verdict};
use crate::finding::Finding;
use crate::observation::Observation;
use crate::row::{Claim, Severity};
use crate::{acknowledgements, folding, order, table};

/// What an observation means.
#[derive(Debug, Serialize)]
pub struct Report {
    /// It has every claim.
    pub claims: BTreeMap<Claim, Verdict>,
    /// A failed disk comes first, and then the most severe. No remedy precedes one that it depends on.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Judges an observation.
    #[must_use]
    pub fn of(seen: &Observation) -> Self {
        let mut findings = table::findings(seen);
        if let Some(id) = findings.iter().find(|it| it.row.is_exclusive).map(|it| it.id) {
            findings.retain(|it| it.id == id || it.row.is_first);
        }
        findings.sort_by_key(|finding| (!finding.row.is_first, finding.severity));
        acknowledgements::withhold_until_repaired(&mut findings);
        let mut findings = order::after_prerequisites(findings, |it| it);
        folding::fold(seen, &mut findings);
        let claims = [
            Claim::Served,
            Claim::Safe,
            Claim::Survives,
            Claim::SurvivesZone,
            Claim::SurvivesTheft,
        ];
        Self {
            claims: claims.map(|it| (it, claims::verdict(seen, &findings, it))).into(),
            findings,
        }
    }

    /// The number of findings of one row.
    #[must_use]
    pub fn count(&self, id: &str) -> usize {
        debug_assert!(table::rows().any(|row| row.id == id), "{id}");
        self.findings.iter().filter(|it| it.id == id).count()
    }

    /// Whether `/healthz` passes.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity != Severity::Unavailable)
    }

    /// Whether a finding accounts for failed calls, which then should not outlast it as findings.
    #[must_use]
    pub fn explains_failed_calls(&self) -> bool {
        self.findings.iter().flat_map(|it| it.row.effects()).any(|id| id == "writes_fail")
    }
}
