//! Answers a claim from the findings that deny it, and from the age of its evidence.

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
    /// Absent if the answer is yes.
    pub(crate) reason: Option<String>,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.answer.words())?;
        let reason = self.reason.as_ref().filter(|_| self.answer != Answer::ReadOnly);
        reason.map_or(Ok(()), |reason| write!(out, ", {reason}"))
    }
}

/// What follows from the way the installation was set up, and so is no finding.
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
    // These two only prove that writes work.
    let is_read_only = denials.clone().any(|(answer, _)| answer == Answer::ReadOnly);
    let already_reported: &[_] =
        if is_read_only { &[evidence::COMMIT, evidence::MEMBERS] } else { &[] };
    let doubt = evidence::lacking(seen, claim.basis(), already_reported)
        .map(|what| (Answer::Unknown, format!("there is no recent {what}")));
    let limitations = by_design(seen, claim).into_iter().chain(denials).chain(doubt);
    let Some((mut answer, reason)) = limitations.min_by_key(|(answer, _)| *answer) else {
        return Verdict { answer: Answer::Yes, reason: None };
    };
    let has_others = seen.front_ends.keys().any(|name| *name != seen.front_end);
    if (claim, answer) == (Claim::Served, Answer::No) && has_others && seen.phase != Phase::Serving
    {
        answer = Answer::NotHere;
    }
    Verdict { answer, reason: Some(reason) }
}
