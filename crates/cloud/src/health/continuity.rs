//! Findings about state that has come back older, empty or twice.

use casemate_backup::FILES;
use casemate_control_plane::copies::format_time;
use casemate_control_plane::{AbandonedChain, HandOverStage, Remedy};

use super::finding::{Findings, Severity};
use super::observation::{Observation, Reconciler};

const EXPLANATIONS: &str = "If it was rolled back or has failed over, run `casemate-cloud restore \
    merge`. If a clone of this installation made those writes, stop the clone and discard them with \
    `casemate-cloud restore accept-loss`, because a merge would repeat its changes here. \
    `casemate-cloud restore merge --dry-run` lists them.";
const OLD_CREDENTIALS: &str = "The credentials are older than those in the backup store.";
const CATCH_UP: &str = "Give every front end the newest credentials.json. If none has it, stop them \
    and run `casemate-cloud restore merge` with the newest recovery key too.";

pub(super) fn merge() -> Remedy {
    Remedy::run(&["restore", "merge"]).with_recovery_key()
}

fn accept_loss() -> Remedy {
    Remedy::run(&["restore", "accept-loss"])
}

/// Whether a merge is due, which explains other differences.
pub(super) fn has_diverged(seen: &Observation) -> bool {
    seen.reconciler.iter().any(|it| it.lost_writes.is_some() || !it.abandoned.is_empty())
        || seen.backup.iter().any(|it| it.is_retired)
}

/// The only finding of an installation that must not serve.
pub(super) fn hand_over(stage: HandOverStage) -> Findings {
    let mut found = Findings::default();
    let (summary, action) = match stage {
        HandOverStage::Verified => {
            ("This installation has been handed over.", "Restore it on its new machines")
        }
        _ => ("A hand-over is unfinished.", "Repeat `casemate-cloud installation hand-over`"),
    };
    let action = format!(
        "{action}, or run `casemate-cloud installation hand-over --cancel` to serve here again."
    );
    found.add(Severity::Unavailable, summary, None, action);
    found
}

/// It is judged first, because no front end starts before the restore.
pub(super) fn empty_database(seen: &Observation, found: &mut Findings) {
    if let Some(restore) = &seen.needed_restore {
        let summary = "The database is empty, but the backup store has this installation.";
        let action = format!("Put the database back, or run `{restore}`.");
        found
            .add(Severity::Unavailable, summary, None, action)
            .then(restore.clone())
            .then(Remedy::StartFrontEnds);
    }
}

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(backup) = seen.backup.as_ref().filter(|it| it.is_retired) {
        // A database that these credentials authenticate is as old as they are.
        let option = seen.records.refused.is_empty().then_some("--catch-up");
        let action = format!(
            "{CATCH_UP} Add --catch-up if the database was rolled back with them. If a clone has \
             rotated them, choose another `backup.url`."
        );
        (found.add(Severity::Critical, OLD_CREDENTIALS, backup.failure.as_ref(), action))
            .then(Remedy::StopFrontEnds)
            .then(merge().with(option))
            .then(Remedy::StartFrontEnds);
    }
    let Some(state) = &seen.reconciler else { return };
    if let Some(cause) = &state.lost_writes {
        lost_writes(seen, state, ("The database", cause), found);
    }
    for AbandonedChain { stream, folder, time, writer, .. } in &state.abandoned {
        let (time, writer) =
            (format_time(*time), writer.as_deref().unwrap_or("an earlier release"));
        let cause = format!(
            "it lacks writes up to {time} that the backup store has in {folder} from {writer}"
        );
        if stream == FILES {
            let finding = found.add(Severity::Critical, OLD_CREDENTIALS, Some(&cause), CATCH_UP);
            finding.then(Remedy::StopFrontEnds).then(merge()).then(Remedy::StartFrontEnds);
        } else {
            lost_writes(seen, state, (stream, &cause), found);
        }
    }
    if let Some(cause) = state.deletions_suspended.as_ref().filter(|_| !has_diverged(seen)) {
        let action = "Review the keys that are pending deletion, then run `casemate-cloud deletions resume`.";
        found
            .add(Severity::Warning, "Deletions are suspended.", Some(cause), action)
            .then(Remedy::run(&["deletions", "resume"]));
    }
}

fn lost_writes(
    seen: &Observation,
    state: &Reconciler,
    (name, cause): (&str, &String),
    found: &mut Findings,
) {
    let summary = format!("{name} has lost writes.");
    let Some(backup) = &seen.backup else {
        let action = "Without a backup store, nothing brings them back. Tell the tenants, then run \
                      `casemate-cloud restore accept-loss`.";
        found.add(Severity::Critical, summary, Some(cause), action).then(accept_loss());
        return;
    };
    let (own, started) = (&seen.front_end, format_time(seen.started * 1000));
    let mut cause = format!("{cause}; this front end is {own}, and started at {started}");
    let is_clone = state.were_concurrent || backup.second_writer.is_some();
    if is_clone {
        cause += "; two copies of the installation seem to have run at the same time";
    }
    let finding = found.add(Severity::Critical, summary, Some(&cause), EXPLANATIONS);
    // No program should apply a clone's writes without a person's decision.
    finding.then(merge().with(is_clone.then_some("--dry-run")));
    finding.choices = vec![merge(), accept_loss()];
}
