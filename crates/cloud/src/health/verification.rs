//! Findings of the continuous checks: that every key has its material, and that the store returns
//! the newest backup.

use casemate_control_plane::Remedy;
use casemate_kms::LocationCheck;

use super::continuity::{has_diverged, merge};
use super::finding::{Findings, Severity};
use super::observation::{Observation, Phase};

/// A front end that has just started is about to run both checks.
const START_SECONDS: i64 = 120;
const READ_BACK_AGE_SECONDS: i64 = 90 * 60;

fn acknowledge() -> Remedy {
    Remedy::run(&["check", "keys", "--acknowledge"])
}

fn has_had_time(seen: &Observation) -> bool {
    seen.phase == Phase::Serving && seen.age(seen.started) > START_SECONDS
}

pub(super) fn is_key_check_overdue(seen: &Observation) -> bool {
    has_had_time(seen) && seen.checks.iter().any(|it| it.keys.is_overdue(it.time))
}

pub(super) fn is_read_back_overdue(seen: &Observation) -> bool {
    let (Some(checks), Some(backup)) = (&seen.checks, &seen.backup) else { return false };
    let age = checks.age(backup.read_back.completed);
    has_had_time(seen) && age.is_none_or(|age| age > READ_BACK_AGE_SECONDS)
}

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(backup) = &seen.backup {
        let cause = backup.read_back.failure.as_ref();
        let action =
            "Check the backup store and its disks. Then run `casemate-cloud backup drill`.";
        if is_read_back_overdue(seen) {
            found.add(Severity::Critical, "The read-back of the backup is overdue.", cause, action);
        } else if cause.is_some() {
            found.add(Severity::Warning, "The read-back of the backup failed.", cause, action);
        }
    }
    if seen.store_beside_hsms {
        let summary =
            "The backup store is on the HSMs' file system, so one loss or rollback takes both.";
        found.add(Severity::Warning, summary, None, "Point `backup.url` at another machine.");
    }
    let Some(keys) = seen.checks.as_ref().map(|it| &it.keys) else { return };
    if is_key_check_overdue(seen) {
        let action = "Fix the cause, which `casemate-cloud check keys` shows too. Until then, no backup expires.";
        found.add(
            Severity::Critical,
            "The check of the keys is overdue.",
            keys.failure.as_ref(),
            action,
        );
    }
    // An acknowledgement covers all differences, so it is offered only when no merge can help.
    let is_unsearched = |it: &LocationCheck| it.is_service && it.missing > it.not_found;
    let may_acknowledge = !has_diverged(seen) && !keys.locations.iter().any(is_unsearched);
    for check in &keys.locations {
        let LocationCheck { location, missing, unknown, .. } = check;
        let example = check.example.as_ref().map(|arn| format!("one of them belongs to {arn}"));
        if *missing > 0 {
            let severity = if check.is_service { Severity::Critical } else { Severity::Warning };
            let summary = format!("{location} lacks {missing} key materials, so their keys fail.");
            let finding = found.add(severity, summary, example.as_ref(), advice(check));
            if may_acknowledge {
                finding.then(acknowledge());
            } else if is_unsearched(check) && !has_diverged(seen) {
                finding.then(merge());
            }
        } else if *unknown > 0 && may_acknowledge {
            let summary = format!("{location} has {unknown} key materials without a record.");
            let action = "The database lost their records, or a front end crashed while it created \
                them. `casemate-cloud check keys` lists them. Keep them with --acknowledge, or destroy \
                them with --release.";
            found.add(Severity::Warning, summary, example.as_ref(), action).then(acknowledge());
        }
        if let Some(cause) = check.failure.as_ref().filter(|_| check.failed_before) {
            let summary = format!("The keys of {location} cannot be checked.");
            let action = "Its owner must repair this custom key store, or disconnect it.";
            found.add(Severity::Warning, summary, Some(cause), action);
        }
    }
}

const fn advice(check: &LocationCheck) -> &'static str {
    if !check.is_service {
        "Tell the store's owner, who can replicate them from a clone of a backup. Then run \
         `casemate-cloud check keys --acknowledge`."
    } else if check.missing > check.not_found {
        "`casemate-cloud check keys` lists them, and `casemate-cloud restore merge` searches \
         the backups. Until then, no backup expires."
    } else {
        "No backup has them. Tell the owners of the keys that `casemate-cloud check keys` lists, then \
         run `casemate-cloud check keys --acknowledge`."
    }
}
