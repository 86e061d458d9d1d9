//! The order of a rotation of the credentials.
//!
//! The stage is in the credentials file, and a run repeats the whole of it. It takes no step for done
//! on the word of the database, to which a thief may have written.

/// What the credentials file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There is a new recovery key and backup signer. Front ends accept the other new secrets.
    Announced,
    /// Front ends use them. The records, the service clusters and their keys follow.
    Moving,
    /// Nothing accepts the old ones. Daemons, hosts and key stores follow.
    Retired,
    /// No rotation is under way.
    Finished,
}

/// A step that can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Tell the operator.
    Say(&'static str),
    /// Replace the passwords and keys in the service clusters.
    MoveSecrets,
    /// Wait until the store has the files, the database and the service clusters.
    AwaitShipped,
    /// Fail if a merge is due, which needs the old secrets.
    CheckNoLostWrites,
    /// Give every record a MAC under the new key.
    AuthenticateRecords,
    /// Wait for the daemons and the customers' clusters.
    AwaitTheRest,
    /// Write the next stage, if the new recovery key still exists.
    Advance,
}

/// The steps of a stage that every front end has reached. `previous` is the last stage of this run.
#[must_use]
pub const fn steps(stage: Stage, previous: Option<Stage>) -> &'static [Step] {
    use Step::{
        Advance, AuthenticateRecords, AwaitShipped, AwaitTheRest, CheckNoLostWrites, MoveSecrets,
        Say,
    };
    match (stage, previous) {
        (Stage::Announced, _) => &[Say("Every front end accepts the new secrets."), Advance],
        // A backup with the next stage must not have records or logins of this one.
        (Stage::Moving, _) => &[
            Say("Every front end uses the new secrets."),
            MoveSecrets,
            AwaitShipped,
            CheckNoLostWrites,
            AuthenticateRecords,
            Advance,
        ],
        (Stage::Retired, _) => {
            &[Say("No front end accepts the old secrets."), AwaitTheRest, Advance]
        }
        (Stage::Finished, Some(Stage::Retired)) => &[AwaitShipped],
        // This run has yet to learn what was left out.
        (Stage::Finished, _) => &[AwaitTheRest],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_from_any_stage_looks_for_leftovers_once_and_advances_last() {
        let stages = [Stage::Announced, Stage::Moving, Stage::Retired, Stage::Finished];
        for first in 0..stages.len() {
            let (mut previous, mut all) = (None, Vec::new());
            for &stage in &stages[first..] {
                let steps = steps(stage, previous.replace(stage));
                assert_eq!(steps.last() == Some(&Step::Advance), stage != Stage::Finished);
                all.extend_from_slice(steps);
            }
            assert_eq!(all.iter().filter(|it| **it == Step::AwaitTheRest).count(), 1);
        }
    }
}
