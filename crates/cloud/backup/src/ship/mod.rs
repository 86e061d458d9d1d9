//! The shipper. The front end that holds its lease copies every stream to the store.
//!
//! A front end whose lease has run out may still have an upload in flight. It cannot replace an
//! object; if it takes a name first, its successor continues in a new generation.

mod board;
pub(crate) mod chain;
pub(crate) mod contents;
pub(crate) mod follower;
pub(crate) mod generation;
mod other_stores;
pub(crate) mod permit;
mod presence;
pub(crate) mod read_back;
pub(crate) mod retention;
mod sources;
mod term;
mod upkeep;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;
use casemate_database::Database;
use casemate_sdk::provider::Connection;
pub use generation::{claim_new_generation, own_generation};
use term::Term;
use tokio::runtime::Handle;

use crate::status::Published;
use crate::{Files, Identity, Result, Store, Tip};

const LEASE: &str = "backup";
const LEASE_TERM: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(500);
/// Between two renewals of the lease and the status.
const RENEWAL: Duration = Duration::from_millis(1500);
/// How long stopping waits for the last writes to ship.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(4);

/// A cluster that has HSMs.
#[derive(Clone, Debug)]
pub struct HostedCluster {
    /// Its API id, or a service cluster's name.
    pub id: String,
    /// Whether it holds KMS keys for every account.
    pub is_service: bool,
}

/// What the shipper needs of the installation besides its database. The methods block.
pub trait Host: Send + Sync {
    /// Signs and encrypts. It is never older than the credentials that `files` has returned.
    fn identity(&self) -> Result<Identity>;
    /// The credentials and certificates.
    fn files(&self) -> Result<Files>;
    /// The clusters to back up.
    fn clusters(&self) -> Result<Vec<HostedCluster>>;
    /// Connects to one of a cluster's HSMs. `None` if it is not active or has no backup recipient.
    fn connect(&self, cluster: &str) -> Result<Option<Connection>>;
    /// Describes the incarnations from which `incarnation` of a cluster was restored.
    fn lineage(&self, cluster: &str, incarnation: &str) -> Result<String>;
    /// Whether no release before 0.7.0 can run any more. Those do not read the contents' stream.
    fn may_share_contents(&self) -> bool;
    /// Describes how far the credentials among `files` have been rotated.
    fn credentials_version(&self, files: &Files) -> Result<String>;

    /// Records `tip` as abandoned, unless the state that is about to supersede it continues it. That
    /// state is a cluster's cursor, or the version of the credentials.
    fn supersede(&self, tip: &Tip, state: &str) -> Result<()>;

    /// The folders of the chains that retention must spare, if its period begins at `cutoff`.
    fn kept_chains(&self, cutoff: UnixMillis) -> Result<Vec<String>>;

    /// The time, if several clocks agree on it and deletions may run.
    fn deletion_time(&self) -> Option<UnixMillis>;
    /// Records that retention has deleted this folder.
    fn chain_deleted(&self, folder: &str);
    /// Records that objects have left this stream's folder, and that a new chain replaces them.
    fn objects_lost(&self, folder: &str);
}

/// Everything that a shipper works with.
pub struct Settings {
    /// Where the backups go.
    pub store: Store,
    /// How far back a restore can go. Zero keeps everything.
    pub retention_days: u16,
    /// The files and clusters.
    pub host: Box<dyn Host>,
    /// The metadata, and the lease.
    pub database: Database,
    /// Unique among the front ends, and the same after a restart.
    pub holder: String,
    /// Runs the requests to the store and the database.
    pub runtime: Handle,
}

/// Ships whenever this front end holds the lease.
pub struct Shipper {
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Shipper {
    /// Returns at once, also if the store is unreachable.
    pub fn start(settings: Settings) -> Result<Self> {
        let stopping = Arc::new(AtomicBool::new(false));
        let (holder, stop) =
            (LeaseHolder { settings: Arc::new(settings), held: None }, Arc::clone(&stopping));
        let thread = std::thread::Builder::new().name("backup-lease".into());
        Ok(Self { stopping, thread: thread.spawn(move || holder.run(&stop))? })
    }

    /// Ships the last writes if the store answers in time, and releases the lease.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Release);
        self.thread.thread().unpark();
        if self.thread.join().is_err() {
            tracing::error!("the backup's shipper panicked");
        }
    }
}

struct Held {
    term: Arc<Term>,
    renewed: Instant,
    status: Published,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.term.end();
    }
}

struct LeaseHolder {
    settings: Arc<Settings>,
    held: Option<Held>,
}

impl LeaseHolder {
    fn run(mut self, stopping: &AtomicBool) {
        let mut is_failing = false;
        while !stopping.load(Ordering::Acquire) {
            let result = self.tick();
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(%error, "cannot renew the backup's lease");
            }
            is_failing = result.is_err();
            std::thread::park_timeout(TICK);
        }
        let Some(held) = self.held.take() else { return };
        let asked = Instant::now();
        held.term.board.wake_all();
        while !held.term.board.have_all_settled(asked) && asked.elapsed() < FLUSH_TIMEOUT {
            std::thread::sleep(Duration::from_millis(10));
        }
        drop(held);
        let Settings { runtime, database, holder, .. } = &*self.settings;
        if let Err(error) = runtime.block_on(database.release_lease(LEASE, holder)) {
            tracing::warn!(%error, "cannot release the backup's lease");
        }
    }

    fn tick(&mut self) -> Result<()> {
        let Settings { runtime, database, holder, .. } = &*self.settings;
        self.held.take_if(|held| held.term.has_ended() || held.term.is_outdated());
        if self.held.as_ref().is_some_and(|held| held.renewed.elapsed() < RENEWAL) {
            return Ok(());
        }
        let asked = Instant::now();
        let is_holder = runtime.block_on(database.acquire_lease(LEASE, holder, LEASE_TERM))?;
        // Another front end may have shipped during a lapse, so a new term reads the store again.
        self.held.take_if(|held| !(is_holder && held.term.extend(asked + LEASE_TERM)));
        if !is_holder {
            return Ok(());
        }
        let held = match self.held.take() {
            Some(held) => held,
            None => {
                let status = runtime.block_on(Published::read(database))?.unwrap_or_default();
                tracing::info!(holder, "this front end ships the backup");
                Held {
                    term: Term::start(&self.settings, asked + LEASE_TERM, &status)?,
                    renewed: asked,
                    status,
                }
            }
        };
        let held = self.held.insert(held);
        held.renewed = asked;
        held.term.board.publish(&mut held.status, runtime.block_on(database.now())?);
        runtime.block_on(held.status.write(database))
    }
}
