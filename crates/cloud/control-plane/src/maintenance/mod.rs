//! Reports to the operator what the reconciler is doing and what it is waiting for.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod obstacles;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::UnixMillis;
use serde::Serialize;

pub use self::obstacles::Obstacles;
use crate::context::Context;
use crate::deployment::monitor::Lease;
use crate::deployment::report::BLOCKED;

/// What the reconciler of this front end is doing.
#[derive(Clone, Debug, Default, Serialize)]
pub struct MaintenanceState {
    /// Whether this front end holds the reconciler's lease.
    pub leader: bool,
    /// The state of each job. Empty unless this front end holds the lease.
    pub jobs: Vec<JobState>,
}

/// The state of one of the reconciler's jobs: the maintenance of a cluster, or `retention`,
/// `census` or `network`.
#[derive(Clone, Debug, Serialize)]
pub struct JobState {
    /// The cluster's id or the job's name.
    pub job: String,
    /// When the job's last pass ended.
    pub last_pass: UnixMillis,
    /// Set if that pass failed.
    pub failure: Option<Failure>,
}

/// A step that keeps failing.
#[derive(Clone, Debug, Serialize)]
pub struct Failure {
    /// The step's name.
    pub step: &'static str,
    /// The step's latest error.
    pub message: String,
    /// When the job began to fail.
    pub since: UnixMillis,
}

impl Failure {
    /// Whether the failure only repeats an entry of [`Maintenance::obstacles`].
    #[must_use]
    pub fn is_obstacle(&self) -> bool {
        self.step == BLOCKED
    }
}

/// The reconciler's lease, and the results of its last passes.
pub struct Maintenance {
    context: Arc<Context>,
    pub(crate) lease: Arc<Lease>,
    jobs: Mutex<BTreeMap<String, JobState>>,
    /// The obstacles that each cluster's passes have reported, by cluster.
    obstacles: Mutex<BTreeMap<String, Obstacles>>,
}

impl Maintenance {
    pub(crate) fn new(context: &Arc<Context>) -> Self {
        Self {
            context: Arc::clone(context),
            lease: Arc::default(),
            jobs: Mutex::default(),
            obstacles: Mutex::default(),
        }
    }

    /// Returns the state of this front end's reconciler, without reading the database.
    pub fn state(&self) -> MaintenanceState {
        let leader = !self.lease.left().is_zero();
        let jobs = lock(&self.jobs).values().filter(|_| leader).cloned().collect();
        MaintenanceState { leader, jobs }
    }

    /// Records the end of a pass. Returns whether the pass's error differs from that of the
    /// previous pass.
    pub(crate) fn note_pass(&self, job: &str, failure: Option<(&'static str, String)>) -> bool {
        let mut jobs = lock(&self.jobs);
        let before = jobs.remove(job).and_then(|it| it.failure);
        let has_changed = failure.as_ref().map(|it| &it.1) != before.as_ref().map(|it| &it.message);

        let now = UnixMillis::now();
        let since = before.map_or(now, |it| it.since);
        let failure = failure.map(|(step, message)| Failure { step, message, since });
        jobs.insert(job.to_owned(), JobState { job: job.to_owned(), last_pass: now, failure });
        has_changed
    }

    pub(crate) fn forget_job(&self, job: &str) {
        lock(&self.jobs).remove(job);
        lock(&self.obstacles).remove(job);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
