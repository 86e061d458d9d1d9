//! Adds up the facts that a procedure has reported, to decide its summary and its exit code.

use crate::{Difference, Fact};

/// What the operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// `restore all`, `restore database` or `restore copy`.
    Restore,
    /// `backup extract-credentials` or `backup extract-clusters`.
    Extract,
    /// `backup drill`.
    Drill,
    /// `restore merge`.
    Merge,
    /// `restore merge --dry-run`.
    Plan,
    /// `cluster recover`.
    Recover,
    /// A complete run of `rotate credentials`.
    Rotate,
    /// A command that carries out only a part of a rotation.
    RotatePart,
    /// `rotate credentials --resume`, when no rotation is in progress.
    ResumeNothing,
    /// `installation hand-over`.
    HandOver,
}

/// The kinds of failure that a fact can show, from the least to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortfall {
    /// Retired secrets are in use.
    Secrets,
    /// Writes to the database are missing.
    Writes,
    /// Keys are missing, or may be.
    Keys,
}

/// How a command has ended, for a program that must decide what to do next. The exit code is not
/// enough, because 1 covers several of these cases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Ending {
    /// The command has succeeded.
    Complete,
    /// The command has run to its end, but something is lost or left over. Repeating it does not
    /// help.
    Incomplete,
    /// The command had nothing to do.
    Unneeded,
    /// The command failed before it changed anything.
    #[default]
    Refused,
    /// The command failed partway, and may have changed something.
    Stopped,
}

/// What a procedure has achieved.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    operation: Operation,
    shortfall: Option<Shortfall>,
    merged: usize,
    left: usize,
    missing: usize,
    unknown: usize,
}

impl Outcome {
    /// The outcome of `operation` before any fact is reported.
    #[must_use]
    pub const fn new(operation: Operation) -> Self {
        Self { operation, shortfall: None, merged: 0, left: 0, missing: 0, unknown: 0 }
    }

    /// Returns the outcome with `fact` taken into account.
    #[must_use]
    pub fn with(mut self, fact: Fact<'_>) -> Self {
        match fact {
            Fact::Change { is_left: false, .. } => self.merged += 1,
            Fact::Change { is_left: true, .. } | Fact::Conflict { .. } => self.left += 1,
            Fact::Material { difference: Difference::Missing, .. } => self.missing += 1,
            Fact::Material { difference: Difference::Unknown, .. } => self.unknown += 1,
            _ => {}
        }
        Self { shortfall: self.shortfall.max(fact.shortfall()), ..self }
    }

    /// The last lines of the output.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let Self { merged, left, unknown, .. } = self;
        Some(match (self.operation, self.shortfall) {
            (Operation::Merge, _) => {
                format!("The merge is complete: {merged} merged, {left} left.")
            }
            (Operation::Plan, _) => {
                format!("Nothing was changed. A merge would have {merged} merged, {left} left.")
            }
            (Operation::Restore, _) if *unknown > 0 => format!(
                "Key materials that are unknown, because the restored database has no record of \
                 their keys: {unknown}. Those keys cannot be used. Once the front ends run, \
                 `casemate-cloud restore merge` searches the backups for the records, and \
                 `casemate-cloud check keys` lists the rest."
            ),
            (Operation::Drill, None) => "The drill passed.".into(),
            (Operation::Rotate, None) => "The rotation is complete.\n\
                Move the new recovery key offline: every restore needs it now.\n\
                Keep the old one as long as backups from before remain."
                .into(),
            (Operation::ResumeNothing, None) => "No rotation is in progress, and nothing was \
                replaced.\nTo begin one, run the command without --resume."
                .into(),
            _ => return None,
        })
    }

    /// Why the command exits with 1, if it does.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        use Operation::{
            Drill, Extract, HandOver, Merge, Plan, Recover, Restore, ResumeNothing, Rotate,
            RotatePart,
        };
        let text = match (self.operation, self.shortfall?) {
            (Plan, _) => return None,
            (Restore, Shortfall::Keys) => {
                "the installation works, but not every key is back: see above"
            }
            (Restore, _) => "the installation works, but not everything is back: see above",
            (HandOver, _) => "the hand-over failed: see above",
            (Drill, _) => "the drill failed: see above",
            (Rotate | RotatePart | ResumeNothing, _) | (_, Shortfall::Secrets) => {
                "retired secrets remain: see above"
            }
            (Extract, _) => "the files lack writes: see the losses above",
            (Merge, _) => "not every lost write is back: see above, and tell the accounts' owners",
            (Recover, _) if self.missing > 0 => {
                return Some(format!(
                    "{} key materials, listed as missing, were not in the copy that was restored; \
                     a newer backup may have them",
                    self.missing
                ));
            }
            (Recover, _) => "the copy that was restored lacks writes: see the losses above",
        };
        Some(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::Operation::{Drill, Extract, Merge, Plan, Recover, Restore, Rotate};
    use super::*;
    use crate::UncheckedReason;

    const fn material(difference: Difference) -> Fact<'static> {
        Fact::Material { difference, location: "", id: "", arn: "" }
    }

    const fn unchecked(reason: UncheckedReason<'static>) -> Fact<'static> {
        Fact::Unchecked { location: "", keys: 1, reason }
    }

    const HARMLESS: [Fact<'static>; 7] = [
        material(Difference::Unknown),
        material(Difference::GivenUp),
        material(Difference::Recovered),
        unchecked(UncheckedReason::Waiting),
        unchecked(UncheckedReason::Disconnected),
        Fact::NotRestored { cluster: "", cause: "", had_keys: false },
        Fact::Change { is_left: false, table: "", id: "", what: "" },
    ];

    #[test]
    fn one_shortfall_fails_every_operation_whatever_follows_it() {
        let shortfalls = [
            material(Difference::Missing),
            unchecked(UncheckedReason::Failed("")),
            Fact::NotRestored { cluster: "", cause: "", had_keys: true },
            Fact::Change { is_left: true, table: "", id: "", what: "" },
            Fact::Loss { stream: "metadata", what: "" },
            Fact::Damage(""),
            Fact::Gap { table: "", id: "", what: "" },
            Fact::Retired(""),
        ];
        for operation in [Restore, Extract, Drill, Merge, Recover, Rotate] {
            let end = |start| HARMLESS.into_iter().fold(start, Outcome::with);
            assert_eq!(end(Outcome::new(operation)).failure(), None);
            for fact in shortfalls {
                let outcome = end(Outcome::new(operation).with(fact));
                assert!(outcome.failure().is_some(), "{operation:?}: {fact}");
                assert_eq!(outcome.summary().is_some(), [Merge, Restore].contains(&operation));
            }
        }
    }

    #[test]
    fn a_restore_counts_unknown_material_and_still_succeeds() {
        let outcome = [material(Difference::Unknown); 2]
            .into_iter()
            .fold(Outcome::new(Restore), Outcome::with);
        assert!(outcome.summary().unwrap().contains("their keys: 2."));
        assert_eq!((outcome.failure(), Outcome::new(Restore).summary()), (None, None));
    }

    #[test]
    fn a_plan_counts_what_it_would_leave_and_succeeds() {
        let plan =
            Outcome::new(Plan).with(Fact::Change { is_left: true, table: "", id: "", what: "" });
        assert!(plan.failure().is_none() && plan.summary().unwrap().ends_with("0 merged, 1 left."));
    }
}
