//! Rebuilds a cluster that has lost its majority, from the most advanced copy that is left.
//!
//! This implements `cluster recover`. A *survivor* is an HSM of such a cluster that still has its
//! data. A service cluster's survivors are started first, because they may regain their majority,
//! or have newer writes than any backup.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use casemate_sdk::admin::backup::RecoveryKey;

use super::{RestoreOutcome, Restorer};
use crate::backups::copies::{CopyStore, Recovered, Search};
use crate::backups::lineage::Position;
use crate::backups::service::{BackupFiles, cluster_of_file};
use crate::backups::{first_link_of, last_link_of};
use crate::clusters::{FIRST_SERVICE_CLUSTER, MAJORITY_DELAY, ServiceCluster, is_service_cluster};
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::{Observation, View};
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::deployment::{self, most_advanced, take_backup};
use crate::model::Cluster;

/// The former path of this module, which operators' log filters may name.
const LOG_TARGET: &str = "casemate_control_plane::recovery::majority";

/// How long a stopped HSM may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long survivors that answer get to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of [`Restorer::recover`].
pub struct Recovery<'a> {
    /// A backup file to consider besides the survivors and the installation's own backups. The file
    /// also selects the cluster. Without a file, every service cluster that has no majority is
    /// recovered.
    pub backup: Option<&'a Path>,
    /// Restores `backup` even if there is a more advanced copy.
    pub exact: bool,
    /// The recovery keys to try on a service cluster's backup.
    pub recovery_keys: &'a [RecoveryKey],
    /// The backup store, if there is one.
    pub store: Option<&'a dyn CopyStore>,
    /// Called with a message for each step.
    pub progress: &'a dyn Fn(&str),
    /// Called for each cluster as soon as its copy is chosen.
    pub chosen: &'a dyn Fn(&Recovered),
}

/// What is left of a service cluster's daemons.
#[derive(Default)]
struct Survivors {
    /// The state of the most advanced HSM that answers.
    best: Option<View>,
    /// A description of each daemon that has data on its disk but does not answer.
    unread: Vec<String>,
}

impl Restorer {
    /// Recovers the requested clusters that have no majority, and returns their ids.
    ///
    /// The clusters' old daemons are stopped and keep their data. All front ends must be stopped.
    pub fn recover(&self, request: &Recovery<'_>) -> Result<Vec<String>> {
        let mut clusters = match request.backup {
            Some(path) => vec![self.cluster_of_backup(path)?],
            None => self.clusters.wanted_service_clusters()?.into_iter().collect(),
        };
        let all = clusters.join(", ");

        // An HSM may still report a majority that it has just lost, so ask again after a delay.
        let works = |id: &String| self.clusters.has_majority(id);
        if clusters.iter().any(works) {
            std::thread::sleep(MAJORITY_DELAY);
        }
        clusters.retain(|id| !works(id));
        if clusters.is_empty() {
            return Err(HostingError::HasMajority(all));
        }

        self.while_holding_lease(|| {
            clusters.iter().try_for_each(|id| match request.backup {
                Some(_) if !is_service_cluster(id) => self.recover_tenant(id, request),
                _ => self.recover_service(id, request),
            })
        })?;
        Ok(clusters)
    }

    /// Starts the stopped HSMs of each service cluster that has no majority, unless a running front
    /// end holds the reconciler's lease and will do that itself.
    pub fn wake_service_clusters(&self, progress: &dyn Fn(&str)) -> Result<()> {
        for name in self.clusters.service_clusters()? {
            if self.clusters.has_majority(&name) {
                continue;
            }

            progress(&format!("Waiting for the HSMs of {name}"));
            if let Err(error) =
                self.while_holding_lease(|| self.wake_survivors(&name, &[], progress))
            {
                tracing::debug!(target: LOG_TARGET, name, %error, "the HSMs were not started");
            }
        }
        Ok(())
    }

    /// Finds the cluster that a backup file belongs to, by the cluster id in its header or else by
    /// the file's name.
    fn cluster_of_backup(&self, path: &Path) -> Result<String> {
        let id = first_link_of(path)?.cluster().to_string();
        let services = self.context.run(self.context.database.all::<ServiceCluster>())?;
        let known = services.into_iter().find(|it| it.cluster_id == id).map(|it| it.name);
        let named = path.file_name().and_then(|file| cluster_of_file(file.to_str()?));
        known.or_else(|| named.map(str::to_owned)).ok_or_else(|| {
            invalid("the backup's name must be CLUSTER.POSITION.backup, as it was exported")
        })
    }

    fn recover_service(&self, name: &str, request: &Recovery<'_>) -> Result<()> {
        let &Recovery { backup: given, mut exact, recovery_keys: keys, progress, .. } = request;
        if let Some(path) = given {
            last_link_of(path)?;
            self.copies.open_service_backup(name, path)?;
        } else if self.has_restoring_daemon(name)? {
            progress(&format!("Continuing the interrupted recovery of {name}"));
            self.histories.of(name)?.recovered.iter().for_each(request.chosen);
            return self.converge_service(name, keys, progress);
        }

        let Survivors { best, unread } =
            if exact { Survivors::default() } else { self.wake_survivors(name, keys, progress)? };
        let mut saved = None;
        if let Some(view) = &best {
            if view.health.has_majority {
                let diverges = |path| self.copies.diverges(name, path, &view.incarnation());
                if given.map(diverges).transpose()? != Some(true) {
                    progress(&format!("{name} was only stopped, and is running again"));
                    return self.converge_service(name, keys, progress);
                }

                let kept = self.back_up_survivor(name, view)?;
                progress(&format!("{name} had another history, now in {}", kept.display()));
                exact = true;
            } else {
                let from = &view.from.name;
                let index = view.status.index;
                progress(&format!("The most advanced survivor is {from}, at log index {index}"));
                saved = Some((from.as_str(), self.back_up_survivor(name, view)?));
            }
        }

        self.check_hosts(name)?;

        let survivor = saved.as_ref().map(|(from, path)| (*from, path.as_path()));
        self.restore_best(name, request, Search { exact, survivor, unread, ..Search::default() })?;
        self.converge_service(name, keys, progress)
    }

    /// Whether an interrupted recovery has already chosen its copy and started an empty daemon for
    /// it.
    ///
    /// Such a recovery is continued. Starting over would set the daemon aside, and the daemon would
    /// keep occupying its host.
    fn has_restoring_daemon(&self, name: &str) -> Result<bool> {
        let record = self.clusters.deployment(name)?;
        let restoring = record.instances.iter().filter(|it| it.phase == Phase::Restoring);
        let mut found = restoring.filter_map(|it| self.context.driver.find(&it.name).ok());
        Ok(found.any(|it| it.running && !it.has_keys))
    }

    /// Fails if all empty hosts of a pool are outdated, so that no new HSM could start. This is
    /// checked before the survivors are stopped, while they can still serve.
    fn check_hosts(&self, name: &str) -> Result<()> {
        let is_full =
            self.context.driver.inventory().is_some_and(|it| it.vacancies(None).is_empty());
        self.outdated_hosts_error(name).filter(|_| is_full).map_or(Ok(()), Err)
    }

    /// Chooses a copy and sets the old daemons aside.
    fn restore_best(&self, id: &str, request: &Recovery<'_>, search: Search<'_>) -> Result<()> {
        let &Recovery { backup: given, progress, .. } = request;
        let search = Search { store: request.store, given, progress: Some(progress), ..search };
        let chosen = match self.copies.choose(id, &search) {
            Err(HostingError::StoreUnreadable(_)) if search.exact => {
                self.copies.choose(id, &Search { store: None, ..search })?
            }
            chosen => chosen?,
        };
        let chosen = chosen.ok_or_else(|| {
            invalid(format!("{id} has no survivor and no backup here: pass one with --backup"))
        })?;

        let copy = self.copies.import(id, chosen, request.recovery_keys)?;
        progress(&format!("Restoring {id} from {}, at log index {}", copy.name, copy.backup.index));
        self.start_over(id, Some(&copy))?.iter().for_each(request.chosen);
        Ok(())
    }

    /// Starts and adopts the daemons that are left of a service cluster, and reports their state.
    ///
    /// Returns when the cluster has a majority, when all survivors answer but elect no leader, or
    /// after `START_TIMEOUT`.
    fn wake_survivors(
        &self,
        name: &str,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<Survivors> {
        let service = self.passes.service(name, keys);
        let mut monitor = Monitor::default();
        monitor.unknown = self.census.take()?;

        let has_unrecorded_hsms =
            monitor.unknown.iter().any(|it| it.was_started_for(name) && it.reading.may_hold_keys());
        // Without any daemon, a pass would create a new cluster, or restore a backup that has not
        // been chosen.
        if self.clusters.deployment(name)?.instances.is_empty() && !has_unrecorded_hsms {
            return Ok(Survivors::default());
        }

        let start = Instant::now();
        let mut answered = None;
        loop {
            let report = deployment::reconcile(
                &self.context,
                &service.plan(false)?,
                &service,
                &mut monitor,
            )?;
            let record = self.clusters.deployment(name)?;
            let seen = monitor.poll(&self.context, &record)?;
            let silent = silent_copies(&record, &seen);

            let is_settled = silent.is_empty() && !report.pause.is_zero();
            answered = is_settled.then(|| answered.unwrap_or_else(Instant::now));
            let is_final = answered
                .is_some_and(|it| !may_elect(&record, &seen) || it.elapsed() > ELECTION_TIMEOUT);
            let has_majority = seen.view.as_ref().is_some_and(|it| it.health.has_majority);

            if has_majority || is_final || start.elapsed() > START_TIMEOUT {
                for instance in silent.iter().filter(|_| !has_majority) {
                    progress(&format!("{} does not start, so its copy is not used", instance.name));
                }
                let best = most_advanced(&self.context, &record, &seen);
                return Ok(Survivors { best, unread: describe_unread(&silent, &seen) });
            }
            std::thread::sleep(report.pause.min(Duration::from_millis(200)));
        }
    }

    fn back_up_survivor(&self, name: &str, view: &View) -> Result<PathBuf> {
        let context = &self.context;
        let taken =
            take_backup(&context.config.directory, &mut view.from.connect(context)?, &view.health);
        let (file, link) = taken.map_err(|error| {
            let from = &view.from.name;
            invalid(format!("cannot back up {from}: {error}; `--exact` restores a file without it"))
        })?;

        let files = BackupFiles::of(context, name);
        Ok(files.path(&files.store(file, &Position::of(&link))?))
    }

    /// Recovers a customer's cluster from a file.
    ///
    /// Unless `exact` is set, this fails while an HSM may still hold the keys. It is the customer
    /// who gives up such an HSM, by deleting it.
    fn recover_tenant(&self, id: &str, request: &Recovery<'_>) -> Result<()> {
        let &Recovery { exact, progress, .. } = request;
        let record = self.clusters.deployment(id)?;
        let seen = Monitor::default().poll(&self.context, &record)?;
        let survivor = record.instances.iter().find(|it| seen.reading(it).may_hold_keys());
        if let Some(Instance { name, .. }) = survivor.filter(|_| !exact) {
            return Err(invalid(format!(
                "{name} still has the keys of {id}: start a front end, or pass --exact to roll back"
            )));
        }

        if let Some(path) = request.backup {
            let cluster = self.context.run(self.context.database.get::<Cluster>(id))?;
            let theirs = last_link_of(path)?.cluster();
            if cluster.and_then(|it| it.trust()).is_some_and(|it| it.cluster != theirs) {
                return Err(invalid(format!("{} is no backup of {id}", path.display())));
            }
        }

        self.restore_best(id, request, Search { exact, ..Search::default() })?;
        if !self.clusters.has_majority(FIRST_SERVICE_CLUSTER) {
            progress(&format!("{id} will be restored when a front end starts"));
            return Ok(());
        }

        match self.converge_tenant(id) {
            RestoreOutcome::Restored => {}
            RestoreOutcome::WaitsForCustomer => {
                progress(&format!("{id} waits for its customer's key"));
            }
            RestoreOutcome::WaitsForPool => {
                return Err(invalid(format!("{id} is attested, and the driver is not `pool`")));
            }
            RestoreOutcome::Failed(cause) => return Err(invalid(format!("{id}: {cause}"))),
        }
        Ok(())
    }
}

/// Returns the HSMs that may hold keys but have not reported their status.
fn silent_copies<'a>(record: &'a Deployment, seen: &Observation) -> Vec<&'a Instance> {
    let is_silent = |it: &&Instance| {
        let reading = seen.reading(it);
        !it.slot.witness && reading.may_hold_keys() && reading.status().is_none()
    };
    record.instances.iter().filter(is_silent).collect()
}

/// Whether enough members are left to elect a leader.
fn may_elect(record: &Deployment, seen: &Observation) -> bool {
    let copies = record.instances.iter().filter(|it| seen.reading(it).may_hold_keys());
    let witnesses = record.instances.iter().filter(|it| it.slot.witness && seen.is_healthy(it));
    (copies.count() + witnesses.count()) * 2 > record.instances.len()
}

/// Describes the silent HSMs whose disks are known to hold keys.
fn describe_unread(silent: &[&Instance], seen: &Observation) -> Vec<String> {
    let has_data =
        |it: &Instance| seen.reading(it).presence.as_ref().is_some_and(|disk| disk.has_keys);
    let unread = silent.iter().filter(|it| has_data(it));
    unread
        .map(|it| format!("{} may have a more advanced copy, but does not start", it.name))
        .collect()
}
