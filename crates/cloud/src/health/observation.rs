//! The state of an installation as one front end sees it. Times are Unix seconds.

use std::collections::BTreeMap;

use casemate_backup::ReadBack;
use casemate_control_plane::copies::Recovered;
use casemate_control_plane::driver::{HostReport, NetworkReport};
use casemate_control_plane::{AbandonedChain, Obstacle, Placement, Remedy};
use casemate_database::CacheState;
use casemate_events::{ArchiveState, DiskSpace, EventLogState};
use casemate_kms::KeyCheck;
use serde::{Deserialize, Serialize};

use crate::announcement::Announcement;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent members of the JSON")]
pub(crate) struct Observation {
    pub(crate) time: i64,
    pub(crate) version: String,
    /// Its host and listen address.
    pub(crate) front_end: String,
    /// All that run, by that name.
    pub(crate) front_ends: BTreeMap<String, Announcement>,
    /// The configured names that the API's certificate lacks.
    pub(crate) missing_names: Vec<String>,
    pub(crate) is_copy: bool,
    pub(crate) phase: Phase,
    pub(crate) started: i64,
    pub(crate) isolation: String,
    pub(crate) database: Database,
    /// What is loaded ahead of use, by cache.
    pub(crate) caches: BTreeMap<String, CacheState>,
    /// Set if the database is empty although the backup store is not.
    pub(crate) needed_restore: Option<Remedy>,
    pub(crate) hand_over: Option<casemate_control_plane::HandOverStage>,
    pub(crate) records: Records,
    pub(crate) checks: Option<Checks>,
    pub(crate) service_clusters: BTreeMap<String, ServiceCluster>,
    /// The last failure of each XKS proxy that fails, by its endpoint and address.
    pub(crate) failing_proxies: BTreeMap<String, String>,
    pub(crate) reconciler: Option<Reconciler>,
    /// Absent unless the driver is `pool`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hosts: Option<Vec<HostReport>>,
    /// The daemons on the hosts that do not answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) stranded: Vec<Placement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<NetworkReport>,
    /// By this front end's driver and configuration.
    pub(crate) security_groups_enforced: Option<bool>,
    /// Whether the operator has set `pool.security_groups = false`.
    pub(crate) groups_switched_off: bool,
    /// Absent without `[backup]`.
    pub(crate) backup: Option<Backup>,
    /// Each cluster's last recovery. Its times are in milliseconds.
    pub(crate) recoveries: Vec<Recovered>,
    /// Whether `rotate credentials` has begun and not finished.
    pub(crate) rotating_credentials: bool,
    /// Whether `rotate ca` or `rotate recovery-key` has changed the file since this front end started.
    pub(crate) credentials_need_restart: bool,
    /// Whether one file system holds both the HSMs' data and the credentials that open it.
    pub(crate) credentials_beside_hsms: bool,
    /// Absent on Kubernetes.
    pub(crate) credentials_sealing: Option<casemate_control_plane::sealed_credentials::Sealing>,
    pub(crate) store_beside_hsms: bool,
    /// What the `backup` or `trail` store does wrong with `If-None-Match`.
    pub(crate) unsupported_stores: BTreeMap<String, String>,
    pub(crate) events: Option<Events>,
    /// `state`, `events`, and the fullest HSM of each service cluster.
    pub(crate) disks: BTreeMap<String, DiskSpace>,
    /// When they expire: `api`, and the first of each service cluster's.
    pub(crate) certificates: BTreeMap<String, i64>,
    /// The number of customers' clusters and HSMs in each state.
    pub(crate) clusters: BTreeMap<String, u32>,
    pub(crate) hsms: BTreeMap<String, u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// A command made the observation, because no front end answered.
    #[default]
    NotRunning,
    WaitingForDatabase,
    WaitingForSetUp,
    Serving,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Database {
    pub(crate) open: bool,
    pub(crate) server: String,
    pub(crate) failure: Option<String>,
    pub(crate) staleness_seconds: f64,
    /// Whether calls are refused, because the caches may be outdated.
    pub(crate) too_stale: bool,
    pub(crate) reconnects: u64,
    pub(crate) timeouts: u64,
    pub(crate) warnings: Vec<String>,
}

/// The times here and in [`Backup::read_back`] are the database's, in Unix milliseconds.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checks {
    /// When they were read.
    pub(crate) time: i64,
    pub(crate) keys: KeyCheck,
    pub(crate) last_drill: Option<i64>,
}

impl Checks {
    /// In seconds.
    pub(crate) fn age(&self, time: Option<i64>) -> Option<i64> {
        time.map(|time| (self.time - time).max(0) / 1000)
    }
}

/// The authentication of the database's records.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Records {
    /// Whether the installation still takes records without verifying them.
    pub(crate) unverified: bool,
    /// Those that this process has refused, and that have not been repaired.
    pub(crate) refused: Vec<String>,
    /// Refusals since the start.
    pub(crate) refusals: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceCluster {
    /// Whether this front end's calls succeed. Absent until KMS uses the cluster.
    pub(crate) serving: Option<bool>,
    /// Absent until the HSMs have been asked.
    pub(crate) members: Option<Members>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Members {
    pub(crate) set_up: bool,
    pub(crate) has_majority: bool,
    pub(crate) wanted: usize,
    pub(crate) healthy: usize,
    pub(crate) cause: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reconciler {
    /// The front end that holds the lease.
    pub(crate) holder: Option<String>,
    /// Only the holder knows its jobs.
    pub(crate) jobs: Vec<Job>,
    pub(crate) clock_alarm: Option<String>,
    pub(crate) deletions_suspended: Option<String>,
    pub(crate) lost_writes: Option<String>,
    /// Whether a copy of the database must have made them.
    pub(crate) were_concurrent: bool,
    pub(crate) abandoned: Vec<AbandonedChain>,
    pub(crate) unknown_daemons: Vec<String>,
    /// What adopts them, or gives them up.
    pub(crate) unknown_remedy: Vec<Remedy>,
    pub(crate) blocked: Vec<Obstacle>,
    pub(crate) exposed: Vec<Obstacle>,
    pub(crate) without_recipient: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) last_pass: i64,
    pub(crate) failure: Option<String>,
    /// Whether the failure only repeats an entry of [`Reconciler::blocked`].
    pub(crate) blocked: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backup {
    pub(crate) streams: BTreeMap<String, Stream>,
    pub(crate) second_writer: Option<String>,
    /// Whether the store has later credentials than the front end that ships.
    pub(crate) is_retired: bool,
    pub(crate) read_back: ReadBack,
    pub(crate) failure: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stream {
    /// The store holds every older write. Absent until a shipment is confirmed.
    pub(crate) lag_seconds: Option<f64>,
    pub(crate) failure: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Events {
    pub(crate) log: EventLogState,
    pub(crate) archive: ArchiveState,
    pub(crate) ships: bool,
    pub(crate) max_bytes: u64,
    pub(crate) refuses_when_full: bool,
    pub(crate) history_dropped: u64,
    /// Why the events of changes stay in the database.
    pub(crate) relay_failure: Option<String>,
    /// Absent without `[trail]`.
    pub(crate) trail: Option<casemate_trail::TrailState>,
}

impl Stream {
    pub(crate) fn lag(&self) -> f64 {
        self.lag_seconds.unwrap_or(f64::INFINITY)
    }
}

/// Whether a job or a backup stream belongs to a customer's cluster.
pub(crate) fn is_customers(name: &str) -> bool {
    name.starts_with("cluster-")
}

impl Observation {
    pub(crate) fn age(&self, time: i64) -> i64 {
        (self.time - time).max(0)
    }
}
