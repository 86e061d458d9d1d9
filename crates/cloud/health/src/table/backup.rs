//! Findings about the backup: whether it is current, stored apart from the HSMs, and proven to
//! restore.

use casemate_backup::{FILES, FormerStore, METADATA, OtherStores};
use casemate_control_plane::Remedy;
use casemate_control_plane::copies::format_time;

use super::STALLED_BACKUP;
use crate::finding::Findings;
use crate::observation::{Backup, Observation, is_customers};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::{No, NotAll, Unknown};
use crate::row::Claim::Safe;
use crate::row::Step::{Run, RunWithKey};
use crate::row::{Step, section};
use crate::units::behind;

const LAG_SECONDS_MAX: f64 = 300.0;
const DRILL_AGE_SECONDS_MAX: i64 = 365 * 86_400;
const CHECK: &str = "Check the backup store, its credentials and the network to it.";
const CHECK_DISKS: &str =
    "Check the backup store and its disks. Then run `casemate-cloud backup drill`.";
const GIVE_UP: Step = Run("backup move --give-up");
const NAME_RECIPIENTS: &str = "casemate cluster name-recipients RECOVERY_PUBLIC_KEY \
    --customer-key CUSTOMER_KEY --customer-cert CUSTOMER_CERTIFICATE";

section! {
    "The backup",
    NO_BACKUP_STORE("no_backup_store", Warning, Ticket("NoBackupStore", "1h")) {
        summary: "There is no backup store, so losing this machine's disks loses all keys.",
        action: "Set `url` in the `[backup]` table.",
        denies: &[(Safe, No, "there is no backup store")],
    } example { "backup": null }
    SECOND_WRITER("second_writer", Critical, Page("SecondWriter", "1m")) {
        summary: "Another installation writes to the backup store.",
        action: "Stop one of the two, or give it a store of its own. Then run `casemate-cloud \
            backup claim` on the other, and merge or discard the stopped one's writes. For tests, \
            make a copy with `casemate-cloud restore copy`.",
        denies: &[(Safe, No, "the backup store has a second writer")],
        choices: &[Run("backup claim")],
    } example { "backup": { "second_writer": "b" } }
    STORE_MOVED("store_moved", Critical, Page("BackupStoreMoved", "15m")) {
        summary: "The backup store has moved, and this installation still uses the former one.",
        action: "Set `[backup]` to the new store on every front end, and restart them. If this \
            installation was rolled back, a finding then names the writes that it lacks. Nothing is \
            deleted meanwhile. If the move is cancelled or the new store is lost, run \
            `casemate-cloud backup move --give-up`.",
        denies: &[(Safe, No, "the backup store has moved")],
        choices: &[GIVE_UP],
    } example { "backup": { "other_stores": { "moved_to": "s3://new" } } }
    STORE_MOVE_UNVERIFIED("store_move_unverified", Warning, Ticket("BackupStoreMoved", "15m")) {
        summary: "The backup store has a mark of a move that cannot be verified.",
        action: "Find out whether another store has later backups, and set `backup.url` to that. \
            Nothing is deleted meanwhile. If there is none, run `casemate-cloud backup move --give-up`.",
        denies: &[(Safe, Unknown, "the backup store may have moved")],
        choices: &[GIVE_UP],
    } example { "backup": { "other_stores": { "unverified_move": "changed" } } }
    STORE_REPLACED("store_replaced", Warning, Ticket("BackupStoreMoved", "15m")) {
        summary: "The backup store is not the one that this installation has used before.",
        action: "Mount the former store, or restore its bucket. Nothing is deleted meanwhile. \
            If the former store is lost, or was only an empty mount point, run \
            `casemate-cloud backup move --give-up`.",
        denies: &[(Safe, Unknown, "a former backup store may have later writes")],
        choices: &[GIVE_UP],
    } example { "backup": { "other_stores": { "former": [{ "url": "file:///a", "is_replaced": true }] } } }
    STORE_UNMARKED("store_unmarked", Warning, Ticket("BackupStoreMoved", "15m")) {
        summary: "A former backup store does not name the present one.",
        action: "Make it reachable, and mark it (see \"Move the backup store\" in the manual), or a \
            rollback or a restore would take it for the current one. Nothing is deleted meanwhile. \
            If it is lost, or was the present server under a name that is gone, or another \
            installation uses it, run `casemate-cloud backup move --give-up`.",
        denies: &[(Safe, Unknown, "a former backup store is unaccounted for")],
    } example { "backup": { "other_stores": { "former": [{ "url": "file:///a" }] } } }
    BACKUP_FAILS("backup_fails", Critical, Page("BackupBehind", "5m")) {
        summary: "Backups fail.",
        action: CHECK,
        denies: &[(Safe, No, "the backup fails")],
        explains: &[STALLED_BACKUP, &["read_back_failed", "events_not_archived", "drill_failed"]],
    } example { "backup": { "failure": "missing", "streams": { "metadata": { "lag_seconds": null } } } }
    BACKUP_BEHIND("backup_behind", Critical, Page("BackupBehind", "1m")) {
        summary: "The backup of {the service's data} is {more than 5 minutes behind}.",
        action: CHECK,
        denies: &[(Safe, No, "the backup is not current")],
    } example { "backup": { "streams": { "metadata": { "lag_seconds": 301 } } } }
    BACKUP_LAGS("backup_lags", Warning, Ticket("BackupBehind", "15m")) {
        summary: "The backup of {the service's data} is {more than 10 s behind}.",
        action: CHECK,
        denies: &[(Safe, Unknown, "the backup may lack the last writes")],
    } example { "backup": { "streams": { "metadata": { "lag_seconds": 11 } } } }
    CUSTOMER_BACKUP_LAGS("customer_backup_lags", Warning, Ticket("CustomerBackupBehind", "1h")) {
        summary: "The backup of {a tenant's cluster} is {more than 10 s behind}.",
        action: "Check that cluster's HSMs and the store.",
        denies: &[(Safe, Unknown, "the backup of a tenant's cluster may lack its last writes")],
    } example { "backup": { "streams": { "cluster-a": { "lag_seconds": 11 } } } }
    CLUSTER_WITHOUT_BACKUP("cluster_without_backup", Warning, Ticket("ClusterWithoutBackup", "1h")) {
        summary: "{A tenant's cluster} has no backup.",
        action: "Ask its owner to name a recovery key.",
        denies: &[(Safe, NotAll, "a cluster has no backup")],
    } example { "reconciler": { "without_recipient": ["cluster-a"] } }
    TENANT_BACKUPS_DAMAGED("tenant_backups_damaged", Warning, Ticket("TenantBackupsDamaged", "5m")) {
        summary: "The database holds damaged backups of {an account}.",
        action: "Check the database's disks. Tell the tenant that these backups cannot be restored, \
            and to delete them. The reconciler takes a new backup of their cluster.",
    } example { "reconciler": { "damaged_backups": { "111122223333": ["backup-a"] } } }
    READ_BACK_OVERDUE("read_back_overdue", Critical, Page("CheckOverdue", "15m")) {
        summary: "The read-back of the backup is overdue.",
        action: CHECK_DISKS,
        denies: &[(Safe, Unknown, "there is no recent read-back of the backup")],
    } example { "backup": { "read_back": { "completed": 0 } } }
    READ_BACK_FAILED("read_back_failed", Warning, Ticket("BackupDamaged", "5m")) {
        summary: "The read-back of the backup failed.",
        action: CHECK_DISKS,
        alert_suffix: "or on (job, instance) casemate_cloud_backup_read_back_failed == 1",
        denies: &[(Safe, No, "the backup cannot be read back")],
    } example { "backup": { "read_back": { "failure": "changed" } } }
    BACKUPS_ERASED("backups_erased", Warning, Ticket("BackupsErased", "0s")) {
        summary: "The backup store has lost older backups.",
        action: "Remove what deletes them, such as a lifecycle rule of the bucket. Then run \
            `casemate-cloud backup acknowledge-loss`.",
        by_hand: Some("remove what deletes them"),
        remedy: &[Run("backup acknowledge-loss")],
    } example { "restorable": { "erased": [0, 5_000] } }
    FULL_BACKUP_OVERDUE("full_backup_overdue", Warning, Ticket("FullBackupOverdue", "1h")) {
        summary: "The full backup of {a cluster or the service's data} is overdue.",
        action: "Fix the cause. Until then, a restore needs objects whose lock may end, and deleted \
            keys stay in the store.",
    } example { "backup": { "streams": { "metadata": { "overdue": "it is 9 days old" } } } }
    RETENTION_FAILS("retention_fails", Warning, Ticket("RetentionFails", "1h")) {
        summary: "Expired backups stay in the store, and so do the deleted keys in them.",
        action: "Let the store's credentials delete objects. If the store must keep them, set \
            `backup.retention_days` to its own period, or to 0.",
    } example { "backup": { "retention_failure": "denied" } }
    STORE_BESIDE_HSMS("store_beside_hsms", Warning, Ticket("StoreBesideHsms", "1h")) {
        summary: "The backup store is on the HSMs' disk, so one loss or rollback takes both.",
        action: "If the store belongs on a share, mount that. Otherwise move the backup to another \
            machine: see \"Move the backup store\" in the manual.",
        denies: &[(Safe, No, "the backup shares the HSMs' disk")],
    } example { "store_beside_hsms": true }
    KEY_IN_STORE("recovery_key_in_store", Warning, Ticket("RecoveryKeyInStore", "5m")) {
        summary: "A recovery key is inside the backup store, and the two together reveal every key.",
        action: "Move the file offline. If anybody else could read the store or a copy of it, see \
            \"After a leak\" in the manual.",
    } example { "keys_in_store": ["/mnt/backup/recovery.key"] }
    STORE_UNLOCKED("store_unlocked", Warning, Ticket("StoreUnlocked", "1h")) {
        summary: "The {backup or trail} store has Object Lock without a default retention, so no upload is locked.",
        action: "Give the bucket a default retention of at least 30 days. That locks only later \
            uploads, so for the backup store then run `casemate-cloud backup claim`, which uploads \
            full backups.",
    } example { "unlocked_stores": ["backup"] }
    STORE_UNSUPPORTED("store_unsupported", Warning, Ticket("StoreUnsupported", "1h")) {
        summary: "The {backup or trail} store does not support If-None-Match.",
        action: "Use an S3 server with conditional writes, or a directory.",
    } example { "unsupported_stores": { "backup": "ignored" } }
    RECOVERY_KEY_CHANGING("recovery_key_changing", Warning, Ticket("RotationUnfinished", "1h")) {
        summary: "The newest backup still needs the former recovery key.",
        action: "Keep that key, and wait. If this lasts, give every front end the current \
            credentials, and restart it.",
        denies: &[(Safe, Unknown, "the backup needs the former recovery key")],
        explains: &[&["drill_missing"]],
    } example { "backup": { "streams": { "service-1": { "needs_other_key": true } } } }
    DRILL_FAILED("drill_failed", Warning, Ticket("DrillNeeded", "1h")) {
        summary: "The last drill failed.",
        action: "Fix the cause, and repeat `casemate-cloud backup drill`. If the recovery key is \
            lost, rotate it now.",
        denies: &[(Safe, No, "the last drill failed")],
        remedy: &[RunWithKey("backup drill")],
    } example { "checks": { "drill_failure": "another key" } }
    DRILL_MISSING("drill_missing", Warning, Ticket("DrillNeeded", "1d")) {
        summary: "No drill has passed with the current recovery key.",
        action: "Run `casemate-cloud backup drill` with your offline copy of the key. If the key is \
            lost, rotate it now.",
        denies: &[(Safe, Unknown, "the recovery key is untested")],
        remedy: &[RunWithKey("backup drill")],
    } example { "checks": { "is_key_untested": true } }
    DRILL_OVERDUE("drill_overdue", Warning, Ticket("DrillNeeded", "1d")) {
        summary: "The last drill is more than a year old.",
        action: "Run `casemate-cloud backup drill` with your offline copy of the key. If the key is \
            lost, rotate it now.",
        remedy: &[RunWithKey("backup drill")],
    } example { "checks": { "last_drill": -31_526_001_000_i64 } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    for cluster in seen.reconciler.iter().flat_map(|it| &it.without_recipient) {
        let command = NAME_RECIPIENTS.split(' ').map(str::to_owned).collect();
        found
            .add(&CLUSTER_WITHOUT_BACKUP, &[cluster])
            .because(Some("Its owner has named no recovery key"))
            .advise(format!("Ask its owner to run `{NAME_RECIPIENTS}`."))
            .then(Remedy::AskCustomer { command });
    }

    for (account, ids) in seen.reconciler.iter().flat_map(|it| &it.damaged_backups) {
        let finding = found.add(&TENANT_BACKUPS_DAMAGED, &[&format!("the account {account}")]);
        finding.because(Some(ids.join(", ")));
    }

    if let Some(backup) = &seen.backup {
        other_stores(&backup.other_stores, found);
        shipping(backup, found);
        proofs(seen, backup, found);
    } else if !seen.is_copy {
        found.add(&NO_BACKUP_STORE, &[]);
    }

    for (name, cause) in &seen.unsupported_stores {
        found.add(&STORE_UNSUPPORTED, &[name]).because(Some(cause));
    }
    for name in &seen.unlocked_stores {
        found.add(&STORE_UNLOCKED, &[name]);
    }
    if !seen.keys_in_store.is_empty() {
        found.add(&KEY_IN_STORE, &[]).because(Some(seen.keys_in_store.join(", ")));
    }
}

fn other_stores(others: &OtherStores, found: &mut Findings) {
    let moved = others.moved_to.as_ref().map(|url| format!("it names {url} as its successor"));
    found.add_failure(&STORE_MOVED, moved.as_ref());
    found.add_failure(&STORE_MOVE_UNVERIFIED, others.unverified_move.as_ref());

    if let Some(FormerStore { url, .. }) = others.former.iter().find(|it| it.is_replaced) {
        let cause = format!("{url} lacks the claims that this database had made there");
        found.add(&STORE_REPLACED, &[]).because(Some(cause));
    }

    for FormerStore { url, server, obstacle, .. } in
        others.former.iter().filter(|it| !it.is_replaced)
    {
        let name = server.as_ref().map_or_else(|| url.clone(), |it| format!("{url} at {it}"));
        let cause = obstacle.as_ref().map_or_else(|| name.clone(), |it| format!("{name}: {it}"));
        let mark = Remedy::from(Run("backup move --from")).with([url.as_str()]);
        found.add(&STORE_UNMARKED, &[]).because(Some(cause)).choices = vec![mark, GIVE_UP.into()];
    }
}

fn shipping(backup: &Backup, found: &mut Findings) {
    if backup.second_writer.is_some() {
        found.add_failure(&SECOND_WRITER, backup.second_writer.as_ref());
    } else if !backup.is_retired {
        found.add_failure(&BACKUP_FAILS, backup.failure.as_ref());
    }

    // If the whole store fails, that is reported above, and not again as a failure of retention.
    let retention = backup.retention_failure.as_ref().filter(|_| backup.failure.is_none());
    found.add_failure(&RETENTION_FAILS, retention);

    for (name, stream) in &backup.streams {
        if let Some(cause) = stream.overdue.as_ref().filter(|_| stream.is_current()) {
            found.add(&FULL_BACKUP_OVERDUE, &[name]).because(Some(cause));
        }

        let row = match is_customers(name) {
            true if !stream.is_current() => &CUSTOMER_BACKUP_LAGS,
            false if stream.lag() > LAG_SECONDS_MAX => &BACKUP_BEHIND,
            false if !stream.is_current() || stream.failure.is_some() => &BACKUP_LAGS,
            _ => continue,
        };
        let finding =
            found.add(row, &[name, &behind(stream.lag())]).because(stream.failure.as_ref());
        if name != METADATA && name != FILES {
            finding.about_cluster(name);
        }
    }
}

/// Raises the findings about whether the backup can be restored: read-backs, drills, lost backups
/// and the store's location.
fn proofs(seen: &Observation, backup: &Backup, found: &mut Findings) {
    let failure = backup.read_back.failure.as_ref();
    if seen.has_settled() && seen.checks.is_some() && !seen.has_recent_read_back() {
        found.add(&READ_BACK_OVERDUE, &[]).because(failure);
    } else {
        found.add_failure(&READ_BACK_FAILED, failure);
    }

    if let Some((from, until)) = seen.restorable.erased {
        let (from, until) = (format_time(from), format_time(until));
        let cause = format!("no time from {from} to {until} can be restored any more");
        found.add_failure(&BACKUPS_ERASED, Some(&cause));
    }

    // A stream that lags already has a finding for that.
    let waiting = backup.streams.iter().filter(|(_, it)| it.needs_other_key && it.is_current());
    if let Some(names) = waiting.map(|it| it.0.clone()).reduce(|all, it| format!("{all}, {it}")) {
        let cause = format!("the current key does not open {names}");
        found.add(&RECOVERY_KEY_CHANGING, &[]).because(Some(cause));
    }

    if seen.store_beside_hsms {
        found.add(&STORE_BESIDE_HSMS, &[]);
    }

    let Some(checks) = &seen.checks else { return };
    let age = checks.age(checks.last_drill.max(checks.last_restore));
    if checks.drill_failure.is_some() {
        found.add_failure(&DRILL_FAILED, checks.drill_failure.as_ref());
    } else if checks.is_key_untested {
        found.add(&DRILL_MISSING, &[]);
    } else if age.is_some_and(|it| it > DRILL_AGE_SECONDS_MAX) {
        found.add(&DRILL_OVERDUE, &[]);
    }
}
