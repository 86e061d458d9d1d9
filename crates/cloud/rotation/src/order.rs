//! The stages of a rotation of the credentials, and the steps of each stage.
//!
//! The credentials file records the stage, and a resumed run repeats all steps of that stage. The
//! database is never trusted to say that a step is done, because a thief may have written to it.

/// The stage of a rotation, as the credentials file records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There is a new recovery key and backup signer. Front ends accept the other new secrets.
    Announced,
    /// Front ends use the new secrets. The records, the service clusters and their keys are moved
    /// to those secrets.
    Moving,
    /// Front ends no longer accept the old secrets. Daemons, hosts and custom key stores are
    /// updated.
    Retired,
    /// No rotation is under way.
    Finished,
}

/// A step that can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Print this message for the operator.
    Say(&'static str),
    /// Fail unless a pool's hosts name the new recovery key, and no retired one.
    CheckHosts,
    /// Replace the passwords and keys in the service clusters.
    MoveSecrets,
    /// Wait until the store has the files, the database and the service clusters.
    AwaitShipped,
    /// Fail if lost writes have yet to be merged, because a merge needs the old secrets.
    CheckNoLostWrites,
    /// Give every record a MAC under the new key.
    AuthenticateRecords,
    /// Wait for the daemons and the customers' clusters.
    AwaitTheRest,
    /// Write the next stage, if the new recovery key still exists.
    Advance,
}

/// The steps to take once every front end has reached `stage`. `previous` is the stage that this
/// run has just completed, if any.
#[must_use]
pub const fn steps(stage: Stage, previous: Option<Stage>) -> &'static [Step] {
    use Step::{
        Advance, AuthenticateRecords, AwaitShipped, AwaitTheRest, CheckHosts, CheckNoLostWrites,
        MoveSecrets, Say,
    };
    match (stage, previous) {
        (Stage::Announced, _) => {
            &[Say("Every front end accepts the new secrets."), CheckHosts, Advance]
        }
        // The secrets are moved and shipped before the stage advances. A backup with the next
        // stage's credentials must not have records or logins that need the old secrets.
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
        // This run was resumed after the last stage, and has yet to find out what is left over.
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
            let mut previous = None;
            let mut all = Vec::new();
            for &stage in &stages[first..] {
                let steps = steps(stage, previous.replace(stage));
                assert_eq!(steps.last() == Some(&Step::Advance), stage != Stage::Finished);
                all.extend_from_slice(steps);
            }
            assert_eq!(all.iter().filter(|it| **it == Step::AwaitTheRest).count(), 1);
        }
    }
}
