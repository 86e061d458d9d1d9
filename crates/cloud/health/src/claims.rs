//! Answers each claim, such as "keys are safe". The answer is the worst of what follows from the
//! installation's design, from the findings that deny the claim, and from the age of its evidence.

use serde::Serialize;

use crate::finding::Finding;
use crate::observation::{Observation, Phase};
use crate::row::{Answer, Claim};
use crate::{evidence, redundancy, secrets, zones};

/// The answer to a claim.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// Whether the claim holds.
    pub answer: Answer,
    /// Why the answer is not yes. It is absent if the answer is yes.
    pub(crate) reason: Option<String>,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.answer.words())?;
        let reason = self.reason.as_ref().filter(|_| self.answer != Answer::ReadOnly);
        reason.map_or(Ok(()), |reason| write!(out, ", {reason}"))
    }
}

/// Returns the answer and its reason if the way in which the installation is set up limits the
/// claim, for example because it has a single machine. That is not a fault, so it has no finding.
fn by_design(seen: &Observation, claim: Claim) -> Option<(Answer, String)> {
    match claim {
        Claim::Safe if seen.is_copy => Some((Answer::No, "a staging copy has no backup".into())),
        Claim::Survives => redundancy::limitation(seen),
        Claim::SurvivesZone => {
            let limitations =
                redundancy::limitation(seen).into_iter().chain(zones::limitation(seen));
            limitations.min_by_key(|(answer, _)| *answer)
        }
        Claim::SurvivesTheft => secrets::limitation(seen),
        Claim::Served | Claim::Safe => None,
    }
}

pub(crate) fn verdict(seen: &Observation, findings: &[Finding], claim: Claim) -> Verdict {
    let denials = findings.iter().flat_map(|it| &it.denies).filter(|it| it.0 == claim.basis());
    let denials = denials.map(|(_, answer, reason)| (*answer, reason.clone()));

    // These two probes only prove that writes work. If a finding already says that writes fail,
    // their absence must not turn "yes, but writes fail" into "unknown".
    let is_read_only = denials.clone().any(|(answer, _)| answer == Answer::ReadOnly);
    let already_reported: &[_] =
        if is_read_only { &[evidence::COMMIT, evidence::MEMBERS] } else { &[] };
    let unproven = evidence::lacking(seen, claim.basis(), already_reported)
        .map(|what| (Answer::Unknown, format!("there is no recent {what}")));

    let limitations = by_design(seen, claim).into_iter().chain(denials).chain(unproven);
    let Some((mut answer, reason)) = limitations.min_by_key(|(answer, _)| *answer) else {
        return Verdict { answer: Answer::Yes, reason: None };
    };

    // If this front end is not serving, clients may still be served by the others.
    let has_others = seen.front_ends.keys().any(|name| *name != seen.front_end);
    if (claim, answer) == (Claim::Served, Answer::No) && has_others && seen.phase != Phase::Serving
    {
        answer = Answer::NotHere;
    }

    Verdict { answer, reason: Some(reason) }
}
