//! A thread that repeats one job for as long as the front end holds the lease.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::passes::Passes;
use super::resting::RestingClusters;
use super::retention::Retention;
use crate::clusters::FIRST_SERVICE_CLUSTER;
use crate::clusters::census::Census;
use crate::context::error::{Result, invalid};
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::Unknown;
use crate::deployment::plan::Recipient;
use crate::deployment::report::{IDLE_PAUSE, Overall, Problem, Report};
use crate::hosts::PoolHosts;
use crate::maintenance::Maintenance;

const RETENTION_PAUSE: Duration = Duration::from_secs(600);
const CENSUS_PAUSE: Duration = Duration::from_secs(5);
/// The pause before retention is tried again while deletions are held back.
const RETENTION_RETRY: Duration = Duration::from_secs(2);
const NETWORK_PAUSE: Duration = Duration::from_millis(500);
/// The pause of a cluster's job while it waits for the first census.
const CENSUS_WAIT: Duration = Duration::from_millis(10);

/// Results of one job that other jobs need.
#[derive(Default)]
pub(super) struct Findings {
    /// Set once the first service cluster runs this release. Only then are the other clusters
    /// upgraded.
    release_proven: bool,
    /// The public escrow key. Set only while the first service cluster's last backup holds that
    /// key.
    escrow_key: Option<Vec<u8>>,
    /// The daemons that the database does not know. `None` until the first census after taking the
    /// lease, and no cluster is maintained before then.
    pub(super) unknown: Option<Vec<Unknown>>,
}

pub(super) struct Shared {
    pub(super) passes: Arc<Passes>,
    pub(super) census: Arc<Census>,
    pub(super) hosts: Arc<PoolHosts>,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) retention: Retention,
    pub(super) resting: RestingClusters,
    pub(super) stopping: AtomicBool,
    pub(super) findings: Mutex<Findings>,
}

impl Shared {
    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lease_left(&self) -> Duration {
        self.maintenance.lease.left()
    }

    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Service(String),
    Tenant(String),
    Retention,
    /// Finds unknown daemons, rotates the daemons' logs, and catches up on a pool's hosts.
    Census,
    /// Tells a pool's hosts and relays who may connect.
    Network,
}

/// The pause before the next run, and any failed step.
type Outcome = (Duration, Option<Problem>);

impl Job {
    fn name(&self) -> &str {
        match self {
            Self::Service(id) | Self::Tenant(id) => id,
            Self::Retention => "retention",
            Self::Census => "census",
            Self::Network => "network",
        }
    }

    /// Runs one pass of the job. Returns `None` when the job is over, because its cluster is
    /// deleted.
    fn run(&self, shared: &Shared, monitor: &mut Monitor) -> Result<Option<Outcome>> {
        let (proven, escrow_key, unknown) = {
            let findings = shared.findings();
            (findings.release_proven, findings.escrow_key.clone(), findings.unknown.clone())
        };

        let report = match (self, unknown) {
            (Self::Census, before) => return take_census(shared, before).map(Some),
            (Self::Network, _) => {
                return shared.hosts.publish_network().map(|()| Some((NETWORK_PAUSE, None)));
            }
            (Self::Retention, _) => {
                let swept = shared.retention.sweep()?;
                return Ok(Some((if swept { RETENTION_PAUSE } else { RETENTION_RETRY }, None)));
            }
            (_, None) => return Ok(Some((CENSUS_WAIT, None))),
            (Self::Tenant(id), Some(unknown)) => {
                monitor.unknown = unknown;
                let recipient = escrow_key.map_or(Recipient::Unchanged, Recipient::Escrow);
                shared.resting.reconcile(id, proven, recipient, monitor)?
            }
            (Self::Service(name), Some(unknown)) => {
                monitor.unknown = unknown;
                let first = name == FIRST_SERVICE_CLUSTER;
                let service = shared.passes.service(name, &[]);
                let report = service.reconcile(first || proven, monitor)?;
                if first {
                    let mut findings = shared.findings();
                    findings.release_proven |= report.overall == Overall::Converged;
                    findings.escrow_key = backed_up_escrow_key(&report);
                }
                Some(report)
            }
        };

        Ok(report.map(|report| {
            shared.maintenance.note_obstacles(self.name(), &report);
            let lost = (report.overall == Overall::NoMajority).then(|| Problem {
                step: "observe",
                error: invalid("the cluster has no majority"),
            });
            (report.pause, report.problem.or(lost))
        }))
    }
}

/// Returns the first service cluster's public escrow key, provided that the cluster's last backup
/// holds the key. Customers' backups must not depend on a key that could be lost.
fn backed_up_escrow_key(report: &Report) -> Option<Vec<u8>> {
    let (view, backup) = report.view.as_ref().zip(report.backup.as_ref())?;
    let is_safe = view.health.has_majority && backup.covers == view.coverage();
    Some(view.health.escrow_key.clone()).filter(|key| is_safe && !key.is_empty())
}

fn take_census(shared: &Shared, before: Option<Vec<Unknown>>) -> Result<Outcome> {
    let unknown = shared.census.take()?;
    let before = before.unwrap_or_default();
    for daemon in unknown.iter().filter(|it| before.iter().all(|old| old.name != it.name)) {
        tracing::warn!(instance = %daemon.name, "keeping a daemon that the database does not know");
    }
    shared.findings().unknown = Some(unknown);

    let context = &shared.passes.context;
    let records = shared.passes.clusters.deployments()?;
    let rotations =
        records.iter().flat_map(|it| &it.instances).map(|it| context.driver.rotate_log(&it.name));
    let failure = rotations.fold(None, |first, result| first.or_else(|| result.err()));
    let failure = failure.map(|error| Problem { step: "rotate-log", error: error.into() });

    let hosts = shared.hosts.catch_up().map_err(Problem::in_step("catch-up"));
    Ok((CENSUS_PAUSE, hosts.err().or(failure)))
}

pub(super) struct Worker(JoinHandle<()>);

impl Worker {
    pub(super) fn spawn(shared: Arc<Shared>, job: Job) -> io::Result<Self> {
        std::thread::Builder::new()
            .name("maintenance".into())
            .spawn(move || work(&shared, &job))
            .map(Self)
    }

    pub(super) fn wake(&self) {
        self.0.thread().unpark();
    }

    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    pub(super) fn join(self) {
        if self.0.join().is_err() {
            tracing::error!("a maintenance worker panicked");
        }
    }
}

fn work(shared: &Shared, job: &Job) {
    let mut monitor = Monitor::default();
    monitor.lease = Some(Arc::clone(&shared.maintenance.lease));

    while !shared.is_stopping() && !shared.lease_left().is_zero() {
        let span = tracing::info_span!("pass", cluster = %job.name()).entered();
        let failed = |error| Some((IDLE_PAUSE, Some(Problem { step: "pass", error })));
        let Some((pause, problem)) = job.run(shared, &mut monitor).unwrap_or_else(failed) else {
            break;
        };

        let failure = problem.map(|it| (it.step, it.error.to_string()));
        if shared.maintenance.note_pass(job.name(), failure.clone())
            && let Some((step, error)) = failure
        {
            tracing::warn!(?job, step, error, "maintenance failed and will be retried");
        }

        drop(span);
        std::thread::park_timeout(pause);
    }

    shared.maintenance.forget_job(job.name());
}
