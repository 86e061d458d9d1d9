//! The reconciler: one front end holds the lease and runs a worker thread per cluster, so that a
//! slow cluster delays no other.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod adoption;
pub mod copies;
mod manual_backup;
mod recovery;
mod restoration;
mod restored_credentials;
mod retention;
mod rotation;
mod salvage;
mod service;
mod service_backups;
mod tenant;
mod tenant_backups;
mod tenant_status;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub use adoption::Adoption;
use casemate_database::Record as _;
pub use manual_backup::WrittenBackup;
pub use recovery::Recovery;
pub use restoration::RestoreOutcome;
pub use restored_credentials::RestoredCredentials;
pub use salvage::Salvaged;
use worker::{Job, Shared, Worker};

use crate::installation::Installation;
use crate::installation::mirrors::Table;
use crate::model::{Cluster, ClusterState};
use crate::site::error::Result;

const LEASE: &str = "reconciler";
const LEASE_TERM: Duration = Duration::from_secs(6);
const TICK: Duration = Duration::from_secs(1);
/// An HSM notices within this time that it has lost its majority.
const MAJORITY_DELAY: Duration = Duration::from_secs(3);

/// Maintains all clusters whenever this front end holds the lease.
pub struct Reconciler {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

impl Reconciler {
    /// `holder` must be unique among the front ends, and the same after a restart.
    pub fn start(installation: Arc<Installation>, holder: String) -> Result<Self> {
        // Before the API can hand their addresses out. The census repeats it and reports failures.
        drop(installation.reserve_unknown());
        let shared = Arc::new(Shared::new(installation));
        let supervisor = Supervisor {
            shared: Arc::clone(&shared),
            holder,
            workers: BTreeMap::new(),
            seen: Arc::default(),
        };
        let thread = std::thread::Builder::new().name("reconciler".into());
        let thread = thread.spawn(|| supervisor.run())?;
        let site = &shared.installation.site;
        let (mut changes, sleeper) =
            (site.database.watch(&[Cluster::TABLE]), thread.thread().clone());
        site.runtime.spawn(async move {
            while changes.changed().await.is_ok() {
                sleeper.unpark();
            }
        });
        Ok(Self { shared, thread })
    }

    /// Finishes the current steps and releases the lease. The HSMs keep running.
    pub fn stop(self) {
        self.shared.stop();
        self.thread.thread().unpark();
        if self.thread.join().is_err() {
            tracing::error!("the reconciler panicked");
        }
    }
}

struct Supervisor {
    shared: Arc<Shared>,
    holder: String,
    workers: BTreeMap<Job, Worker>,
    /// The records at the last tick, to wake only the workers whose cluster changed.
    seen: Arc<Table<Cluster>>,
}

impl Supervisor {
    fn run(mut self) {
        while !self.shared.is_stopping() {
            if let Err(error) = self.tick() {
                tracing::warn!(%error, "maintenance is paused");
            }
            std::thread::park_timeout(TICK);
        }
        self.workers.values().for_each(Worker::wake);
        self.workers.into_values().for_each(Worker::join);
        self.shared.installation.lease.extend(Instant::now());
        let site = &self.shared.installation.site;
        if let Err(error) = site.run(site.database.release_lease(LEASE, &self.holder)) {
            tracing::warn!(%error, "cannot release the reconciler's lease");
        }
    }

    fn renew_lease(&self) -> Result<()> {
        let (site, left) = (&self.shared.installation.site, self.shared.lease_left());
        let expires = Instant::now() + LEASE_TERM;
        if left + TICK <= LEASE_TERM
            && site.run(site.database.acquire_lease(LEASE, &self.holder, LEASE_TERM))?
        {
            if left.is_zero() {
                tracing::info!(holder = self.holder, "this front end runs the reconciler");
                self.shared.findings().unknown = None;
                self.workers.get(&Job::Census).inspect(|worker| worker.wake());
            }
            self.shared.installation.lease.extend(expires);
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<()> {
        self.renew_lease()?;
        self.workers.retain(|_, worker| !worker.is_finished());
        if self.shared.lease_left().is_zero() {
            return Ok(());
        }
        let installation = &self.shared.installation;
        let site = &installation.site;
        let table = site.run(installation.mirrors.clusters.read())?;
        let clusters =
            Vec::from_iter(table.records().filter(|it| it.state != ClusterState::Deleted));
        let services = installation.wanted_service_clusters()?;
        let ids = services.iter().chain(clusters.iter().map(|cluster| &cluster.id));
        let ids: Vec<_> = ids.cloned().collect();
        let services = services.into_iter().map(Job::Service);
        let tenants = clusters.iter().map(|cluster| Job::Tenant(cluster.id.clone()));
        let network = site.driver.inventory().map(|_| Job::Network);
        for job in
            [Job::Census, Job::Retention].into_iter().chain(network).chain(services).chain(tenants)
        {
            if !self.workers.contains_key(&job) {
                self.workers.insert(job.clone(), Worker::spawn(Arc::clone(&self.shared), job)?);
            }
        }
        // The mirror replaces only the records that were written.
        let is_seen = |it: &Cluster| {
            self.seen.get(&it.id).is_some_and(|seen| std::ptr::eq(seen, it) || seen == it)
        };
        for changed in clusters.into_iter().filter(|it| !is_seen(it)) {
            self.workers.get(&Job::Tenant(changed.id.clone())).inspect(|worker| worker.wake());
        }
        self.seen = table;
        installation.publish_obstacles(&ids)
    }
}
