//! Rebuilds a cluster that has lost its majority, from the most advanced copy that is left.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use casemate_sdk::admin::backup::{KeyShare, RecoveryKey};

use super::MAJORITY_DELAY;
use super::restoration::{RestoreOutcome, last_position, read_link};
use super::service::Service;
use super::service_backups::{BackupFiles, Position, cluster_of_file};
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::{Observation, View};
use crate::deployment::record::{Deployment, Instance};
use crate::deployment::{self, most_advanced, take_backup};
use crate::installation::Installation;
use crate::installation::hosted::is_service_cluster;
use crate::installation::service_access::{FIRST_SERVICE_CLUSTER, ServiceCluster};
use crate::site::error::{Result, invalid};

/// How long a stopped HSM may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long survivors that answer get to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// What to recover.
pub struct Recovery<'a> {
    /// A copy to consider besides the survivors and the installation's own backups. It also selects
    /// the cluster. Without it, every service cluster that has no majority is recovered.
    pub backup: Option<&'a Path>,
    /// Restores `backup` even if there is a more advanced copy.
    pub exact: bool,
    /// The file that `init` wrote.
    pub recovery_key: &'a Path,
}

impl Installation {
    /// Returns the recovered clusters. Their old daemons are stopped and keep their data. All front
    /// ends must be stopped.
    pub fn recover(&self, request: &Recovery<'_>, progress: &dyn Fn(&str)) -> Result<Vec<String>> {
        let encrypted = || Err(invalid("the recovery key is encrypted"));
        let keys = [RecoveryKey::combine(vec![KeyShare::read(request.recovery_key, encrypted)?])?];
        let mut clusters = match request.backup {
            Some(path) => vec![self.cluster_of_backup(path)?],
            None => self.wanted_service_clusters()?.into_iter().collect(),
        };
        let all = clusters.join(", ");
        let works = |id: &String| self.view_of(id).is_ok_and(|view| view.health.has_majority);
        if clusters.iter().any(works) {
            std::thread::sleep(MAJORITY_DELAY);
        }
        clusters.retain(|id| !works(id));
        if clusters.is_empty() {
            return Err(invalid(format!("{all} has a majority and needs no recovery")));
        }
        self.while_holding_lease(|| {
            clusters.iter().try_for_each(|id| match request.backup {
                Some(path) if !is_service_cluster(id) => {
                    self.recover_tenant(id, path, request.exact, progress)
                }
                _ => self.recover_service(id, request, &keys, progress),
            })
        })?;
        Ok(clusters)
    }

    fn cluster_of_backup(&self, path: &Path) -> Result<String> {
        let id = read_link(path)?.1.cluster().to_string();
        let services = self.site.run(self.site.database.all::<ServiceCluster>())?;
        let known = services.into_iter().find(|it| it.cluster_id == id).map(|it| it.name);
        let named = path.file_name().and_then(|file| cluster_of_file(file.to_str()?));
        known.or_else(|| named.map(str::to_owned)).ok_or_else(|| {
            invalid("the backup's name must be CLUSTER.POSITION.backup, as `backup` wrote it")
        })
    }

    fn recover_service(
        &self,
        name: &str,
        request: &Recovery<'_>,
        keys: &[RecoveryKey; 1],
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let checked = |path: &Path| {
            self.open_service_backup(name, path)?;
            last_position(path).map(|position| (path.to_owned(), position))
        };
        let given = request.backup.map(checked).transpose()?;
        let source = if let Some((path, _)) = given.as_ref().filter(|_| request.exact) {
            path.clone()
        } else {
            let survivor = self.wake_survivors(name, keys, progress)?;
            let theirs = given.as_ref().map(|(_, position)| position.incarnation.clone());
            match survivor {
                Some(view) if view.health.has_majority => match &given {
                    Some((path, _)) if theirs != Some(view.incarnation()) => {
                        let kept = self.back_up_survivor(name, &view)?;
                        progress(&format!("{name} had another history, now in {}", kept.display()));
                        path.clone()
                    }
                    _ => {
                        progress(&format!("{name} was only stopped, and is running again"));
                        return self.converge_service(name, keys);
                    }
                },
                Some(view) => {
                    self.back_up_survivor(name, &view)?;
                    let (from, index) = (&view.from.name, view.status.index);
                    progress(&format!(
                        "The most advanced survivor is {from}, at log index {index}"
                    ));
                    self.best_backup(name, Some(view.incarnation()), given, progress)?
                }
                None => self.best_backup(name, theirs, given, progress)?,
            }
        };
        let backup = self.open_service_backup(name, &source)?;
        let (file, index) = (source.display(), backup.index());
        backup.unlock(&keys[0]).map_err(|error| invalid(format!("{file}: {error}")))?;
        progress(&format!("Restoring {name} from {file}, at log index {index}"));
        self.start_over(name, Some(&source))?;
        self.converge_service(name, keys)
    }

    /// Starts and adopts what is left of a cluster, and returns its best view.
    fn wake_survivors(
        &self,
        name: &str,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<Option<View>> {
        let service = Service { installation: self, name, recovery_keys: keys };
        let mut monitor = Monitor::default();
        monitor.unknown = self.census()?;
        let has_heirs =
            monitor.unknown.iter().any(|it| it.was_started_for(name) && it.reading.may_hold_keys());
        // A pass would create a new cluster, or restore a backup that has not been chosen.
        if self.deployment(name)?.instances.is_empty() && !has_heirs {
            return Ok(None);
        }
        let (start, mut answered) = (Instant::now(), None);
        loop {
            let report =
                deployment::reconcile(&self.site, &service.plan(false)?, &service, &mut monitor)?;
            let record = self.deployment(name)?;
            let seen = monitor.poll(&self.site, &record)?;
            let silent = silent_copies(&record, &seen);
            let copies = record.instances.iter().filter(|it| seen.reading(it).may_hold_keys());
            let witnesses =
                record.instances.iter().filter(|it| it.slot.witness && seen.is_healthy(it));
            let may_elect = (copies.count() + witnesses.count()) * 2 > record.instances.len();
            let is_settled = silent.is_empty() && !report.pause.is_zero();
            answered = is_settled.then(|| answered.unwrap_or_else(Instant::now));
            let is_final = answered.is_some_and(|it| !may_elect || it.elapsed() > ELECTION_TIMEOUT);
            let has_majority = seen.view.as_ref().is_some_and(|it| it.health.has_majority);
            if has_majority || is_final || start.elapsed() > START_TIMEOUT {
                for instance in silent.iter().filter(|_| !has_majority) {
                    progress(&format!("{} does not start, so its copy is not used", instance.name));
                }
                return Ok(most_advanced(&self.site, &record, &seen));
            }
            std::thread::sleep(report.pause.min(Duration::from_millis(200)));
        }
    }

    fn back_up_survivor(&self, name: &str, view: &View) -> Result<PathBuf> {
        let (site, files) = (&self.site, BackupFiles::of(&self.site, name));
        let taken =
            take_backup(&site.config.directory, &mut view.from.connect(site)?, &view.health);
        let (file, link) = taken.map_err(|error| {
            let from = &view.from.name;
            invalid(format!("cannot back up {from}: {error}; `--exact` restores a file without it"))
        })?;
        Ok(files.path(&files.store(file, &Position::of(&link))?))
    }

    /// The most advanced intact backup, preferably of `incarnation` or else of the recorded one.
    fn best_backup(
        &self,
        name: &str,
        incarnation: Option<String>,
        given: Option<(PathBuf, Position)>,
        progress: &dyn Fn(&str),
    ) -> Result<PathBuf> {
        let record = self.deployment(name)?;
        let incarnation = incarnation.or_else(|| record.backup.and_then(|it| it.incarnation));
        let mut all = BackupFiles::of(&self.site, name).list(None)?;
        all.extend(given);
        all.sort_by_key(|(_, position)| position.rank(incarnation.as_deref()));
        for (path, _) in all.into_iter().rev() {
            match self.open_service_backup(name, &path) {
                Ok(_) => return Ok(path),
                Err(error) => progress(&format!("Skipping {error}")),
            }
        }
        Err(invalid(format!("{name} has no survivor and no backup here: pass one with --backup")))
    }

    /// A customer's survivors are the customer's to give up, by deleting the HSMs.
    fn recover_tenant(
        &self,
        id: &str,
        path: &Path,
        exact: bool,
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let record = self.deployment(id)?;
        let seen = Monitor::default().poll(&self.site, &record)?;
        let survivor = record.instances.iter().find(|it| seen.reading(it).may_hold_keys());
        if let Some(Instance { name, .. }) = survivor.filter(|_| !exact) {
            return Err(invalid(format!(
                "{name} still has the keys of {id}: start a front end, or pass --exact to roll back"
            )));
        }
        let given = last_position(path)?;
        let is_behind = record.backup.is_some_and(|last| {
            last.incarnation == Some(given.incarnation) && last.index > given.index && !exact
        });
        if is_behind {
            progress(&format!("The database has a more advanced backup of {id}"));
        }
        self.start_over(id, Some(path).filter(|_| !is_behind))?;
        if !self.view_of(FIRST_SERVICE_CLUSTER).is_ok_and(|view| view.health.has_majority) {
            progress(&format!("{id} will be restored when a front end starts"));
            return Ok(());
        }
        progress(&format!("Restoring {id}"));
        match self.converge_tenant(id) {
            RestoreOutcome::Restored => {}
            RestoreOutcome::WaitsForCustomer => {
                progress(&format!("{id} waits for its customer's key"));
            }
            RestoreOutcome::Failed(cause) => return Err(invalid(format!("{id}: {cause}"))),
        }
        Ok(())
    }
}

/// The HSMs that have data but have not shown it.
fn silent_copies<'a>(record: &'a Deployment, seen: &Observation) -> Vec<&'a Instance> {
    let is_silent = |it: &&Instance| {
        let reading = seen.reading(it);
        !it.slot.witness && reading.may_hold_keys() && reading.status().is_none()
    };
    record.instances.iter().filter(is_silent).collect()
}
