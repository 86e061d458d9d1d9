//! Findings about this front end, and about front ends that are missing or configured differently.

use casemate_secrets::Sealing;

use super::STALLED_BACKUP;
use crate::evidence;
use crate::finding::Findings;
use crate::observation::{Observation, Phase};
use crate::row::Alert::{Down, Page, Ticket, Unhealthy};
use crate::row::Answer::{No, NotAll, ReadOnly};
use crate::row::Claim::{Served, SurvivesTheft};
use crate::row::Step::{Run, Start};
use crate::row::section;
use crate::units::{duration, size};

/// Kubernetes restarts or replaces a pod well within this time. A pod that is absent for longer is
/// assumed to be no longer wanted, and is not reported.
const POD_ABSENCE_SECONDS_MAX: i64 = 15 * 60;
const SEARCH_LOG: &str =
    "Search the front end's log for the error, with `journalctl -u casemate-cloud`.";

section! {
    "Front ends",
    NOT_RUNNING("not_running", Unavailable, Down) {
        summary: "No front end runs with this configuration on this machine.",
        action: "Start it. Under systemd, `journalctl -u casemate-cloud` says why it stopped.",
        denies: &[(Served, No, "the service is not running")],
        explains: &[&["no_reconciler"]],
        remedy: &[Start],
    } example { "phase": "not_running", "reconciler": { "holder": null } }
    OPENING_DATABASE("opening_database", Unavailable, Unhealthy) {
        summary: "The service is opening its database.",
        action: "Wait.",
        denies: &[(Served, No, "the service is starting")],
        explains: &[STALLED_BACKUP],
    } example { "phase": "waiting_for_database" }
    AWAITING_SET_UP("awaiting_set_up", Unavailable, Unhealthy) {
        summary: "The service is waiting for its first service cluster.",
        action: "Wait a minute. If it stays so, fix the cause shown for service-1 or for maintenance.",
        denies: &[(Served, No, "the service is starting")],
        explains: &[STALLED_BACKUP],
    } example { "phase": "waiting_for_set_up" }
    LISTENER_FAILS("listener_fails", Critical, Page("ListenerFails", "2m")) {
        summary: "The front end cannot connect to its own listener.",
        action: "Check this machine's address and firewall, and `limits.connections`.",
        denies: &[(Served, No, "the listener does not answer")],
    } example { "listener_failure": "timed out" }
    CALLS_FAIL("calls_fail", Critical, Page("Errors", "5m")) {
        summary: "More than 5% of calls fail through faults of the service.",
        action: SEARCH_LOG,
        alert_suffix: "or sum by (job) (rate(casemate_cloud_requests_total{code=~\"InternalFailure|\
            KMSInternalException|CloudHsmInternalFailureException|InternalError|\
            DependencyTimeoutException|KeyUnavailableException|ServiceUnavailable\"}[5m])) \
            / sum by (job) (rate(casemate_cloud_requests_total[5m])) > 0.05",
        denies: &[(Served, NotAll, "calls fail")],
    } example { "calls": { "reads": { "succeeded": 90, "failed": 10 } } }
    WRITES_FAIL("writes_fail", Degraded, Page("Errors", "5m")) {
        summary: "More than 5% of writes fail through faults of the service.",
        action: SEARCH_LOG,
        denies: &[(Served, ReadOnly, "writes end in server errors")],
    } example { "calls": { "writes": { "succeeded": 8, "failed": 24 } } }
    FRONT_END_MISSING("front_end_missing", Warning, Ticket("FrontEndMissing", "5m")) {
        summary: "The front end {on another machine} hangs, was killed, or cannot reach the database.",
        action: "Run `casemate-cloud status` on its machine. If it cannot reach the database, \
            repair the network, because a restart would empty its caches. Otherwise restart it, or \
            start another in its place. If you have removed it for good, run \
            `casemate-cloud installation forget-standbys`.",
        choices: &[Run("installation forget-standbys")],
    } example { "missing_front_ends": { "c/1": 11 } }
    SETTINGS_DIFFER("settings_differ", Warning, Ticket("SettingsDiffer", "30m")) {
        summary: "The front ends differ in {a shared setting}.",
        action: "Set the same value in each cloud.toml, and restart those front ends.",
    } example { "front_ends": { "a/1": { "settings": { "kms": "2" } } } }
    CACHE_OVERFLOWS("cache_overflows", Warning, Ticket("CacheOverflows", "15m")) {
        summary: "Not all {records} fit in the cache, so some fail while the database is down.",
        action: "Raise `limits.preload_mib`, and restart the front end.",
    } example { "caches": { "keys": { "overflows": true } } }
    CREDENTIALS_UNSEALED("credentials_unsealed", Warning, Ticket("CredentialsUnsealed", "1h")) {
        summary: "The credentials are in plaintext, although this host has a sealing key.",
        action: "Run `casemate-cloud installation seal` as root.",
        denies: &[(SurvivesTheft, No, "the credentials are in plaintext")],
        remedy: &[Run("installation seal")],
    } example { "credentials_sealing": "bypassed" }
    RESTART_NEEDED("restart_needed", Warning, Ticket("RotationUnfinished", "1h")) {
        summary: "The credentials file has a new CA or recovery key, but this front end uses the former one.",
        action: "Give the file to every front end, and restart each, for example with \
            `systemctl restart casemate-cloud`.",
        explains: &[&["drill_missing", "recovery_key_changing"]],
    } example { "credentials_need_restart": true }
    ROTATION_UNFINISHED("rotation_unfinished", Warning, Ticket("RotationUnfinished", "1h")) {
        summary: "A rotation of the credentials is unfinished, so the old ones may still work.",
        action: "Unless it is running, run `casemate-cloud rotate credentials --resume`.",
        explains: &[&["drill_missing", "recovery_key_changing"]],
        remedy: &[Run("rotate credentials --resume")],
    } example { "rotating_credentials": true }
    DISK_LOW("disk_low", Warning, Ticket("DiskLow", "10m")) {
        summary: "The {front end's or an HSM's} disk has only {a tenth} free.",
        action: "Free or enlarge it. With a full disk, HSMs and SQLite reject writes.",
    } example { "disks": { "state": { "free": 9 } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let is_opening = seen.phase == Phase::WaitingForDatabase && seen.database.failure.is_none();
    for (row, applies) in [
        (&NOT_RUNNING, seen.phase == Phase::NotRunning),
        (&OPENING_DATABASE, is_opening),
        (&AWAITING_SET_UP, seen.phase == Phase::WaitingForSetUp),
        (&CREDENTIALS_UNSEALED, seen.credentials_sealing == Some(Sealing::Bypassed)),
        (&RESTART_NEEDED, seen.credentials_need_restart),
        (&ROTATION_UNFINISHED, seen.rotating_credentials),
    ] {
        if applies {
            found.add(row, &[]);
        }
    }

    found.add_failure(&LISTENER_FAILS, seen.listener_failure.as_ref());
    found.add_failure(&CALLS_FAIL, seen.calls.reads.excess().as_ref());
    found.add_failure(&WRITES_FAIL, seen.calls.writes.excess().as_ref());

    judge_peers(seen, found);
    for (key, groups) in seen.differing_settings() {
        let groups = Vec::from_iter(groups.values().map(|names| names.join(", ")));
        let cause = format!("one value on {}", groups.join("; another on "));
        found.add(&SETTINGS_DIFFER, &[&format!("`{key}`")]).because(Some(cause));
    }

    for (name, cache) in seen.caches.iter().filter(|(_, cache)| cache.overflows) {
        let mut cause = format!("{} are loaded", cache.entries);
        cause.extend(
            cache.affected_owner.iter().map(|it| format!(", but not all of those of {it}")),
        );
        found.add(&CACHE_OVERFLOWS, &[&name.replace('_', " ")]).because(Some(cause));
    }

    for (name, disk) in seen.disks.iter().filter(|(_, disk)| disk.free < disk.size / 10) {
        found.add(&DISK_LOW, &[name, &size(disk.free)]);
    }
}

fn judge_peers(seen: &Observation, found: &mut Findings) {
    // If this front end cannot renew its own lease either, the database may be at fault, and the
    // other front ends' expired leases prove nothing.
    if !evidence::FRONT_ENDS.is_recent(seen) || !seen.front_ends.contains_key(&seen.front_end) {
        return;
    }

    for (name, &seconds) in &seen.missing_front_ends {
        let is_gone = seen.has_pods() && seconds > POD_ABSENCE_SECONDS_MAX;
        if !is_gone && !seen.front_ends.contains_key(name) {
            let cause = format!("it has not renewed its lease for {}", duration(seconds));
            found.add(&FRONT_END_MISSING, &[name]).because(Some(cause));
        }
    }
}
