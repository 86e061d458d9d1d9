//! Findings about the reconciler: whether it runs, what it cannot repair without help, and whether
//! deletions are paused.

use casemate_control_plane::{Obstacle, Remedy};

use super::continuity::has_diverged;
use super::{STALLED_BACKUP, STALLED_WORK, pool};
use crate::finding::Findings;
use crate::observation::{Observation, Phase, Reconciler, is_customers};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::No;
use crate::row::Claim::Safe;
use crate::row::Step::{Run, Start};
use crate::row::{Row, section};

const PASS_AGE_SECONDS: i64 = 900;
/// For this long after its start, a front end does not report a missing reconciler, because it is
/// about to take the reconciler's lease itself.
const LEASE_GRACE_SECONDS: i64 = 10;
const BY_CAUSE: &str = "The repair depends on the cause.";

section! {
    "Maintenance",
    NO_RECONCILER("no_reconciler", Critical, Page("NoReconciler", "2m")) {
        summary: "No front end runs the reconciler.",
        action: "Start a front end. Until then, no HSM is restarted or replaced.",
        explains: &[STALLED_BACKUP, STALLED_WORK, &["hsm_down", "no_majority"]],
        remedy: &[Start],
    } example { "reconciler": { "holder": null } }
    MAINTENANCE_STUCK("maintenance_stuck", Critical, Page("MaintenanceStuck", "1m")) {
        summary: "Maintenance of {a cluster} is stuck.",
        action: "Restart this front end.",
    } example { "reconciler": { "jobs": [{ "name": "service-1", "last_pass": 0 }] } }
    MAINTENANCE_FAILS("maintenance_fails", Warning, Ticket("MaintenanceFails", "10m")) {
        summary: "Maintenance of {a cluster} fails.",
        action: "Fix the cause; the step is retried.",
    } example { "reconciler": { "jobs": [{ "name": "service-1", "failure": "start" }] } }
    SERVICE_BLOCKED("service_blocked", Critical, Ticket("MaintenanceBlocked", "5m")) {
        summary: "Maintenance of {a service cluster} is blocked.",
        action: BY_CAUSE,
        explains: &[&["cluster_down", "no_majority", "hsm_down", "zone_exposed"]],
    } example { "reconciler": { "blocked": [{ "cluster": "service-1", "reason": "majority_lost", "message": "", "action": "", "remedy": [] }] } }
    MAINTENANCE_BLOCKED("maintenance_blocked", Warning, Ticket("MaintenanceBlocked", "5m")) {
        summary: "Maintenance of {a cluster} is blocked.",
        action: BY_CAUSE,
        explains: &[&["hsm_down", "customer_backup_lags", "key_store_down"]],
    } example { "reconciler": { "blocked": [{ "cluster": "service-1", "reason": "no_capacity", "message": "", "action": "", "remedy": [] }] } }
    RECIPIENT_STUCK("recipient_stuck", Critical, Ticket("MaintenanceBlocked", "5m")) {
        summary: "{A cluster} still encrypts its backups for a former key.",
        action: "Name the current key on the pool's hosts.",
        denies: &[(Safe, No, "backups need a former key")],
    } example { "reconciler": { "blocked": [{ "cluster": "service-1", "reason": "recipient_stuck", "message": "", "action": "", "remedy": [] }] } }
    ZONE_EXPOSED("zone_exposed", Warning, Ticket("ZoneExposed", "30m")) {
        summary: "{A cluster} would not survive the loss of a zone.",
        action: BY_CAUSE,
    } example { "reconciler": { "exposed": [{ "cluster": "cluster-a", "reason": "zone_exposed", "message": "", "action": "", "remedy": [] }] } }
    UNKNOWN_HSMS("unknown_hsms", Warning, Ticket("UnknownHsms", "10m")) {
        summary: "The database does not know some HSMs.",
        action: "Restore a newer database, or go on with `casemate-cloud cluster adopt`.",
    } example { "reconciler": { "unknown_daemons": ["d"] } }
    TIME_JUMPED("time_jumped", Warning, Ticket("ClockAlarm", "1m")) {
        summary: "Deletions are paused after a long stop or a jump of the clocks.",
        action: "If the date and time are right, run `casemate-cloud deletions resume`. Otherwise \
            correct the clocks, because that command lets imported material and backups expire.",
        choices: &[Run("deletions resume")],
    } example { "reconciler": { "clock_alarm": "jumped", "clocks_agree": true } }
    DELETIONS_SUSPENDED("deletions_suspended", Warning, Ticket("DeletionsSuspended", "1h")) {
        summary: "Deletions are suspended.",
        action: "Review the cause, then run `casemate-cloud deletions resume`.",
        remedy: &[Run("deletions resume")],
    } example { "reconciler": { "deletions_suspended": "restored" } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let Some(state) = &seen.reconciler else { return };
    let is_new = seen.phase != Phase::NotRunning && seen.age(seen.started) < LEASE_GRACE_SECONDS;
    if state.holder.is_none() && seen.database.failure.is_none() && !is_new {
        found.add(&NO_RECONCILER, &[]);
    }

    for job in &state.jobs {
        if job.failure.is_some() && !job.blocked {
            let finding = found.add(&MAINTENANCE_FAILS, &[&job.name]);
            finding.because(job.failure.as_ref()).about_cluster(&job.name);
        } else if seen.age(job.last_pass) > PASS_AGE_SECONDS {
            found.add(&MAINTENANCE_STUCK, &[&job.name]);
        }
    }

    found.add_failure(&TIME_JUMPED, state.clock_alarm.as_ref().filter(|_| state.clocks_agree));
    let suspension = state.deletions_suspended.as_ref().filter(|_| !has_diverged(seen));
    found.add_failure(&DELETIONS_SUSPENDED, suspension);

    for obstacle in &state.blocked {
        // A service cluster that only lacks a host still serves, and other findings report how
        // well.
        let is_mild = is_customers(&obstacle.cluster) || obstacle.reason == "no_capacity";
        let row = match obstacle.reason.as_str() {
            "recipient_stuck" => &RECIPIENT_STUCK,
            _ if is_mild => &MAINTENANCE_BLOCKED,
            _ => &SERVICE_BLOCKED,
        };
        add_obstacle(seen, row, obstacle, found);
    }
    for obstacle in &state.exposed {
        add_obstacle(seen, &ZONE_EXPOSED, obstacle, found);
    }
    unknown_daemons(state, found);
}

fn add_obstacle(seen: &Observation, row: &'static Row, obstacle: &Obstacle, found: &mut Findings) {
    let Obstacle { cluster, message, action, remedy, .. } = obstacle;
    let finding = found.add(row, &[cluster]).because(Some(message)).advise(action);
    finding.about_cluster(cluster).remedy.clone_from(remedy);
    if let [Remedy::AddHost { zone }] = remedy[..] {
        pool::offer_release(seen, Some(zone), finding);
    }
}

fn unknown_daemons(state: &Reconciler, found: &mut Findings) {
    if state.unknown_daemons.is_empty() {
        return;
    }

    let finding = found.add(&UNKNOWN_HSMS, &[]).because(Some(state.unknown_daemons.join(", ")));
    finding.remedy.clone_from(&state.unknown_remedy);
    let commands = state.unknown_remedy.iter().map(|step| format!("`{step}`"));
    if let Some(commands) = commands.reduce(|all, next| format!("{all}, {next}")) {
        finding.advise(format!("Restore a newer database, or go on with {commands}."));
    }
    finding.action += " Give up a daemon only if its cluster has all its keys.";
}
