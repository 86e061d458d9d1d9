//! The state of an installation as one front end sees it. `casemate-monitor` collects it, and the
//! rest of this crate interprets it.
//!
//! These types are the `state` member of `status --json`, so a field that the manual shows must keep
//! its name and its meaning.
#![expect(missing_docs, reason = "a member has a comment where its name is not enough")]

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, UnixMillis, UnixSeconds};
use casemate_backup::ReadBack;
use casemate_control_plane::copies::Recovered;
use casemate_control_plane::driver::{HostReport, NetworkReport};
use casemate_control_plane::{AbandonedChain, Difference, Obstacle, Placement, Remedy, Voter};
use casemate_database::CacheState;
use casemate_events::{ArchiveState, DiskSpace, EventLogState, Shortage};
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
    /// This front end's name, which consists of its host and its listen address.
    pub front_end: String,
    /// All running front ends, by name.
    pub front_ends: BTreeMap<String, Announcement>,
    /// The front ends that have gone silent without stopping cleanly or being replaced, each with
    /// the seconds since it was last heard from.
    pub missing_front_ends: BTreeMap<String, i64>,
    /// The configured names that the API's certificate lacks.
    pub missing_names: Vec<String>,
    /// Whether the installation is a staging copy of another one.
    pub is_copy: bool,
    /// Whether `dev` has created the installation.
    pub is_dev: bool,
    /// Whether the playbook has written the configuration.
    pub is_from_playbook: bool,
    pub phase: Phase,
    pub started: UnixSeconds,
    pub isolation: String,
    pub database: Database,
    /// Whether this front end may be partitioned: since the database last worked, it has also lost
    /// the majority of a service cluster.
    pub is_cut_off: bool,
    /// The state of each preloaded cache, by name.
    pub caches: BTreeMap<String, CacheState>,
    /// The restore to run if the database is empty although the backup store is not.
    pub needed_restore: Option<Remedy>,
    pub hand_over: Option<casemate_control_plane::HandOverStage>,
    pub records: Records,
    pub checks: Option<Checks>,
    pub service_clusters: BTreeMap<String, ServiceCluster>,
    /// The last failure of each XKS proxy that fails, by its endpoint and address.
    pub failing_proxies: BTreeMap<String, String>,
    /// Why the keys of an OIDC issuer cannot be loaded, by the issuer's name.
    pub failing_issuers: BTreeMap<String, String>,
    /// This front end's periodic tasks whose last attempt has failed.
    pub failing_tasks: BTreeMap<String, casemate_events::tasks::FailingTask>,
    pub reconciler: Option<Reconciler>,
    /// The pool's hosts. It is absent unless the driver is `pool`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<HostReport>>,
    /// Whether the driver is `pool`, and `pool.key_sha256` is not set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_pool_key: bool,
    /// The daemons on the hosts that do not answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<Placement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkReport>,
    /// Whether security groups are enforced, according to this front end's driver and
    /// configuration.
    pub security_groups_enforced: Option<bool>,
    /// The state of the backup. It is absent if `[backup]` is not configured.
    pub backup: Option<Backup>,
    /// Each cluster's last recovery.
    pub recoveries: Vec<Recovered>,
    /// Whether `rotate credentials` has begun and not finished.
    pub rotating_credentials: bool,
    /// Whether `rotate ca` or `rotate recovery-key` has changed the credentials file since this
    /// front end started.
    pub credentials_need_restart: bool,
    /// Whether one disk holds both the HSMs' data and the credentials that decrypt that data.
    pub credentials_beside_hsms: bool,
    /// Whether the credentials file is sealed to this host. It is absent on Kubernetes.
    pub credentials_sealing: Option<casemate_secrets::Sealing>,
    /// How this machine stores its secrets. It is absent until this front end has examined its
    /// disk.
    pub secrets: Option<Secrets>,
    pub store_beside_hsms: bool,
    /// The stores (`backup` or `trail`) that do not honor `If-None-Match`, each with what it does
    /// wrong.
    pub unsupported_stores: BTreeMap<String, String>,
    /// The stores that have Object Lock without a default retention.
    pub unlocked_stores: BTreeSet<String>,
    /// The files inside the backup store's directory that have a recovery key or a share.
    pub keys_in_store: Vec<String>,
    /// The number of HSMs on this machine that still run although `hsms.directory` was deleted.
    pub orphaned_hsms: usize,
    pub events: Option<Events>,
    /// The space on the disks, by name: `state`, `events`, and the fullest HSM of each service
    /// cluster.
    pub disks: BTreeMap<String, DiskSpace>,
    /// What this front end or its machine has run out of, each with the measurement in words.
    pub shortages: BTreeMap<Shortage, String>,
    /// When certificates expire: the API's under `api`, and the earliest of each service cluster
    /// under the cluster's name.
    pub certificates: BTreeMap<String, UnixSeconds>,
    /// The number of customers' clusters in each state.
    pub clusters: BTreeMap<String, u32>,
    /// The number of customers' HSMs in each state.
    pub hsms: BTreeMap<String, u32>,
    /// How recently each probe has succeeded, by the id of its [`crate::evidence::Evidence`].
    pub evidence: BTreeMap<String, Freshness>,
    pub open_failure: Option<OpenFailure>,
    /// Why a running front end cannot read its credentials file.
    pub credentials_failure: Option<String>,
    pub listener_failure: Option<String>,
    /// Why no keys are served at `clients_address`. It is set only once that has lasted longer than
    /// the address takes to move to another machine.
    pub clients_address_failure: Option<String>,
    pub api_certificate_start: UnixSeconds,
    /// The validity of the certificates of CAs and of other servers, under names that reveal no
    /// tenant.
    pub other_certificates: BTreeMap<String, Validity>,
    pub calls: RecentCalls,
    /// The custom key stores that have keys, unless their owners have disconnected them.
    pub key_stores: Vec<StoreHealth>,
    pub keys_at_risk: casemate_kms::KeysAtRisk,
    pub layout: Option<Layout>,
    /// PostgreSQL's standbys. It is absent for SQLite.
    pub standbys: Option<Standbys>,
    /// The state of Patroni and etcd. It is absent unless `database_machines_file` is configured.
    pub database_machines: Option<DatabaseMachines>,
    /// The files of the default SQLite database.
    pub database_files: Vec<String>,
    pub restorable: Restorable,
    /// The age of the items that wait in the database. [`Self::queue_ages`] adds the items that
    /// wait on this front end's disk.
    pub queues: Queues,
    pub open_trusts: OpenTrusts,
    pub usage: Usage,
}

/// The stored trust policy statements for a shared OIDC issuer that do not name which of the
/// issuer's customers they trust. Such statements admit nobody.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct OpenTrusts {
    pub count: usize,
    /// The ARNs of the first few roles that have such a statement.
    pub roles: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Freshness {
    /// The time since the last successful probe started, by the monotonic clock.
    pub age_seconds: Option<u64>,
    /// Why a probe has failed since the last success.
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
    /// Whether the lost installation's host was sealed, and a restore here would write plaintext.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_seal: bool,
    /// What to do, if the fault has no advice of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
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
    /// Whether the certificate needs a warning: at most a fifth of its lifetime, and at most 30
    /// days, are left. Automatic renewal usually begins earlier, when a third is left.
    pub fn is_due(self, now: UnixSeconds) -> bool {
        let lifetime = self.end.seconds_since(self.start);
        self.end.seconds_since(now) <= (lifetime / 5).clamp(0, CERTIFICATE_NOTICE_SECONDS_MAX)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Standbys {
    pub streaming: Vec<String>,
    /// The largest set of standbys that has streamed at the same time. Only its size is compared,
    /// because a failover changes the names.
    pub expected: Vec<String>,
    /// The number of standbys for which a commit waits.
    pub synchronous: usize,
    /// The standbys that are not eligible to confirm a commit.
    pub asynchronous: Vec<String>,
    /// Whether `synchronous_commit` is `local`.
    pub commits_locally: bool,
    /// Whether the database role can see only that the standbys are connected, and not their state.
    pub is_progress_hidden: bool,
}

/// The period to which the backup store can restore the installation.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Restorable {
    pub oldest: Option<UnixMillis>,
    /// A period whose backups vanished from the store before they expired. It is reported until the
    /// operator acknowledges the loss.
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

/// What a front end publishes about itself for the other front ends. It is empty if the front end's
/// release does not publish anything.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    pub version: Option<String>,
    /// The CA of the front end's API certificate.
    pub authority: Option<String>,
    /// A digest of each setting that all front ends must share.
    pub settings: BTreeMap<String, String>,
    /// The number of service clusters whose keys the front end can serve to its clients.
    pub served_clusters: usize,
    /// The front end's zone. It is known only if its machine also runs a host of the pool.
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

/// The results of the key check and of drills. The times here and in [`Backup::read_back`] come
/// from the database's clock.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    /// When these results were read.
    pub time: UnixMillis,
    pub keys: KeyCheck,
    /// When a drill last passed, with any recovery key.
    pub last_drill: Option<UnixMillis>,
    /// When a restore has created the database, if one has.
    pub last_restore: Option<UnixMillis>,
    /// Why a drill has failed since the last one that passed.
    pub drill_failure: Option<String>,
    /// Whether the current recovery key has passed neither a drill nor a restore.
    pub is_key_untested: bool,
}

impl Checks {
    /// Returns the seconds from `time` until these results were read.
    pub fn age(&self, time: Option<UnixMillis>) -> Option<i64> {
        time.map(|time| self.time.millis_since(time).max(0) / 1000)
    }
}

/// The authentication of the database's records.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Records {
    /// Whether the installation still accepts records without verifying their MAC.
    pub unverified: bool,
    /// The records that this process has refused, and that have not been repaired.
    pub refused: Vec<String>,
    /// How often this process has refused a record since it started.
    pub refusals: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceCluster {
    /// Whether this front end's calls to the cluster succeed. It is absent until KMS uses the
    /// cluster.
    pub serving: Option<bool>,
    /// The state of the cluster's HSMs. It is absent until they have been queried.
    pub members: Option<Members>,
    pub objects: u64,
    /// The number of objects up to which KMS fills the cluster. It is zero until the cluster is set
    /// up and has answered.
    pub objects_max: u64,
    /// The comparison with what the installation has made. It is absent until the first attempt.
    pub watch: Option<Watch>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    /// When the last comparison ended or, if none has, when the first attempt began.
    pub time: UnixSeconds,
    /// What that comparison found, and the operator has not accepted.
    pub differences: Vec<Difference>,
    /// Why the cluster refused the admin's login in that comparison.
    pub refusal: Option<String>,
    /// Why an attempt has failed since then.
    pub failure: Option<String>,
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
    /// The daemons' addresses that are not in `hsms.network`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outside_network: Vec<std::net::Ipv4Addr>,
    pub cause: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reconciler {
    /// The front end that holds the reconciler's lease.
    pub holder: Option<String>,
    /// The reconciler's jobs. Only the front end that holds the lease knows them.
    pub jobs: Vec<Job>,
    pub clock_alarm: Option<String>,
    /// Whether the alarm is about a jump of all clocks, and not about a difference between them.
    pub clocks_agree: bool,
    pub deletions_suspended: Option<String>,
    pub lost_writes: Option<String>,
    /// Whether the lost writes must have been made by a copy of the database that ran at the same
    /// time.
    pub were_concurrent: bool,
    /// The backup chains that the current state does not continue, and that so may hold lost
    /// writes.
    pub abandoned: Vec<AbandonedChain>,
    /// The number of conflicts that a merge has left undecided.
    pub conflicts: usize,
    /// The accounts of the first few conflicts.
    pub conflict_accounts: Vec<AccountId>,
    pub unexplained_generations: Vec<u64>,
    /// The directories on this machine that killed merges have left.
    pub merge_leftovers: Vec<String>,
    pub unknown_daemons: Vec<String>,
    /// The steps that adopt the unknown daemons, or give them up.
    pub unknown_remedy: Vec<Remedy>,
    /// The clusters whose maintenance cannot continue without help.
    pub blocked: Vec<Obstacle>,
    /// The clusters that would not survive the loss of a zone.
    pub exposed: Vec<Obstacle>,
    /// The tenants' clusters that have no backup, because their owners have named no recovery key.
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
    /// Whether the store has newer credentials than the front end that ships the backup.
    pub is_retired: bool,
    pub read_back: ReadBack,
    pub failure: Option<String>,
    /// Why expired backups stay in the store.
    pub retention_failure: Option<String>,
}

/// The backup of one source of data, such as the database or a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stream {
    /// How far the backup lags: the store has every write that is older than this. It is absent
    /// until a shipment is confirmed.
    pub lag_seconds: Option<f64>,
    /// Whether the current recovery key cannot decrypt the stream's newest backup.
    pub needs_other_key: bool,
    pub failure: Option<String>,
    /// Why the stream's last full backup is older than allowed.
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
    /// Why the relay cannot copy the events of changes from the database to the log.
    pub relay_failure: Option<String>,
    /// The state of the trail. It is absent if `[trail]` is not configured.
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

/// The names of the front ends, grouped by the value that they have announced for something.
pub type Groups<'a> = BTreeMap<&'a str, Vec<&'a str>>;
