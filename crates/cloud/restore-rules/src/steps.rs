//! The steps of a restore, in their order.
//!
//! `restore all`, `restore database`, `restore copy` and `backup drill` all follow this one list,
//! so that a drill rehearses the real restore. Each row says which restores take the step, and
//! either that a drill takes it too or why a drill does not. `casemate-restore` carries the steps
//! out.

use crate::Ending;
use crate::restore::Scope;

/// The command that follows the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A restore of the installation that `cloud.toml` describes.
    Restore(Scope),
    /// A restore into a scratch installation, which is deleted afterwards.
    Drill,
}

/// One step of a restore or a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Refuse to mix a staging copy and a real installation in one configuration.
    CheckScope,
    /// Refuse to replace existing HSMs. A pool's hosts cannot be asked yet.
    CheckHsms,
    /// Download and verify the restore point, and apply later rotations to its credentials.
    Download,
    /// Keep a sealed host's secrets from being written to this machine's disk in plaintext.
    CheckSeal,
    /// Refuse to replace a pool's HSMs, whose hosts answer only to the downloaded credentials.
    CheckPoolHsms,
    /// Begin or continue the database's import. No front end opens the database until
    /// [`Self::FinishImport`].
    BeginImport,
    /// Cut a staging copy off from the original's stores, proxies and API identity.
    MarkAsCopy,
    /// Write the credentials and the other files, and fill the database.
    Load,
    /// Compare the loaded records with those of the installation that runs on this machine.
    CompareWithProduction,
    /// Open the control plane and IAM on the restored database.
    OpenInstallation,
    /// Let this process use records and logins from before a rotation of the credentials.
    AcceptRetiredSecrets,
    /// Hold back every scheduled deletion until the operator resumes deletions.
    SuspendDeletions,
    /// Add the keys that have signed the trail since the restore point.
    AddLaterTrailKeys,
    /// Give the customers' HSMs addresses that this installation can serve.
    AssignAddresses,
    /// Restore each cluster from its best copy, the service clusters first.
    RestoreClusters,
    /// Move the database and the service clusters to the current credentials, if they are from
    /// before a rotation.
    CatchUp,
    /// Replace the passwords of custom key stores, if [`Self::CatchUp`] has replaced the rest.
    CatchUpKeyStores,
    /// List the HSMs whose addresses have changed.
    ReportMoves,
    /// Say whether the backup ends with a hand-over, and let the installation serve again.
    AcceptHandOver,
    /// Check that everything exists which the records name.
    CheckReferences,
    /// Let front ends open the database, and delete the downloads. From here on, the restore can
    /// no longer be continued.
    FinishImport,
    /// Record that the recovery key has decrypted the backup.
    RecordKeyTest,
    /// List the store's histories that the restore has left out, and discard those that the
    /// operator gives up.
    SettleHistories,
    /// Tell the operator what to do next, and warn if retired credentials are in use.
    Advise,
    /// Check that every KMS key has its material.
    CheckKeys,
    /// List the keys that a drill cannot check, and count unmerged lost writes as a failure.
    ReportDrillLimits,
}

/// Whether a drill takes a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InDrill {
    /// A drill takes the step.
    Runs,
    /// A drill leaves the step out, for this reason.
    Skipped(&'static str),
}

const EVERY_SCOPE: &[Scope] = &[Scope::Everything, Scope::KeepHsms, Scope::Copy];
const WITH_NEW_HSMS: &[Scope] = &[Scope::Everything, Scope::Copy];
const NOT_A_COPY: &[Scope] = &[Scope::Everything, Scope::KeepHsms];
const ONLY_A_COPY: &[Scope] = &[Scope::Copy];
const ONLY_A_DRILL: &[Scope] = &[];

/// Each step, the restores that take it, and whether a drill does. The tests below give the
/// reasons for the order.
const STEPS: &[(Step, &[Scope], InDrill)] = {
    use InDrill::{Runs, Skipped};
    &[
        (Step::CheckScope, EVERY_SCOPE, Skipped("a drill writes its own configuration")),
        (Step::CheckHsms, EVERY_SCOPE, Skipped("a drill's directory is new, so it has no HSMs")),
        (Step::Download, EVERY_SCOPE, Runs),
        (Step::CheckSeal, EVERY_SCOPE, Skipped("a drill encrypts secrets under a key in memory")),
        (Step::CheckPoolHsms, EVERY_SCOPE, Skipped("a drill must not contact production's hosts")),
        (Step::BeginImport, EVERY_SCOPE, Runs),
        (Step::MarkAsCopy, ONLY_A_COPY, Skipped("a drill's configuration names no store or proxy")),
        (Step::Load, EVERY_SCOPE, Runs),
        (Step::CompareWithProduction, ONLY_A_DRILL, Runs),
        (Step::OpenInstallation, EVERY_SCOPE, Runs),
        (Step::AcceptRetiredSecrets, EVERY_SCOPE, Runs),
        (Step::SuspendDeletions, EVERY_SCOPE, Runs),
        (Step::AddLaterTrailKeys, NOT_A_COPY, Skipped("a scratch installation has no trail")),
        (Step::AssignAddresses, WITH_NEW_HSMS, Runs),
        (Step::RestoreClusters, WITH_NEW_HSMS, Runs),
        (Step::CatchUp, EVERY_SCOPE, Runs),
        (
            Step::CatchUpKeyStores,
            EVERY_SCOPE,
            Skipped("it would fail for a cluster that only its customer can restore"),
        ),
        (Step::ReportMoves, WITH_NEW_HSMS, Skipped("no client uses a drill's addresses")),
        (Step::AcceptHandOver, EVERY_SCOPE, Runs),
        (Step::CheckReferences, EVERY_SCOPE, Runs),
        (Step::FinishImport, EVERY_SCOPE, Skipped("no front end may open a drill's database")),
        (Step::RecordKeyTest, EVERY_SCOPE, Skipped("production records a drill's result instead")),
        (Step::SettleHistories, EVERY_SCOPE, Skipped("a drill never changes the store")),
        (Step::Advise, EVERY_SCOPE, Skipped("the advice is for an installation that will serve")),
        (Step::CheckKeys, WITH_NEW_HSMS, Runs),
        (Step::ReportDrillLimits, ONLY_A_DRILL, Runs),
    ]
};

impl Mode {
    /// The steps that this command takes, in order.
    pub fn steps(self) -> impl Iterator<Item = Step> {
        let taken = STEPS.iter().filter(move |(_, scopes, in_drill)| match self {
            Self::Restore(scope) => scopes.contains(&scope),
            Self::Drill => *in_drill == InDrill::Runs,
        });
        taken.map(|(step, ..)| *step)
    }

    /// How the command ends if it fails in `step`, which tells a script whether to repeat it.
    #[must_use]
    pub fn ending_on_failure(self, step: Step) -> Ending {
        let position = |wanted| STEPS.iter().position(|(step, ..)| *step == wanted);
        match self {
            Self::Drill => Ending::Stopped,
            Self::Restore(_) if position(step) < position(Step::BeginImport) => Ending::Refused,
            Self::Restore(_) if position(step) <= position(Step::FinishImport) => Ending::Stopped,
            Self::Restore(_) => Ending::Incomplete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Step::*;
    use super::*;

    const RESTORE_ALL: Mode = Mode::Restore(Scope::Everything);
    const MODES: [Mode; 4] =
        [RESTORE_ALL, Mode::Restore(Scope::KeepHsms), Mode::Restore(Scope::Copy), Mode::Drill];

    /// Pairs of steps whose order matters to each command that takes both, with the reason.
    const ORDER: &[(Step, Step, &str)] = &[
        (CheckScope, CheckHsms, "a refused restore creates no directory or database"),
        (CheckHsms, BeginImport, "an unfinished import is taken as the reason for existing HSMs"),
        (Download, CheckPoolHsms, "a pool's hosts answer only to the downloaded credentials"),
        (Download, CheckSeal, "the backup says whether its host was sealed"),
        (CheckSeal, CheckPoolHsms, "asking a pool's hosts writes the credentials"),
        (CheckPoolHsms, BeginImport, "a refused restore changes nothing"),
        (BeginImport, Load, "the import keeps front ends out once the credentials are in place"),
        (MarkAsCopy, Load, "with the credentials, an unmarked copy could damage the original"),
        (Load, CompareWithProduction, "the comparison needs the records"),
        (CompareWithProduction, OpenInstallation, "the later steps change the records"),
        (AcceptRetiredSecrets, AddLaterTrailKeys, "the records may need retired secrets"),
        (AcceptRetiredSecrets, AssignAddresses, "the records may need retired secrets"),
        (SuspendDeletions, RestoreClusters, "an old record may schedule a cancelled deletion"),
        (AssignAddresses, RestoreClusters, "the recorded addresses may be production's"),
        (RestoreClusters, CatchUp, "the service clusters must run to get new secrets"),
        (CatchUp, CatchUpKeyStores, "the new passwords are encrypted under the new secrets key"),
        (RestoreClusters, CheckKeys, "the keys are in the clusters"),
        (CatchUpKeyStores, FinishImport, "front ends accept no retired secrets"),
        (AcceptHandOver, FinishImport, "front ends refuse an installation that is handed over"),
        (CheckReferences, FinishImport, "the check needs a database that no front end changes"),
        (FinishImport, SettleHistories, "only a finished restore may discard a history"),
        (FinishImport, CheckKeys, "a failed check must not keep the front ends out"),
    ];

    fn position(mode: Mode, wanted: Step) -> Option<usize> {
        mode.steps().position(|step| step == wanted)
    }

    #[test]
    fn each_step_follows_those_that_it_depends_on() {
        for &(earlier, later, reason) in ORDER {
            let both = |mode| position(mode, earlier).zip(position(mode, later));
            let pairs = Vec::from_iter(MODES.into_iter().filter_map(both));

            assert!(!pairs.is_empty(), "no command takes both {earlier:?} and {later:?}");
            let is_in_order = pairs.iter().all(|(first, second)| first < second);
            assert!(is_in_order, "{earlier:?} must precede {later:?}: {reason}");
        }
    }

    #[test]
    fn every_command_loads_and_opens_the_installation_once() {
        let needed = [Download, BeginImport, Load, OpenInstallation, AcceptRetiredSecrets, CatchUp];
        for mode in MODES {
            let taken = Vec::from_iter(mode.steps().filter(|step| needed.contains(step)));
            assert_eq!(taken, needed, "{mode:?}");
        }
    }

    #[test]
    fn a_drill_adds_only_its_own_checks_to_a_real_restore() {
        let added = Mode::Drill.steps().filter(|step| position(RESTORE_ALL, *step).is_none());
        assert_eq!(Vec::from_iter(added), [CompareWithProduction, ReportDrillLimits]);
    }

    #[test]
    fn a_drill_leaves_the_store_and_productions_hsms_alone() {
        for step in [CheckPoolHsms, FinishImport, SettleHistories] {
            assert_eq!(position(Mode::Drill, step), None, "{step:?}");
        }
        assert!(position(Mode::Drill, AssignAddresses).is_some());
    }

    #[test]
    fn a_restore_of_the_database_neither_moves_nor_restores_hsms() {
        for step in [AssignAddresses, RestoreClusters] {
            assert_eq!(position(Mode::Restore(Scope::KeepHsms), step), None, "{step:?}");
        }
    }

    #[test]
    fn a_failed_restore_can_be_continued_only_while_its_import_is_unfinished() {
        let steps = [CheckPoolHsms, BeginImport, FinishImport, RecordKeyTest];
        assert_eq!(
            steps.map(|step| RESTORE_ALL.ending_on_failure(step)),
            [Ending::Refused, Ending::Stopped, Ending::Stopped, Ending::Incomplete]
        );
    }
}
