//! Judges an observation: what is wrong, how badly, and what the operator should do.
//!
//! The thresholds are those of `packaging/prometheus/casemate-cloud.rules.yml`.

use casemate_control_plane::Remedy;
use casemate_control_plane::copies::format_time;
use casemate_control_plane::sealed_credentials::Sealing;

pub(crate) use super::finding::{Finding, Severity};
use super::finding::{Findings, Subject};
use super::observation::{Members, Observation, Phase, is_customers};
use super::summary::{behind, duration, size};
use super::{
    agreement, caches, continuity, dependencies, network, obstacles, outages, proxies, records,
    verification,
};

/// It has no alert, because one slow upload exceeds it.
const RECOVERY_POINT_SECONDS: f64 = 10.0;
pub(super) const BACKUP_LAG_SECONDS: f64 = 300.0;
const UNSHIPPED_SECONDS: i64 = 3600;
const PASS_AGE_SECONDS: i64 = 900;
const CERTIFICATE_SECONDS: i64 = 14 * 86_400;
/// A leaf certificate of an HSM is short-lived, and is renewed well before this.
const HSM_CERTIFICATE_SECONDS: i64 = 3 * 86_400;
/// How long `/readyz` waits for a service cluster, so that a rolling restart loses no calls.
const READY_GRACE_SECONDS: i64 = 30;
/// A front end that has just started is about to take the reconciler's lease.
const LEASE_GRACE_SECONDS: i64 = 10;

const NOT_RUNNING: &str = "No front end runs with this configuration on this machine.";

type Judge = fn(&Observation, &mut Findings);

const JUDGES: &[Judge] = &[
    continuity::empty_database,
    front_end,
    database,
    agreement::judge,
    caches::judge,
    records::judge,
    service_clusters,
    proxies::judge,
    reconciler,
    continuity::judge,
    obstacles::judge,
    outages::judge,
    network::judge,
    backup,
    dependencies::judge,
    verification::judge,
    recoveries,
    credentials,
    events,
    resources,
];

/// The most severe come first.
pub(crate) fn of(seen: &Observation) -> Vec<Finding> {
    if let Some(stage) = seen.hand_over {
        return continuity::hand_over(stage).0;
    }
    let mut found = Findings::default();
    for judge in JUDGES {
        judge(seen, &mut found);
    }
    outages::attribute(seen, &mut found.0);
    found.0.sort_by_key(|finding| finding.severity);
    found.0
}

pub(crate) fn is_healthy(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.severity != Severity::Unavailable)
}

/// Whether a load balancer should send calls here. A fault of a service cluster affects all front
/// ends alike, and so is no reason to hide one.
pub(crate) fn is_ready(seen: &Observation, findings: &[Finding]) -> bool {
    let refusing = seen.events.iter().any(|it| it.refuses_when_full && it.log.failure.is_some());
    let works = seen.database.open && !seen.database.too_stale && !refusing;
    is_healthy(findings) || works && seen.age(seen.started) >= READY_GRACE_SECONDS
}

fn front_end(seen: &Observation, found: &mut Findings) {
    if seen.credentials_sealing == Some(Sealing::Bypassed) {
        let summary = "The credentials are in plaintext, although this host has a sealing key.";
        let action = "Run `casemate-cloud installation seal-credentials` as root.";
        found
            .add(Severity::Warning, summary, None, action)
            .then(Remedy::run(&["installation", "seal-credentials"]));
    }
    let (summary, action) = match seen.phase {
        Phase::NotRunning => {
            let action =
                "Start it. Under systemd, `journalctl -u casemate-cloud` says why it stopped.";
            found
                .add(Severity::Unavailable, NOT_RUNNING, None, action)
                .then(Remedy::StartFrontEnds);
            return;
        }
        Phase::WaitingForDatabase if seen.database.failure.is_none() => {
            ("The service is opening its database.", "Wait.")
        }
        Phase::WaitingForSetUp => (
            "The service is waiting for its first service cluster.",
            "Wait a minute. If it stays so, fix the cause shown for service-1 or for maintenance.",
        ),
        Phase::WaitingForDatabase | Phase::Serving => return,
    };
    found.add(Severity::Unavailable, summary, None, action);
}

fn database(seen: &Observation, found: &mut Findings) {
    let database = &seen.database;
    let (failure, action) = (
        database.failure.as_ref(),
        "Check the database server, its disk and the network to it. The front end reconnects by \
         itself.",
    );
    if database.too_stale || failure.is_some() && !database.open {
        found.add(Severity::Unavailable, "The service cannot reach its database.", failure, action);
    } else if failure.is_some() {
        found.add(Severity::Degraded, "The service cannot write to its database.", failure, action);
    }
    for warning in &database.warnings {
        let action = "Add sslmode=verify-full and sslrootcert to the database URL.";
        found.add(Severity::Warning, "The database connection is weak.", Some(warning), action);
    }
}

fn service_clusters(seen: &Observation, found: &mut Findings) {
    const REPAIR: &str = "Bring the HSMs back with their disks; the reconciler restarts them. If \
        most disks are lost, stop the front ends and run `casemate-cloud cluster recover`, which \
        restores the cluster.";
    for (name, cluster) in &seen.service_clusters {
        let members = cluster.members.as_ref();
        let cause = members.and_then(|members| members.cause.as_ref());
        let (severity, summary, action) = match members {
            _ if cluster.serving == Some(false) => (
                Severity::Unavailable,
                format!("The service cluster {name} does not answer."),
                REPAIR,
            ),
            Some(Members { set_up: false, .. }) => {
                let summary = format!("The service cluster {name} is not set up yet.");
                (Severity::Warning, summary, "Wait, or fix the cause.")
            }
            Some(Members { has_majority: false, .. }) => {
                (Severity::Degraded, format!("The service cluster {name} has no majority."), REPAIR)
            }
            Some(Members { healthy, wanted, .. }) if healthy < wanted => (
                Severity::Warning,
                format!("{name} has {healthy} of {wanted} healthy HSMs."),
                "The reconciler restarts or replaces them. If this lasts, fix the cause.",
            ),
            _ => continue,
        };
        found.add(severity, summary, cause, action).about(Subject::Cluster(name.clone()));
    }
}

fn reconciler(seen: &Observation, found: &mut Findings) {
    let Some(reconciler) = &seen.reconciler else { return };
    let is_new = seen.phase != Phase::NotRunning && seen.age(seen.started) < LEASE_GRACE_SECONDS;
    if reconciler.holder.is_none() && seen.database.failure.is_none() && !is_new {
        let action = "Start a front end. Until then, no HSM is restarted or replaced.";
        found
            .add(Severity::Critical, "No front end runs the reconciler.", None, action)
            .then(Remedy::StartFrontEnds)
            .follows_from = (seen.phase == Phase::NotRunning).then(|| NOT_RUNNING.into());
    }
    for job in &reconciler.jobs {
        if job.failure.is_some() && !job.blocked {
            let summary = format!("Maintenance of {} fails.", job.name);
            let action = "Fix the cause; the step is retried.";
            found
                .add(Severity::Warning, summary, job.failure.as_ref(), action)
                .about(Subject::Cluster(job.name.clone()));
        } else if seen.age(job.last_pass) > PASS_AGE_SECONDS {
            let summary = format!("Maintenance of {} is stuck.", job.name);
            found.add(Severity::Critical, summary, None, "Restart this front end.");
        }
    }
    if let Some(cause) = &reconciler.clock_alarm {
        let action = "Correct the clock. See \"Maintenance\" in the manual.";
        found.add(Severity::Critical, "The clock is not trusted.", Some(cause), action);
    }
}

fn backup(seen: &Observation, found: &mut Findings) {
    const CHECK: &str = "Check the backup store, its credentials and the network to it.";
    if seen.is_copy {
        return;
    }
    let Some(backup) = &seen.backup else {
        let summary = "There is no backup store, so losing this machine's disks loses all keys.";
        found.add(Severity::Warning, summary, None, "Set `url` in the [backup] table.");
        return;
    };
    if let Some(cause) = &backup.second_writer {
        let summary = "Another installation writes to the backup store.";
        let action = "Stop one of the two, or give it a store of its own. Then run `casemate-cloud \
            backup claim` on the other, and merge or discard the stopped one's writes. For tests, \
            make a copy with `casemate-cloud restore copy`.";
        found.add(Severity::Critical, summary, Some(cause), action).choices =
            vec![Remedy::run(&["backup", "claim"])];
    } else if backup.failure.is_some() && !backup.is_retired {
        found.add(Severity::Critical, "Backups fail.", backup.failure.as_ref(), CHECK);
    }
    for (name, stream) in &backup.streams {
        let (lag, cause) = (stream.lag(), stream.failure.as_ref());
        let summary = format!("The backup of {name} is {}.", behind(lag));
        if is_customers(name) {
            if lag > RECOVERY_POINT_SECONDS {
                found
                    .add(
                        Severity::Warning,
                        summary,
                        cause,
                        "Check that cluster's HSMs and the store.",
                    )
                    .about(Subject::Cluster(name.clone()));
            }
        } else if lag > BACKUP_LAG_SECONDS {
            found.add(Severity::Critical, summary, cause, CHECK);
        } else if lag > RECOVERY_POINT_SECONDS || cause.is_some() {
            found.add(Severity::Warning, summary, cause, CHECK);
        }
    }
}

fn recoveries(seen: &Observation, found: &mut Findings) {
    for recovered in seen.recoveries.iter().filter(|it| it.needs_review) {
        let (cluster, time) = (&recovered.cluster, format_time(recovered.time));
        let losses = Some(recovered.losses.join("; ")).filter(|it| !it.is_empty());
        let severity = if losses.is_some() { Severity::Critical } else { Severity::Warning };
        let summary = format!("{cluster} was restored from a copy of {time}.");
        let action = "Run `casemate-cloud check keys` and tell the owners of what is missing. Then \
            run `casemate-cloud cluster recoveries acknowledge`.";
        found.add(severity, summary, losses.as_ref(), action).then(Remedy::run(&[
            "cluster",
            "recoveries",
            "acknowledge",
        ]));
    }
}

fn credentials(seen: &Observation, found: &mut Findings) {
    if seen.credentials_need_restart {
        let summary = "The credentials file has a new CA or recovery key, but this front end uses the former one.";
        let action = "Give the file to every front end, and restart each, for example with \
            `systemctl restart casemate-cloud`.";
        found.add(Severity::Warning, summary, None, action);
    }
    if seen.rotating_credentials {
        let summary =
            "A rotation of the credentials is unfinished, so the old ones may still work.";
        let action = "Unless it is running, run `casemate-cloud rotate credentials --resume`.";
        found.add(Severity::Warning, summary, None, action).then(Remedy::run(&[
            "rotate",
            "credentials",
            "--resume",
        ]));
    }
}

fn events(seen: &Observation, found: &mut Findings) {
    const FREE: &str = "Free or enlarge the disk of the events directory. To have old events \
        pruned, ship them to a backup store, or set `event_log.prune_unshipped`.";
    let Some(events) = &seen.events else { return };
    if let Some(cause) = &events.log.failure {
        let severity =
            if events.refuses_when_full { Severity::Unavailable } else { Severity::Critical };
        found.add(severity, "The service cannot write its event log.", Some(cause), FREE);
    }
    if events.log.dropped > 0 {
        let summary = format!("{} events were dropped since the start.", events.log.dropped);
        let action = "Tell those who rely on the event log. The history may still have them.";
        found.add(Severity::Warning, summary, None, action);
    }
    if let Some(cause) = &events.relay_failure {
        let action = "Check the database and the disk of the events directory.";
        found.add(Severity::Warning, "Changes do not reach the event log.", Some(cause), action);
    }
    if let Some(trail) = &events.trail {
        if let Some(cause) = trail.failure() {
            let action = "Check the store that `trail.url` names, and the first service cluster.";
            found.add(Severity::Warning, "The trail is not up to date.", Some(cause), action);
        }
        if trail.delivery.dropped > 0 {
            let summary = format!("The trail lacks {} events.", trail.delivery.dropped);
            let action = "Tell those who rely on the trail. The backup store has the events.";
            found.add(Severity::Warning, summary, None, action);
        }
    }
    let archive = &events.archive;
    let unshipped = archive.unshipped_since.filter(|_| events.ships).map(|since| seen.age(since));
    if archive.failure.is_some() || unshipped.is_some_and(|age| age > UNSHIPPED_SECONDS) {
        let action = "Check the backup store and the disk of the events directory.";
        found.add(Severity::Warning, "Events are not archived.", archive.failure.as_ref(), action);
    }
    if archive.bytes > events.max_bytes {
        let summary = format!("Events take {}, more than their limit.", size(archive.bytes));
        found.add(Severity::Warning, summary, None, FREE);
    }
}

fn resources(seen: &Observation, found: &mut Findings) {
    for (name, disk) in seen.disks.iter().filter(|(_, disk)| disk.free < disk.size / 10) {
        let summary = format!("The {name} disk has only {} free.", size(disk.free));
        let action = "Free or enlarge it. With a full disk, HSMs and SQLite reject writes.";
        found.add(Severity::Warning, summary, None, action);
    }
    for (name, expires) in &seen.certificates {
        let (limit, action) = if name == "api" {
            (CERTIFICATE_SECONDS, "Replace `tls.certificate`; `systemctl reload casemate-cloud`.")
        } else {
            (HSM_CERTIFICATE_SECONDS, "Automatic renewal fails; see the log of its HSMs.")
        };
        let left = expires - seen.time;
        if left <= 0 {
            found.add(
                Severity::Critical,
                format!("The {name} certificate has expired."),
                None,
                action,
            );
        } else if left < limit {
            let summary = format!("The {name} certificate expires in {}.", duration(left));
            found.add(Severity::Warning, summary, None, action);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::Severity::{self, Critical, Degraded, Unavailable, Warning};
    use super::{Observation, is_ready, of};

    pub(crate) fn observation(changes: &[(&str, serde_json::Value)]) -> Observation {
        let mut json = serde_json::json!({
            "time": 10_000, "started": 0, "phase": "serving",
            "database": { "open": true, "too_stale": false, "failure": null },
            "service_clusters": { "service-1": { "serving": true, "members":
                { "set_up": true, "has_majority": true, "wanted": 3, "healthy": 3 } } },
            "reconciler": { "holder": "a", "jobs": [{ "name": "service-1", "last_pass": 9_999 }] },
            "checks": { "time": 10_000_000, "keys": { "completed": 9_990_000 } },
            "store_beside_hsms": false,
            "backup": { "read_back": { "completed": 7_000_000, "failure": null }, "streams": {
                "metadata": { "lag_seconds": 2 }, "cluster-a": { "lag_seconds": 9 } } },
            "events": { "log": { "failure": null, "dropped": 0 }, "refuses_when_full": false },
            "disks": { "state": { "free": 10, "size": 100 } },
            "certificates": { "api": 9_000_000 },
        });
        for (pointer, value) in changes {
            *json.pointer_mut(pointer).unwrap() = value.clone();
        }
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn each_fault_has_its_severity() {
        assert!(of(&observation(&[])).is_empty());
        let faults: [(_, serde_json::Value, Severity); 19] = [
            ("/checks/keys/completed", 9_000_000.into(), Critical),
            ("/backup/read_back/completed", 0.into(), Critical),
            ("/backup/read_back/failure", "changed".into(), Warning),
            ("/store_beside_hsms", true.into(), Warning),
            ("/phase", "waiting_for_set_up".into(), Unavailable),
            ("/database/too_stale", true.into(), Unavailable),
            ("/database/failure", "read-only".into(), Degraded),
            ("/service_clusters/service-1/serving", false.into(), Unavailable),
            ("/service_clusters/service-1/members/has_majority", false.into(), Degraded),
            ("/service_clusters/service-1/members/healthy", 2.into(), Warning),
            ("/reconciler/holder", ().into(), Critical),
            ("/reconciler/jobs/0/last_pass", 0.into(), Critical),
            ("/backup", ().into(), Warning),
            ("/backup/streams/metadata/lag_seconds", ().into(), Critical),
            ("/backup/streams/cluster-a/lag_seconds", 11.into(), Warning),
            ("/backup/streams/metadata/lag_seconds", 11.into(), Warning),
            ("/events/log/failure", "full".into(), Critical),
            ("/disks/state/free", 9.into(), Warning),
            ("/certificates/api", 9_999.into(), Critical),
        ];
        for (pointer, value, severity) in faults {
            let found = of(&observation(&[(pointer, value)]));
            assert!(
                matches!(&found[..], [one] if one.severity == severity),
                "{pointer}: {found:?}"
            );
        }
    }

    fn remedies(change: impl FnOnce(&mut Observation)) -> Vec<String> {
        let mut seen = observation(&[]);
        change(&mut seen);
        of(&seen).iter().flat_map(|it| &it.remedy).map(ToString::to_string).collect()
    }

    #[test]
    fn no_remedy_merges_what_a_clone_has_written() {
        for were_concurrent in [false, true] {
            let found = remedies(|seen| {
                let state = seen.reconciler.as_mut().unwrap();
                (state.lost_writes, state.were_concurrent) = (Some(String::new()), were_concurrent);
            });
            assert!(matches!(&found[..], [one] if one.ends_with("--dry-run") == were_concurrent));
        }
    }

    #[test]
    fn differences_are_acknowledged_only_after_a_merge_has_searched() {
        let after = |not_found| {
            let locations = serde_json::json!([{ "is_service": true, "missing": 2, "not_found": not_found }, { "unknown": 1 }]);
            remedies(|seen| {
                seen.checks.as_mut().unwrap().keys.locations =
                    serde_json::from_value(locations).unwrap();
            })
        };
        assert_eq!(after(1), ["casemate-cloud restore merge"]);
        assert_eq!(after(2), ["casemate-cloud check keys --acknowledge"; 2]);
    }

    #[test]
    fn a_new_front_end_has_time_to_take_the_lease() {
        let found = |phase: &str, started: i64| {
            let vacant = ("/reconciler/holder", ().into());
            of(&observation(&[vacant, ("/phase", phase.into()), ("/started", started.into())]))
                .iter()
                .any(|it| it.summary == "No front end runs the reconciler.")
        };
        assert!(!found("serving", 9_991));
        assert!(found("serving", 9_990) && found("not_running", 10_000));
    }

    #[test]
    fn an_obstacle_replaces_the_failure_that_repeats_it_and_carries_its_remedy() {
        let add_host = serde_json::json!({ "do": "add_host", "zone": "c" });
        let obstacle = serde_json::json!([{ "cluster": "service-1", "reason": "no_capacity",
            "message": "full", "action": "Add a host.", "remedy": [add_host] }]);
        let reconciler = serde_json::json!({ "holder": "a", "blocked": obstacle, "exposed": obstacle,
            "jobs": [{ "name": "service-1", "last_pass": 9_999, "failure": "full", "blocked": true }] });
        let found = serde_json::json!(of(&observation(&[("/reconciler", reconciler)])));
        assert_eq!(found[0]["summary"], "Maintenance of service-1 is blocked.");
        assert_eq!(found[1]["summary"], "service-1 would not survive the loss of a zone.");
        assert_eq!((&found[0]["remedy"][0], found.get(2)), (&add_host, None));
    }

    #[test]
    fn only_a_front_ends_own_faults_hide_it_for_long() {
        let ready = |changes: &[_]| {
            let seen = observation(changes);
            is_ready(&seen, &of(&seen))
        };
        let (down, new) =
            (("/service_clusters/service-1/serving", false.into()), ("/started", 9_990.into()));
        assert!(ready(std::slice::from_ref(&down)) && ready(std::slice::from_ref(&new)));
        assert!(!ready(&[down, new]) && !ready(&[("/database/too_stale", true.into())]));
        let full = ("/events/log/failure", "full".into());
        assert!(!ready(&[full, ("/events/refuses_when_full", true.into())]));
    }
}
