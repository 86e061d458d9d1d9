//! Rebuilds clusters from backups while no front end runs.

use std::fs::File;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use casemate_sdk::admin::backup::{Backup, RecoveryKey};
use casemate_sdk::admin::trust_of;
use casemate_sdk::backup_chain::Link;

use super::copies::{CopyStore, Imported, Recovered, Search};
use super::service::Service;
use super::{LEASE, LEASE_TERM, TICK, tenant};
use crate::deployment::claim_addresses;
use crate::deployment::monitor::Monitor;
use crate::deployment::plan::Recipient;
use crate::deployment::reason::Reason;
use crate::deployment::record::Deployment;
use crate::deployment::report::{Condition, Overall, Report};
use crate::files;
use crate::installation::Installation;
use crate::installation::hosted::is_service_cluster;
use crate::installation::service_access::ServiceCluster;
use crate::site::error::{Result, invalid};

const HOLDER: &str = "recovery";
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long a step may keep failing.
const PATIENCE: Duration = Duration::from_secs(90);
const PARALLEL_RESTORES: usize = 8;

/// What became of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// It serves.
    Restored,
    /// Only its customer can unlock the backup. `DescribeClusters` tells them how.
    WaitsForCustomer,
    /// It is attested, and this driver has no host on which its customer could unlock the backup.
    WaitsForPool,
    /// Why it is not restored. Maintenance keeps trying.
    Failed(String),
}

/// A note is never exported, so it marks only the restore into this database.
fn note_of(cluster: &str) -> String {
    format!("restore/{cluster}")
}

pub(super) fn read_link(path: &Path) -> Result<Link> {
    let file = File::open(path).map_err(files::at(path))?;
    Link::read(file).map_err(|error| invalid(format!("{}: {error}", path.display())))
}

impl Installation {
    /// Forgets a cluster's daemons, which no longer exist, and chooses the copy for its next first
    /// HSM. It suspends deletions. Returns `None` if a customer's cluster has no copy. A repeated
    /// call with the same `attempt` keeps what [`Self::finish_restore`] has achieved.
    pub fn prepare_restore(
        &self,
        cluster: &str,
        store: &dyn CopyStore,
        keys: &[RecoveryKey],
        attempt: &str,
    ) -> Result<Option<Recovered>> {
        let (site, note) = (&self.site, note_of(cluster));
        if site.run(site.database.note(&note))?.as_deref() == Some(attempt) {
            return Ok(self.history(cluster)?.recovered);
        }
        // A drill must not contact the recorded addresses, which are production's.
        let (here, recorded) = (site.driver.list()?, self.deployment(cluster)?.instances);
        if recorded.iter().any(|it| here.contains(&it.name))
            && self.view_of(cluster).is_ok_and(|view| view.health.has_majority)
        {
            return Err(invalid(format!("{cluster} is running, and a restore would overwrite it")));
        }
        let chosen =
            self.choose_copy(cluster, &Search { store: Some(store), ..Search::default() })?;
        let imported = chosen.map(|it| self.import(cluster, it, keys)).transpose()?;
        let recovered = self.start_over(cluster, imported.as_ref())?;
        site.run(site.database.set_note(&note, Some(attempt)))?;
        Ok(recovered)
    }

    /// Chooses the copy of each customer's cluster that has no HSMs, while `store` can read every
    /// generation.
    pub fn prepare_idle_clusters(&self, store: &dyn CopyStore) -> Result<()> {
        for record in self.deployments()? {
            let is_prepared =
                self.site.run(self.site.database.note(&note_of(&record.id)))?.is_some();
            if record.instances.is_empty() && record.backup.is_some() && !is_prepared {
                self.secure(&record, Some(store), false)?;
            }
        }
        Ok(())
    }

    /// Starts the prepared clusters, the service clusters first, and waits for them. It fails if a
    /// service cluster does. Any of `keys` may open their backups.
    pub fn finish_restore(
        &self,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<Vec<(String, RestoreOutcome)>> {
        let mut prepared = Vec::new();
        for Deployment { id, .. } in self.deployments()? {
            if self.site.run(self.site.database.note(&note_of(&id)))?.is_some() {
                prepared.push(id);
            }
        }
        let (services, tenants): (Vec<_>, Vec<_>) =
            prepared.into_iter().partition(|id| is_service_cluster(id));
        self.while_holding_lease(|| {
            let mut outcomes = Vec::new();
            for id in services {
                progress(&format!("Restoring {id}"));
                self.converge_service(&id, keys, progress)
                    .map_err(|error| invalid(format!("{id}: {error}")))?;
                outcomes.push((id, RestoreOutcome::Restored));
            }
            for batch in tenants.chunks(PARALLEL_RESTORES) {
                batch.iter().for_each(|id| progress(&format!("Restoring {id}")));
                std::thread::scope(|scope| {
                    let spawn = |id| (id, scope.spawn(move || self.converge_tenant(id)));
                    let mut threads = Vec::new();
                    threads.extend(batch.iter().map(String::as_str).map(spawn));
                    for (id, thread) in threads {
                        let panicked = RestoreOutcome::Failed("the restore panicked".into());
                        outcomes.push((id.to_owned(), thread.join().unwrap_or(panicked)));
                    }
                });
            }
            Ok(outcomes)
        })
    }

    /// Waits out the lease of a front end that has crashed, and renews it while `work` runs.
    pub(super) fn while_holding_lease<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let (site, start) = (&self.site, Instant::now());
        let acquire = || site.run(site.database.acquire_lease(LEASE, HOLDER, LEASE_TERM));
        while !acquire()? {
            if start.elapsed() > LEASE_TERM * 2 {
                return Err(invalid("stop all front ends first"));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        let (done, finished) = mpsc::channel::<()>();
        let result = std::thread::scope(|scope| {
            scope.spawn(move || {
                while finished.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    if !acquire().unwrap_or(false) {
                        tracing::warn!("cannot renew the reconciler's lease");
                    }
                }
            });
            let _done = done;
            work()
        });
        site.run(site.database.release_lease(LEASE, HOLDER))?;
        result
    }

    /// Verifies that a service cluster's own key signed a backup.
    pub(super) fn open_service_backup(&self, name: &str, path: &Path) -> Result<Backup> {
        let cluster_id = read_link(path)?.cluster().to_string();
        let cluster = self.site.run(self.site.database.get(name))?;
        let cluster = cluster.unwrap_or_else(|| ServiceCluster { name: name.into(), cluster_id });
        Ok(Backup::open(path, trust_of(&self.client_config(&cluster)?)?)?)
    }

    /// Stops a cluster's daemons and sets them aside with their data, so that its next first HSM
    /// restores `copy`. Without one, a customer's cluster keeps its recorded backup.
    pub(super) fn start_over(
        &self,
        id: &str,
        copy: Option<&Imported>,
    ) -> Result<Option<Recovered>> {
        let (site, old) = (&self.site, self.deployment(id)?);
        if copy.is_none() && is_service_cluster(id) {
            return Err(invalid(format!("{id} has no backup")));
        }
        site.suspend_deletions(&format!("{id} was restored from a backup"))?;
        let history = self.history(id)?;
        let history = copy.map(|copy| copy.begin_recovery(history, true));
        let mut next = Deployment {
            id: id.to_owned(),
            revision: old.revision + 1,
            backup: copy.map(|it| it.backup.clone()).or_else(|| old.backup.clone()),
            abandoned: old.abandoned.clone(),
            ..Deployment::default()
        };
        for name in site.driver.list()? {
            let slot = name.rsplit_once('-').map_or("", |(slot, _)| slot);
            let is_ours = name.starts_with(&format!("{id}-"))
                || old.instances.iter().any(|it| it.slot.id == slot)
                || site.driver.address(&name)?.and_then(|it| it.cluster).as_deref() == Some(id);
            if is_ours {
                site.driver.stop(&name)?;
                next = next.abandoning(&name);
            }
        }
        site.runtime.block_on(async {
            let mut transaction = site.database.begin().await?;
            claim_addresses(site, &mut transaction, (&old, &mut next), &[]).await?;
            transaction.put(&next).await?;
            if let Some(history) = &history {
                transaction.put(history).await?;
            }
            Ok::<_, crate::HostingError>(transaction.commit().await?)
        })?;
        history.as_ref().map(|it| self.announce(it)).transpose()?;
        self.reserve_unknown()?;
        Ok(history.and_then(|it| it.recovered))
    }

    /// A pool may have too few free hosts for all HSMs. The keys are back once one serves.
    pub(super) fn converge_service(
        &self,
        name: &str,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let service = Service { installation: self, name, recovery_keys: keys };
        let pass = |monitor: &mut Monitor| service.reconcile(true, monitor);
        let mut has_advised = false;
        let is_complete = self.converge(pass, |report| {
            let is_short = report.lacks_capacity() && !report.pause.is_zero();
            if is_short && !std::mem::replace(&mut has_advised, true) {
                self.advise_on_hosts(name, progress);
            }
            let serves = !report.slots.is_empty()
                && report.slots.values().all(|it| *it == Condition::Ready)
                && report.view.as_ref().is_some_and(|it| it.health.has_majority && it.is_active());
            (report.overall == Overall::Converged || is_short && serves).then_some(!is_short)
        })?;
        if !is_complete {
            progress(&format!("{name} serves, and gets its other HSMs when hosts are free"));
        }
        Ok(())
    }

    fn advise_on_hosts(&self, name: &str, progress: &dyn Fn(&str)) {
        progress(&format!("The pool has too few free hosts for {name}"));
        for daemon in self.unrecorded_daemons().unwrap_or_default() {
            if daemon.set_aside && daemon.addresses.cluster.as_deref() == Some(name) {
                let (address, daemon) = (daemon.addresses.provider_ip, daemon.name);
                progress(&format!(
                    "`casemate-cloud pool release {address} --daemon {daemon}` frees a host and \
                     destroys the old data on it"
                ));
            }
        }
    }

    pub(super) fn converge_tenant(&self, id: &str) -> RestoreOutcome {
        let pass = |monitor: &mut Monitor| {
            let report = tenant::reconcile(self, id, true, Recipient::Unchanged, monitor)?;
            report.ok_or_else(|| invalid("the cluster is deleted"))
        };
        let outcome = |report: &Report| match &report.advice {
            _ if report.backup.is_none() => Some(RestoreOutcome::Failed(
                "it has no backup, and starts again as an uninitialized cluster".into(),
            )),
            _ if report.overall == Overall::Converged => Some(RestoreOutcome::Restored),
            None if report.slots.is_empty()
                && !report.pause.is_zero()
                && report.problem.is_none() =>
            {
                Some(RestoreOutcome::Restored)
            }
            _ if report.blocked.contains(&Reason::NeedsAttestedHosts) => {
                Some(RestoreOutcome::WaitsForPool)
            }
            _ if report.lacks_capacity() => None,
            Some(_) => Some(RestoreOutcome::WaitsForCustomer),
            None => None,
        };
        self.converge(pass, outcome)
            .unwrap_or_else(|error| RestoreOutcome::Failed(error.to_string()))
    }

    /// Runs passes until `outcome` has one.
    pub(super) fn converge<T>(
        &self,
        pass: impl Fn(&mut Monitor) -> Result<Report>,
        mut outcome: impl FnMut(&Report) -> Option<T>,
    ) -> Result<T> {
        let (start, mut monitor, mut failing) = (Instant::now(), Monitor::default(), None);
        monitor.unknown = self.census()?;
        loop {
            let (pause, problem) = match pass(&mut monitor) {
                Ok(report) => match outcome(&report) {
                    Some(outcome) => return Ok(outcome),
                    None => (report.pause, report.problem.map(|it| it.error)),
                },
                Err(error) => (TICK, Some(error)),
            };
            failing = problem.as_ref().map(|_| failing.unwrap_or_else(Instant::now));
            if start.elapsed() > TIMEOUT || failing.is_some_and(|it| it.elapsed() > PATIENCE) {
                return Err(problem.unwrap_or_else(|| invalid("the HSMs did not become healthy")));
            }
            std::thread::sleep(pause);
        }
    }
}
