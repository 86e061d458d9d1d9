//! The periodic polls of the database, the HSMs and the disks. Each poll is a function that stores
//! its result in the monitor, and `POLLS` says how often it runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use casemate_control_plane::Failure;
use casemate_control_plane::model::Cluster;
use casemate_database::Conflict;
use casemate_events::{DiskSpace, tasks};
use casemate_health::evidence::{self, Evidence};
use casemate_health::observation::{
    Backup, Checks, Job, Members, Observation, OpenTrusts, Queues, Stream, is_down,
};
use casemate_installation::Backend;
use casemate_installation::backup::drills;
use casemate_installation::config::DriverKind;
use casemate_installation::error::Result;
use casemate_installation::events::Events;
use casemate_installation::scratch_directories::left_by_merges;
use casemate_kms::KeyCheck;
use serde_json::{Value, json};

use self::Purpose::{Claim, Task};
use crate::monitor::{Monitor, lock};
use crate::sources::Sources;
use crate::{
    certificates, disks, partition, peers, restorable, secrets, standbys, stores, usage, watch,
};

const LOG_TARGET: &str = "casemate_cloud::health::polls";
const RECONCILER_LEASE: &str = "reconciler";
const ROLES_NAMED_MAX: usize = 5;

type Poll = fn(&Monitor, &Sources) -> Result<()>;

/// How `status` shows that a poll keeps failing.
enum Purpose {
    /// The poll supports a claim of `status`. While the poll fails, this evidence grows stale.
    Claim(Evidence),
    /// The failure is reported as a background task that fails. The text describes the task.
    Task(&'static str),
}

/// Each poll, the seconds between its runs, and its purpose.
const POLLS: &[(Poll, u64, Purpose)] = &[
    (service_clusters, 3, Claim(evidence::MEMBERS)),
    (partition::poll, 1, Task("tell whether its zone is isolated")),
    (reconciler, 3, Claim(evidence::HISTORIES)),
    (records, 3, Task("count the clusters")),
    (checks, 3, Claim(evidence::CHECKS)),
    (peers::poll, 3, Claim(evidence::FRONT_ENDS)),
    (credentials, 3, Claim(evidence::CREDENTIALS)),
    (disks::poll, 3, Claim(evidence::STORE_DISK)),
    (disks::poll_keys_in_store, 10, Task("search the backup store for recovery keys")),
    (hosts, 3, Claim(evidence::HOSTS)),
    (network, 3, Task("examine the relays")),
    (backup, 1, Claim(evidence::BACKUP)),
    (restorable::poll, 5, Task("find the oldest restore point")),
    (standbys::poll, 5, Claim(evidence::STANDBYS)),
    (watch::poll, 5, Task("list the service clusters to watch")),
    (database_space, 5, Task("check the space of the database")),
    (queues, 10, Task("measure the queues")),
    (keys_at_risk, 10, Task("count the keys at risk")),
    (damaged_backups, 10, Task("list the damaged backups")),
    (usage::poll_local, 10, Task("measure its own usage")),
    (usage::poll_stored, 30, Task("measure the accounts' usage")),
    // This poll is rare, because listing the daemons can be a call to the Kubernetes API.
    (daemons, 60, Task("list the daemons")),
    // This poll is rare because, with a shared OIDC issuer, it reads all of IAM's entities.
    (open_trusts, 600, Task("check the trust policies")),
    // This poll is last, so that a single run also sees the records that the other polls refused.
    (refusals, 3, Claim(evidence::RECORDS)),
];

/// Runs a poll and records whether it succeeded. After a failure, the previous result stays.
fn run(monitor: &Monitor, poll: Poll, purpose: &Purpose) -> Result<()> {
    let Some(sources) = monitor.sources.get() else { return Ok(()) };
    let began = Instant::now();
    let result = poll(monitor, sources);
    match purpose {
        Claim(evidence) => monitor.note(evidence, began, &result),
        Task(work) => drop(tasks::record(work, &result)),
    }
    result.inspect_err(|error| tracing::debug!(target: LOG_TARGET, %error, "a health poll failed"))
}

/// Runs each poll once, for a command, which has no background threads.
pub(crate) fn run_once(monitor: &Monitor, backend: &Backend) {
    monitor.attach(backend);
    for (poll, _, purpose) in POLLS {
        drop(run(monitor, *poll, purpose));
    }
}

/// Repeats the polls whose results are outdated once the first service cluster is set up.
pub fn note_set_up(monitor: &Monitor) {
    drop(run(monitor, service_clusters, &Claim(evidence::MEMBERS)));
    drop(run(monitor, reconciler, &Claim(evidence::HISTORIES)));
}

/// Starts a thread for each poll, so that a poll that blocks delays no other.
pub fn follow(monitor: &Arc<Monitor>, backend: &Backend, events: &Arc<Events>) -> Result<()> {
    monitor.attach(backend);
    monitor.events.get_or_init(|| Arc::clone(events));
    stores::follow(monitor, backend);
    certificates::follow(Arc::clone(monitor), backend)?;

    for (poll, pause, purpose) in POLLS {
        let monitor = Arc::clone(monitor);
        std::thread::Builder::new().name("health".into()).spawn(move || {
            loop {
                let result = run(&monitor, *poll, purpose);
                std::thread::sleep(tasks::pause(&result, Duration::from_secs(*pause)));
            }
        })?;
    }
    Ok(())
}

fn service_clusters(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let _polling = lock(&sources.polling_clusters);
    let clusters = sources.installation.clusters.health()?;

    let seen = &mut *lock(&monitor.polled);
    for cluster in clusters {
        if let Some(expires) = cluster.certificate_expires {
            seen.certificates.insert(cluster.id.clone(), expires.to_seconds());
        }
        if let (Some(free), Some(size)) = (cluster.disk_free, cluster.disk_size) {
            seen.disks.insert(cluster.id.clone(), DiskSpace { free, size });
        }

        let entry = seen.service_clusters.entry(cluster.id).or_default();
        if let Some(objects) = cluster.objects.filter(|_| cluster.ready) {
            entry.objects = objects;
            entry.objects_max = sources.service_cluster_objects;
        }
        entry.members = Some(Members {
            set_up: cluster.ready,
            has_majority: cluster.has_majority,
            wanted: cluster.hsms_wanted,
            healthy: cluster.hsms_healthy,
            voters: cluster.voters,
            failed: cluster.failed,
            outside_network: cluster.outside_network,
            cause: cluster.cause,
        });
    }

    report_free_space(monitor, seen);
    Ok(())
}

/// Tells KMS how many more objects each service cluster can hold.
pub(crate) fn report_free_space(monitor: &Monitor, seen: &Observation) {
    let Some(kms) = monitor.kms.get() else { return };
    for (name, cluster) in seen.service_clusters.iter().filter(|(_, it)| it.objects_max > 0) {
        kms.set_free_space(name, cluster.objects_max.saturating_sub(cluster.objects));
    }
}

fn reconciler(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let holder = sources.runtime.block_on(sources.database.lease_holder(RECONCILER_LEASE))?;
    let jobs = sources.installation.maintenance.state().jobs.into_iter().map(|job| Job {
        name: job.job,
        last_pass: job.last_pass.to_seconds(),
        blocked: job.failure.as_ref().is_some_and(Failure::is_obstacle),
        failure: job.failure.map(|failure| format!("{}: {}", failure.step, failure.message)),
    });

    let obstacles = sources.installation.maintenance.obstacles()?;
    monitor.update(|seen| {
        let reconciler = seen.reconciler.get_or_insert_default();
        reconciler.blocked = obstacles.blocked;
        reconciler.exposed = obstacles.exposed;
        reconciler.without_recipient = obstacles.without_recipient;
        reconciler.holder = holder;
        reconciler.jobs = jobs.collect();
    });

    let deletions = sources.installation.deletions.state()?;
    let clocks_agree =
        deletions.clock_alarm.is_some() && sources.installation.clock.clocks_agree()?;
    monitor.update(|seen| {
        let state = seen.reconciler.get_or_insert_default();
        state.clocks_agree = clocks_agree;
        state.clock_alarm = deletions.clock_alarm;
        state.deletions_suspended = deletions.suspended;
        state.lost_writes = deletions.lost_writes;
        state.abandoned = deletions.abandoned;
        state.were_concurrent = deletions.were_concurrent;
    });
    merges(monitor, sources)
}

/// Collects what merges have left for the operator: conflicts, unexplained generations and scratch
/// directories.
fn merges(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, .. } = sources;
    let conflicts = runtime.block_on(database.count::<Conflict>(""))?;
    let first = runtime.block_on(database.scan::<Conflict>("", 10))?;
    let mut accounts = Vec::from_iter(first.into_iter().map(|it| it.account));
    accounts.sort();
    accounts.dedup();

    let unexplained = runtime.block_on(casemate_backup::unexplained_generations(database))?;
    let leftovers = left_by_merges(&sources.state_directory);
    monitor.update(|seen| {
        let state = seen.reconciler.get_or_insert_default();
        state.conflicts = conflicts;
        state.conflict_accounts = accounts;
        state.unexplained_generations = unexplained;
        state.merge_leftovers = leftovers.iter().map(|it| it.display().to_string()).collect();
    });
    Ok(())
}

fn damaged_backups(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let damaged = sources.installation.backups.damaged()?;
    // The reconciler's state is not created here. Until the `reconciler` poll has filled it, an
    // empty state would say that no reconciler runs.
    monitor.update(|seen| {
        if let Some(reconciler) = &mut seen.reconciler {
            reconciler.damaged_backups = damaged;
        }
    });
    Ok(())
}

/// Finds the HSM daemons that the database does not know.
fn daemons(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let unknown = sources.installation.census.unknown_daemons()?;
    let remedy = sources.installation.census.remedies(&unknown)?;
    monitor.update(|seen| {
        let reconciler = seen.reconciler.get_or_insert_default();
        reconciler.unknown_daemons = unknown.into_iter().map(|it| it.name).collect();
        reconciler.unknown_remedy = remedy;
    });
    Ok(())
}

fn hosts(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let hosts = sources.installation.hosts.reports()?;
    let is_pool = hosts.is_some();
    let down = Vec::from_iter(hosts.iter().flatten().filter(|it| is_down(it)));
    let mut stranded =
        if down.is_empty() { Vec::new() } else { sources.installation.clusters.placements()? };
    stranded.retain(|daemon| down.iter().any(|host| host.address == daemon.address));
    monitor.update(|seen| {
        (seen.hosts, seen.stranded) = (hosts, stranded);
        seen.lacks_pool_key = is_pool && sources.config.hsms.pool_key_sha256.is_none();
    });

    // A pool's hosts have just reported their daemons, so the list of unknown ones is updated too.
    if is_pool { daemons(monitor, sources) } else { Ok(()) }
}

fn network(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let network = sources.installation.hosts.network_report()?;
    monitor.update(|seen| seen.network = network);
    Ok(())
}

fn count_clusters(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, .. } = sources;
    let label = |state: Value| state.as_str().unwrap_or_default().to_owned();
    let mut clusters = BTreeMap::new();
    let mut hsms = BTreeMap::new();
    for cluster in runtime.block_on(database.all::<Cluster>())? {
        *clusters.entry(label(json!(cluster.state))).or_default() += 1;
        for hsm in &cluster.hsms {
            *hsms.entry(label(json!(hsm.state))).or_default() += 1;
        }
    }

    monitor.update(|seen| (seen.clusters, seen.hsms) = (clusters, hsms));
    Ok(())
}

/// Reads the clusters' recoveries, and counts the clusters again if their table has changed.
fn records(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let mut changes = lock(&sources.cluster_changes);
    if changes.borrow_and_update().has_changed() {
        count_clusters(monitor, sources).inspect_err(|_| changes.mark_changed())?;
    }

    let recoveries = sources.installation.histories.recoveries()?;
    monitor.update(|seen| seen.recoveries = recoveries);
    Ok(())
}

fn checks(
    monitor: &Monitor,
    Sources { database, runtime, installation, .. }: &Sources,
) -> Result<()> {
    let recovery_key = installation.credentials.backup_keys()?.recovery_public_key;
    let drills = runtime.block_on(drills::read(database, &recovery_key))?;
    let keys = runtime.block_on(KeyCheck::read(database))?;
    let checks = Checks { keys, time: runtime.block_on(database.now())?, ..drills };
    monitor.update(|seen| seen.checks = Some(checks));
    Ok(())
}

fn credentials(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let sealing = casemate_secrets::sealing(&sources.credentials).ok();
    let recovery_keys = sources.installation.credentials.recovery_keys()?;
    let secrets = secrets::examine(&sources.config, sealing, &recovery_keys)?;
    let need_restart = sources.installation.credentials.need_restart();

    monitor.update(|seen| {
        seen.credentials_sealing = sealing.filter(|_| sources.driver != DriverKind::Kubernetes);
        seen.secrets = Some(secrets);
        seen.credentials_failure = need_restart.as_ref().err().map(ToString::to_string);
        seen.credentials_need_restart = matches!(need_restart, Ok(true));
    });
    Ok(need_restart.map(drop)?)
}

fn database_space(_: &Monitor, Sources { database, runtime, .. }: &Sources) -> Result<()> {
    Ok(runtime.block_on(database.retry_after_lack_of_space())?)
}

/// Measures how long the oldest item of each queue has been due, in seconds.
fn queues(monitor: &Monitor, Sources { database, runtime, .. }: &Sources) -> Result<()> {
    let age = |due: Option<UnixMillis>| {
        due.map_or(0, |due| UnixMillis::now().millis_since(due).max(0) / 1000)
    };
    let [event_relay, trail] =
        runtime.block_on(casemate_events::oldest_waiting(database))?.map(age);

    // KMS creates its tables when it starts, and its queues move only while it runs.
    let due = monitor.kms.get().map(|kms| runtime.block_on(kms.first_due_times()));
    let [key_timers, key_disposals] = due.transpose()?.unwrap_or_default().map(age);

    let queues = Queues { event_relay, trail, key_timers, key_disposals, ..Queues::default() };
    monitor.update(|seen| seen.queues = queues);
    Ok(())
}

fn keys_at_risk(monitor: &Monitor, Sources { database, runtime, .. }: &Sources) -> Result<()> {
    if monitor.kms.get().is_none() {
        return Ok(());
    }
    let counts = runtime.block_on(casemate_kms::KeysAtRisk::count(database))?;
    monitor.update(|seen| seen.keys_at_risk = counts);
    Ok(())
}

/// Counts the trust statements that name no customer of a shared OIDC issuer.
fn open_trusts(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, customer_rules, .. } = sources;
    let mut open = OpenTrusts::default();
    runtime.block_on(casemate_iam::visit_open_trusts(database, customer_rules, |role, _| {
        open.count += 1;
        if open.roles.len() < ROLES_NAMED_MAX {
            open.roles.insert(role);
        }
    }))?;
    monitor.update(|seen| seen.open_trusts = open);
    Ok(())
}

/// Lists the records that the database has refused because they are not authentic.
fn refusals(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let refused = sources.runtime.block_on(sources.database.refused_records())?;
    monitor.update(|seen| seen.records.refused = refused.iter().map(ToString::to_string).collect());
    Ok(())
}

fn backup(monitor: &Monitor, sources: &Sources) -> Result<()> {
    if lock(&monitor.backup).is_none() {
        return Ok(());
    }

    let read = Instant::now();
    let Some(status) =
        sources.runtime.block_on(casemate_backup::Status::read(&sources.database))?
    else {
        return Ok(());
    };

    let is_retired = status.is_retired();
    let recovery_key = sources.installation.credentials.backup_keys()?.recovery_public_key;
    let streams = status.streams.into_iter().map(|stream| {
        let needs_other_key = stream.needs_other_key(&recovery_key);
        let lag_seconds = Some(stream.lag_seconds).filter(|lag| lag.is_finite());
        let (failure, overdue) = (stream.error, stream.overdue);
        (stream.name, Stream { lag_seconds, needs_other_key, failure, overdue })
    });
    let mut streams: BTreeMap<_, _> = streams.collect();
    streams.entry("metadata".into()).or_default();

    let backup = Backup {
        streams,
        second_writer: status.second_writer,
        other_stores: status.other_stores,
        is_retired,
        read_back: status.read_back,
        failure: status.error,
        retention_failure: status.retention_failure,
    };
    *lock(&monitor.backup) = Some((read, backup));
    Ok(())
}
