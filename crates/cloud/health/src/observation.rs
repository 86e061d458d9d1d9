//! The state of an installation as one front end sees it.
//!
//! This is the `state` of `status --json`, so a released member keeps its name and its meaning.
#![expect(missing_docs, reason = "a member has a comment where its name is not enough")]

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, UnixMillis, UnixSeconds};
use casemate_backup::ReadBack;
use casemate_control_plane::copies::Recovered;
use casemate_control_plane::driver::{HostReport, NetworkReport};
use casemate_control_plane::{AbandonedChain, Obstacle, Placement, Remedy, Voter};
use casemate_database::CacheState;
use casemate_events::{ArchiveState, DiskSpace, EventLogState};
use casemate_kms::{KeyCheck, StoreHealth};
use serde::{Deserialize, Serialize};

use crate::calls::RecentCalls;
use crate::machines::DatabaseMachines;
use crate::secrets::Secrets;
use crate::usage::Usage;

const RECOVERY_POINT_SECONDS: f64 = 10.0;
const CERTIFICATE_NOTICE_SECONDS_MAX: i64 = 30 * 86_400;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent members of the JSON")]
pub struct Observation {
    pub time: UnixSeconds,
    pub version: String,
    /// Its host and listen address.
    pub front_end: String,
    /// All that run, by that name.
    pub front_ends: BTreeMap<String, Announcement>,
    /// For how many seconds each has been silent that neither stopped cleanly nor was replaced.
    pub missing_front_ends: BTreeMap<String, i64>,
    /// The configured names that the API's certificate lacks.
    pub missing_names: Vec<String>,
    pub is_copy: bool,
    /// Whether `dev` has created the installation.
    pub is_dev: bool,
    /// Whether the playbook has written the configuration.
    pub is_from_playbook: bool,
    pub phase: Phase,
    pub started: UnixSeconds,
    pub isolation: String,
    pub database: Database,
    /// Whether a service cluster's majority was out of reach too, since the database last worked.
    pub is_cut_off: bool,
    /// What is loaded ahead of use, by cache.
    pub caches: BTreeMap<String, CacheState>,
    /// Set if the database is empty although the backup store is not.
    pub needed_restore: Option<Remedy>,
    pub hand_over: Option<casemate_control_plane::HandOverStage>,
    pub records: Records,
    pub checks: Option<Checks>,
    pub service_clusters: BTreeMap<String, ServiceCluster>,
    /// The last failure of each XKS proxy that fails, by its endpoint and address.
    pub failing_proxies: BTreeMap<String, String>,
    /// This front end's periodic work whose last attempt has failed.
    pub failing_tasks: BTreeMap<String, casemate_events::tasks::FailingTask>,
    pub reconciler: Option<Reconciler>,
    /// Absent unless the driver is `pool`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<HostReport>>,
    /// The daemons on the hosts that do not answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<Placement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkReport>,
    /// By this front end's driver and configuration.
    pub security_groups_enforced: Option<bool>,
    /// Whether the operator has set `pool.security_groups = false`.
    pub groups_switched_off: bool,
    /// Absent without `[backup]`.
    pub backup: Option<Backup>,
    /// Each cluster's last recovery.
    pub recoveries: Vec<Recovered>,
    /// Whether `rotate credentials` has begun and not finished.
    pub rotating_credentials: bool,
    /// Whether `rotate ca` or `rotate recovery-key` has changed the file since this front end started.
    pub credentials_need_restart: bool,
    /// Whether one file system holds both the HSMs' data and the credentials that open it.
    pub credentials_beside_hsms: bool,
    /// Absent on Kubernetes.
    pub credentials_sealing: Option<casemate_secrets::Sealing>,
    /// Absent until this front end has examined its disk.
    pub secrets: Option<Secrets>,
    pub store_beside_hsms: bool,
    /// What the `backup` or `trail` store does wrong with `If-None-Match`.
    pub unsupported_stores: BTreeMap<String, String>,
    pub events: Option<Events>,
    /// `state`, `events`, and the fullest HSM of each service cluster.
    pub disks: BTreeMap<String, DiskSpace>,
    /// When they expire: `api`, and the first of each service cluster's.
    pub certificates: BTreeMap<String, UnixSeconds>,
    /// The number of customers' clusters and HSMs in each state.
    pub clusters: BTreeMap<String, u32>,
    pub hsms: BTreeMap<String, u32>,
    /// By the id of each [`crate::evidence::Evidence`].
    pub evidence: BTreeMap<String, Freshness>,
    pub open_failure: Option<OpenFailure>,
    /// Why a running front end cannot read its credentials file.
    pub credentials_failure: Option<String>,
    pub listener_failure: Option<String>,
    /// Why `clients_address` has served no keys for longer than it takes to move.
    pub clients_address_failure: Option<String>,
    pub api_certificate_start: UnixSeconds,
    /// Those of CAs and of other servers, by a name that reveals no tenant.
    pub other_certificates: BTreeMap<String, Validity>,
    pub calls: RecentCalls,
    /// The custom key stores that have keys, unless their owners have disconnected them.
    pub key_stores: Vec<StoreHealth>,
    pub keys_at_risk: casemate_kms::KeysAtRisk,
    pub layout: Option<Layout>,
    /// Absent for SQLite.
    pub standbys: Option<Standbys>,
    /// Absent without `database_machines_file`.
    pub database_machines: Option<DatabaseMachines>,
    /// The files of the default SQLite database.
    pub database_files: Vec<String>,
    pub restorable: Restorable,
    /// What waits in the database. [`Self::queue_ages`] adds what waits on this disk.
    pub queues: Queues,
    pub open_trusts: OpenTrusts,
    pub usage: Usage,
}

/// The stored trust statements that admit nobody, because they do not name a shared issuer's customer.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct OpenTrusts {
    pub count: usize,
    /// The ARNs of the first few roles that have one.
    pub roles: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Freshness {
    /// Since the start of the last probe that succeeded, by the monotonic clock.
    pub age_seconds: Option<u64>,
    /// Why a later probe failed.
    pub failure: Option<String>,
}

/// Why `status` could neither ask a front end nor examine the installation itself.
#[derive(Clone, Serialize, Deserialize)]
pub struct OpenFailure {
    pub fault: OpenFault,
    pub cause: Option<String>,
    pub damaged_file: Option<String>,
    /// The empty hosts that an unfinished restore cannot use, because they trust a former CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated_hosts: Vec<std::net::Ipv4Addr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpenFault {
    FrontEndSilent,
    Locked,
    NotInstalled,
    InstallationLost,
    CredentialsLost,
    RestoreUnfinished,
    Other,
}

/// Where the HSMs run.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    OneMachine,
    Pool,
    Kubernetes,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Validity {
    pub start: UnixSeconds,
    pub end: UnixSeconds,
}

impl Validity {
    /// Whether a fifth of the lifetime is left at most. Automatic renewal usually begins at a third.
    pub fn is_due(self, now: UnixSeconds) -> bool {
        let lifetime = self.end.seconds_since(self.start);
        self.end.seconds_since(now) <= (lifetime / 5).clamp(0, CERTIFICATE_NOTICE_SECONDS_MAX)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Standbys {
    pub streaming: Vec<String>,
    /// The most that have streamed together. Only their number counts, because a failover renames them.
    pub expected: Vec<String>,
    /// For how many of them a commit waits.
    pub synchronous: usize,
    /// Those for which no commit can wait.
    pub asynchronous: Vec<String>,
    /// Whether `synchronous_commit` is `local`.
    pub commits_locally: bool,
    /// Whether the database's role can see only that they are connected.
    pub is_progress_hidden: bool,
}

/// How far back the backup store goes.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Restorable {
    pub oldest: Option<UnixMillis>,
    /// A period that the store has lost before its expiry, until the operator acknowledges that.
    pub erased: Option<(UnixMillis, UnixMillis)>,
}

/// For how many seconds the oldest item of each queue has been due.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Queues {
    pub event_relay: i64,
    #[serde(skip)]
    pub event_archive: i64,
    pub trail: i64,
    #[serde(skip)]
    pub trail_digests: i64,
    pub key_timers: i64,
    pub key_disposals: i64,
}

impl Queues {
    pub const fn by_name(self) -> [(&'static str, i64); 6] {
        let Self { event_relay, event_archive, trail, trail_digests, key_timers, key_disposals } =
            self;
        [
            ("event_relay", event_relay),
            ("event_archive", event_archive),
            ("trail", trail),
            ("trail_digests", trail_digests),
            ("key_timers", key_timers),
            ("key_disposals", key_disposals),
        ]
    }
}

/// What a front end tells the others. It is empty if its release announces nothing.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    pub version: Option<String>,
    /// The CA of its API certificate.
    pub authority: Option<String>,
    /// A digest of each setting that all front ends must share.
    pub settings: BTreeMap<String, String>,
    /// On how many service clusters it can use keys for its clients.
    pub served_clusters: usize,
    /// Absent unless its machine runs a host of the pool.
    pub zone: Option<char>,
    pub secrets: Option<Secrets>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// A command made the observation, because no front end answered.
    #[default]
    NotRunning,
    WaitingForDatabase,
    WaitingForSetUp,
    Serving,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    pub open: bool,
    pub server: String,
    pub failure: Option<String>,
    pub staleness_seconds: f64,
    /// Whether calls are refused, because the caches may be outdated.
    pub too_stale: bool,
    /// Whether a poll has read a writable primary in the last few seconds.
    pub is_current: bool,
    /// The server's recent refusal of a connection, with the limits that apply.
    pub connection_limit: Option<String>,
    /// The tables that another session keeps locked.
    pub locked_tables: Vec<String>,
    pub reconnects: u64,
    pub timeouts: u64,
    pub warnings: Vec<String>,
    pub lack_of_space: Option<String>,
    pub corruption: Option<String>,
}

impl Database {
    pub fn works(&self) -> bool {
        let faults = [&self.failure, &self.lack_of_space, &self.corruption];
        self.open && !self.too_stale && faults.into_iter().all(Option::is_none)
    }
}

/// The times here and in [`Backup::read_back`] are the database's.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    /// When they were read.
    pub time: UnixMillis,
    pub keys: KeyCheck,
    /// When a drill last passed, with any key.
    pub last_drill: Option<UnixMillis>,
    /// Why a later one failed.
    pub drill_failure: Option<String>,
    /// Whether the current recovery key has passed neither a drill nor a restore.
    pub is_key_untested: bool,
}

impl Checks {
    /// In seconds.
    pub fn age(&self, time: Option<UnixMillis>) -> Option<i64> {
        time.map(|time| self.time.millis_since(time).max(0) / 1000)
    }
}

/// The authentication of the database's records.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Records {
    /// Whether the installation still takes records without verifying them.
    pub unverified: bool,
    /// Those that this process has refused, and that have not been repaired.
    pub refused: Vec<String>,
    /// Refusals since the start.
    pub refusals: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceCluster {
    /// Whether this front end's calls succeed. Absent until KMS uses the cluster.
    pub serving: Option<bool>,
    /// Absent until the HSMs have been asked.
    pub members: Option<Members>,
    pub objects: u64,
    /// Up to which KMS fills it. Zero until it is set up and has answered.
    pub objects_max: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Members {
    pub set_up: bool,
    pub has_majority: bool,
    pub wanted: usize,
    pub healthy: usize,
    pub voters: Vec<Voter>,
    /// The daemons that are in the error state.
    pub failed: Vec<String>,
    pub cause: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reconciler {
    /// The front end that holds the lease.
    pub holder: Option<String>,
    /// Only the holder knows its jobs.
    pub jobs: Vec<Job>,
    pub clock_alarm: Option<String>,
    /// Whether the alarm is about a jump of all clocks, and not about a difference between them.
    pub clocks_agree: bool,
    pub deletions_suspended: Option<String>,
    pub lost_writes: Option<String>,
    /// Whether a copy of the database must have made them.
    pub were_concurrent: bool,
    pub abandoned: Vec<AbandonedChain>,
    /// The number of a merge's undecided conflicts, and the accounts of the first ones.
    pub conflicts: usize,
    pub conflict_accounts: Vec<AccountId>,
    pub unexplained_generations: Vec<u64>,
    /// The directories on this machine that killed merges have left.
    pub merge_leftovers: Vec<String>,
    pub unknown_daemons: Vec<String>,
    /// What adopts them, or gives them up.
    pub unknown_remedy: Vec<Remedy>,
    pub blocked: Vec<Obstacle>,
    pub exposed: Vec<Obstacle>,
    pub without_recipient: Vec<String>,
    /// The ids of tenants' backups that cannot be restored, by account.
    pub damaged_backups: BTreeMap<AccountId, Vec<String>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    pub name: String,
    pub last_pass: UnixSeconds,
    pub failure: Option<String>,
    /// Whether the failure only repeats an entry of [`Reconciler::blocked`].
    pub blocked: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    pub streams: BTreeMap<String, Stream>,
    pub second_writer: Option<String>,
    pub other_stores: casemate_backup::OtherStores,
    /// Whether the store has later credentials than the front end that ships.
    pub is_retired: bool,
    pub read_back: ReadBack,
    pub failure: Option<String>,
    /// Why expired backups stay in the store.
    pub retention_failure: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stream {
    /// The store holds every older write. Absent until a shipment is confirmed.
    pub lag_seconds: Option<f64>,
    /// Whether the current recovery key does not open its newest backup.
    pub needs_other_key: bool,
    pub failure: Option<String>,
    /// Why its full backup is older than it may be.
    pub overdue: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Events {
    pub log: EventLogState,
    pub archive: ArchiveState,
    pub ships: bool,
    pub max_bytes: u64,
    pub segment_seconds: i64,
    pub refuses_when_full: bool,
    pub history_dropped: u64,
    /// Why the events of changes stay in the database.
    pub relay_failure: Option<String>,
    /// Absent without `[trail]`.
    pub trail: Option<casemate_trail::TrailState>,
}

impl Stream {
    pub fn lag(&self) -> f64 {
        self.lag_seconds.unwrap_or(f64::INFINITY)
    }

    pub fn is_current(&self) -> bool {
        self.lag() <= RECOVERY_POINT_SECONDS
    }
}

/// Whether a job or a backup stream belongs to a customer's cluster.
pub fn is_customers(name: &str) -> bool {
    name.starts_with("cluster-")
}

/// Whether a pool's host does not answer at all.
pub fn is_down(host: &HostReport) -> bool {
    host.needs_repair() && host.version.is_none()
}

/// The names of the front ends, by a value that they have announced.
pub type Groups<'a> = BTreeMap<&'a str, Vec<&'a str>>;
