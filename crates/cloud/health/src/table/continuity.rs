//! Findings about lost writes: the database, a cluster or the credentials were rolled back or
//! restored to an older state, or a clone of the installation has run at the same time.

use casemate_backup::FILES;
use casemate_control_plane::copies::format_time;
use casemate_control_plane::{AbandonedChain, Remedy};

use super::STALLED_BACKUP;
use crate::finding::{Finding, Findings};
use crate::observation::{Observation, Reconciler};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::{self, No, Unknown};
use crate::row::Claim::{self, Safe, Served};
use crate::row::Step::{self, Run, RunWithKey, Start, Stop};
use crate::row::section;

pub(super) const MERGE: Step = RunWithKey("restore merge");
const ACCEPT_LOSS: Step = Run("restore accept-loss");
const LOST: &[(Claim, Answer, &str)] =
    &[(Served, Unknown, "some may be missing"), (Safe, No, "writes were lost")];
const EXPLANATIONS: &str = "If it was rolled back or has failed over, run `casemate-cloud restore \
    merge`. If a clone of this installation made those writes, stop the clone and discard them with \
    `casemate-cloud restore accept-loss`, because a merge would repeat its changes here. \
    `casemate-cloud restore merge --dry-run` lists them.";
const REVIEW: &str = "Run `casemate-cloud check keys` and tell the owners of what is missing. Then \
    run `casemate-cloud cluster recoveries acknowledge`.";

section! {
    "Lost writes",
    CREDENTIALS_OUTDATED("credentials_outdated", Critical, Page("ClusterLostWrites", "1m")) {
        summary: "The credentials are older than those in the backup store.",
        action: "Give every front end the newest credentials.json. If none has it, stop them and \
            run `casemate-cloud restore merge` with the newest recovery key too.",
        denies: &[(Safe, No, "writes were lost")],
        explains: &[STALLED_BACKUP],
    } example { "backup": { "is_retired": true, "failure": "retired" } }
    DATABASE_LOST_WRITES("database_lost_writes", Critical, Page("DatabaseLostWrites", "0s")) {
        summary: "The database has lost writes.",
        action: EXPLANATIONS,
        denies: LOST,
        explains: &[&["drill_missing", "drill_failed"]],
        choices: &[MERGE, ACCEPT_LOSS],
    } example { "reconciler": { "lost_writes": "it failed over" } }
    CLUSTER_LOST_WRITES("cluster_lost_writes", Critical, Page("ClusterLostWrites", "0s")) {
        summary: "{A cluster} has lost writes.",
        action: EXPLANATIONS,
        denies: LOST,
        explains: &[&["material_missing", "drill_missing", "drill_failed"]],
        choices: &[MERGE, ACCEPT_LOSS],
    } example { "reconciler": { "abandoned": [{ "stream": "service-1", "folder": "f", "time": 0, "state": "open" }] } }
    MERGE_CONFLICTS("merge_conflicts", Critical, Ticket("MergeIncomplete", "0s")) {
        summary: "A merge has left conflicts: {some} undecided.",
        action: "Revoked access may be allowed. List them with `casemate-cloud restore conflicts`, \
            and decide each with its account's owner.",
        denies: &[(Safe, No, "a merge has left conflicts")],
        remedy: &[Run("restore conflicts")],
    } example { "reconciler": { "conflicts": 1, "conflict_accounts": ["111122223333"] } }
    MERGE_LEFTOVER("merge_leftover", Critical, Ticket("MergeIncomplete", "0s")) {
        summary: "A killed merge has left a temporary HSM, which may hold every key.",
        action: "Remove it, and repeat the merge.",
    } example { "reconciler": { "merge_leftovers": ["/var/lib/casemate-cloud/merge-0"] } }
    HISTORY_UNEXPLAINED("history_unexplained", Warning, Ticket("MergeIncomplete", "1h")) {
        summary: "The database may lack writes of the store's generation {of an earlier release}.",
        action: "Retention keeps it. If you have merged or discarded it before the upgrade, give it \
            up. Otherwise reopen it, and see `casemate-cloud restore merge --dry-run`.",
    } example { "reconciler": { "unexplained_generations": [1] } }
    RESTORED_WITH_LOSSES("restored_with_losses", Critical, Ticket("ClusterRestored", "0s")) {
        summary: "{A cluster} was restored from a copy of {a time before its last writes}.",
        action: REVIEW,
        denies: &[(Safe, No, "writes were lost")],
        remedy: &[Run("cluster recoveries acknowledge")],
    } example { "recoveries": [{ "cluster": "c", "time": 0, "source": "store", "losses": ["a key"], "needs_review": true, "chosen": 0 }] }
    RESTORED("restored", Warning, Ticket("ClusterRestored", "0s")) {
        summary: "{A cluster} was restored from a copy of {an earlier time}.",
        action: REVIEW,
        remedy: &[Run("cluster recoveries acknowledge")],
    } example { "recoveries": [{ "cluster": "c", "time": 0, "source": "store", "losses": [], "needs_review": true, "chosen": 0 }] }
}

/// Whether the installation lacks writes that the backup store may have, so that a merge is due.
/// Other rules then hold back findings and remedies that the merge may resolve.
pub(super) fn has_diverged(seen: &Observation) -> bool {
    seen.reconciler.iter().any(|it| it.lost_writes.is_some() || !it.abandoned.is_empty())
        || seen.backup.iter().any(|it| it.is_retired)
}

fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(backup) = seen.backup.as_ref().filter(|it| it.is_retired) {
        // If these outdated credentials authenticate the database's records, the database is as old
        // as they are, and must catch up too.
        let option = seen.records.refused.is_empty().then_some("--catch-up");
        let finding = found.add(&CREDENTIALS_OUTDATED, &[]).because(backup.failure.as_ref());
        finding.action += " Add --catch-up if the database was rolled back with them. If a clone \
            has rotated them, choose another `backup.url`.";
        finding.then(Stop).then(Remedy::from(MERGE).with(option)).then(Start);
    }

    if let Some(state) = &seen.reconciler {
        histories(seen, state, found);
        merges(state, found);
    }

    for recovered in seen.recoveries.iter().filter(|it| it.needs_review) {
        let losses = Some(recovered.losses.join("; ")).filter(|it| !it.is_empty());
        let row = if losses.is_some() { &RESTORED_WITH_LOSSES } else { &RESTORED };
        found.add(row, &[&recovered.cluster, &format_time(recovered.time)]).because(losses);
    }
}

fn histories(seen: &Observation, state: &Reconciler, found: &mut Findings) {
    if let Some(cause) = &state.lost_writes {
        describe_loss(seen, state, cause, found.add(&DATABASE_LOST_WRITES, &[]));
    }
    for AbandonedChain { stream, folder, time, writer, .. } in &state.abandoned {
        let (time, writer) =
            (format_time(*time), writer.as_deref().unwrap_or("an earlier release"));
        let cause = format!(
            "it lacks writes up to {time} that the backup store has in {folder} from {writer}"
        );
        if stream == FILES {
            let finding = found.add(&CREDENTIALS_OUTDATED, &[]).because(Some(cause));
            finding.then(Stop).then(MERGE).then(Start);
        } else {
            let finding = found.add(&CLUSTER_LOST_WRITES, &[stream]).about_cluster(stream);
            describe_loss(seen, state, &cause, finding);
        }
    }
}

fn merges(state: &Reconciler, found: &mut Findings) {
    if state.conflicts > 0 {
        let cause = format!("their accounts include {}", state.conflict_accounts.join(", "));
        found.add(&MERGE_CONFLICTS, &[&state.conflicts]).because(Some(cause));
    }

    for directory in &state.merge_leftovers {
        let removal = Remedy::from(Run("backup remove-drill")).with([directory.as_str()]);
        found.add(&MERGE_LEFTOVER, &[]).because(Some(directory)).then(removal);
    }

    for generation in state.unexplained_generations.iter().map(u64::to_string) {
        let choices = [Run("restore accept-loss --generation"), Run("restore reopen")];
        found.add(&HISTORY_UNEXPLAINED, &[&generation]).choices =
            choices.map(|it| Remedy::from(it).with([generation.as_str()])).into();
    }
}

fn describe_loss(seen: &Observation, state: &Reconciler, cause: &str, finding: &mut Finding) {
    let Some(backup) = &seen.backup else {
        let action = "Without a backup store, nothing brings them back. Tell the tenants, then run \
                      `casemate-cloud restore accept-loss`.";
        finding.because(Some(cause)).advise(action).then(ACCEPT_LOSS).choices.clear();
        return;
    };

    let own = &seen.front_end;
    let started = format_time(seen.started.to_millis());
    let mut cause = format!("{cause}; this front end is {own}, and started at {started}");
    let is_clone = state.were_concurrent || backup.second_writer.is_some();
    if is_clone {
        cause += "; two copies of the installation seem to have run at the same time";
    }

    // A clone's writes must not be merged without a person's decision, so the remedy is only a dry
    // run.
    finding
        .because(Some(cause))
        .then(Remedy::from(MERGE).with(is_clone.then_some("--dry-run")));
}
