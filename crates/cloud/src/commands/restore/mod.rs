//! `restore` and `drill`.
//!
//! The database's import stays unfinished until the clusters are back. No front end opens such a
//! database, and the same command continues after an interruption.

mod credentials;
pub(super) mod drill;
mod merge;
mod source;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use casemate_backup::{Archive, METADATA, Plan, import_metadata};
use casemate_control_plane::copies::{CopySource, extract_copy};
use casemate_control_plane::driver::{Driver as _, KubernetesDriver, ProcessDriver};
use casemate_control_plane::model::{Cluster, ClusterState};
use casemate_control_plane::pool::Hosts;
use casemate_control_plane::{HostingConfig, RestoreOutcome};
use casemate_database::{Database, Error as DatabaseError, Import};
use casemate_kms::Inventory;
use credentials::CaughtUp;
use source::{Downloaded, Source, progress};
use tokio::runtime::Runtime;

use super::rotate_credentials::catch_up;
use super::{ConfigFile, check_keys, recoveries};
use crate::backend::Backend;
use crate::backup::installation_files::Locations;
use crate::backup::stored_copies::StoredCopies;
use crate::backup::{recovery_key, table};
use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Error, Result};

#[derive(clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    source: Source,
    /// Restore only the database and the files, because the HSMs have survived
    #[arg(long, group = "part")]
    keep_hsms: bool,
    /// Bring back the writes that a failover or rollback of the database lost; front ends may run
    #[arg(long, group = "part", conflicts_with_all = ["at", "generation", "partial"])]
    merge: bool,
    /// The database was rolled back to before `rotate-credentials`: trust its retired MACs
    #[arg(long, conflicts_with_all = ["extract_credentials", "extract_clusters"])]
    catch_up: bool,
    /// Only write the credentials and certificates into this new directory
    #[arg(long, value_name = "DIRECTORY", group = "part")]
    extract_credentials: Option<PathBuf>,
    /// Only write a backup file for each cluster into this new directory
    #[arg(long, value_name = "DIRECTORY", group = "part")]
    extract_clusters: Option<PathBuf>,
}

impl Restore {
    pub(super) fn run(self) -> Result<()> {
        if self.merge {
            return merge::run(&self.config.path, &self.source, self.catch_up);
        }
        if let Some(directory) = &self.extract_credentials {
            return self.extract(directory, |found| {
                Locations::inside(directory).write(&found.plan.files)?;
                Ok(found.caught_up.warning)
            });
        }
        if let Some(directory) = &self.extract_clusters {
            return self.extract(directory, |found| self.write_clusters(found, directory));
        }
        let (config, runtime) = (Config::load(&self.config.path)?, Runtime::new()?);
        // Only the downloads are private: daemons with other users pass through the parent.
        fs::create_dir_all(&config.hsms.directory).context(config.hsms.directory.display())?;
        // A pool's hosts answer only to the credentials, which the store has.
        let is_pool = config.driver == DriverKind::Pool;
        let downloads = config.hsms.directory.join("restore");
        if !is_pool {
            self.check_no_hsms(&config, &runtime, &downloads)?;
        }
        let Downloaded { plan, archive, caught_up } =
            self.source.download(config.backup.as_ref(), &runtime, &downloads)?;
        if is_pool {
            let written = Locations::inside(&downloads).write(&plan.files);
            let checked = written.and_then(|()| self.check_no_hsms(&config, &runtime, &downloads));
            checked.inspect_err(|_| remove(&downloads))?;
        }
        let import = begin(&config, &runtime, &plan).inspect_err(|_| remove(&downloads))?;
        let (backend, import) = load(config, runtime, import, &plan)?;
        caught_up.accept(&backend.installation)?;
        if self.catch_up {
            backend.installation.accept_retired_records(0, true);
        }
        backend.installation.suspend_deletions("the installation was restored")?;
        let is_whole = report_metadata(&plan);
        let restore = || restore_clusters(&backend, &plan, archive, &self.source);
        let shortfall = (!self.keep_hsms).then(restore).transpose()?;
        let has_caught_up = self.leave_retired_secrets(&backend, caught_up)?;
        backend.runtime.block_on(import.finish(&plan.position))?;
        remove(&downloads);
        println!("The installation is restored. Start the front ends.");
        println!("Scheduled deletions are suspended until `casemate-cloud deletions resume`.");
        caught_up.warning.inspect(|warning| println!("Warning: {warning}."));
        if backend.installation.rotation_stage().is_some() {
            println!(
                "A rotation was under way. Finish it with `casemate-cloud rotate-credentials --resume`."
            );
        }
        check_keys::outer_key_notes(&backend)?.iter().for_each(|note| println!("{note}"));
        check_keys::warn_of_unlisted_endpoints(&backend)?;
        if let Some(mut shortfall) = shortfall {
            shortfall.check_keys(&backend).context("cannot check the keys")?;
            if shortfall.lost > 0 {
                return Err("the installation works, but not every key is back: see above".into());
            }
        }
        if !is_whole || !has_caught_up || caught_up.warning.is_some() {
            return Err("the installation works, but not everything is back: see above".into());
        }
        Ok(())
    }

    /// Moves a restore point from before a rotation to the current credentials. Returns whether
    /// nothing is left to do.
    fn leave_retired_secrets(&self, backend: &Backend, caught_up: CaughtUp) -> Result<bool> {
        let is_behind = self.catch_up
            || caught_up.has_retired_secrets()
            || !self.keep_hsms && catch_up::has_retired_logins(backend)?;
        Ok(!is_behind || catch_up::after_restore(backend))
    }

    /// Returns what is wrong with the files, if anything.
    fn write_clusters(&self, found: Downloaded, directory: &Path) -> Result<Option<&'static str>> {
        let (store, mut fault) =
            (StoredCopies::selected(found.archive, self.source.selection()), None);
        for cluster in store.running_clusters()? {
            let path = directory.join(format!("{cluster}.{}.backup", found.plan.time));
            let copy = extract_copy(&store, &cluster, &path)?;
            match &copy {
                Some((time, losses)) => {
                    recoveries::print_copy(&cluster, *time, CopySource::Store, losses);
                }
                None => {
                    println!("loss {cluster} its copies are encrypted for another recovery key");
                }
            }
            if copy.is_none_or(|(_, losses)| !losses.is_empty()) {
                fault = Some("the files lack writes: see the losses above");
            }
        }
        Ok(fault)
    }

    fn extract(
        &self,
        directory: &Path,
        write: impl FnOnce(Downloaded) -> Result<Option<&'static str>>,
    ) -> Result<()> {
        if directory.symlink_metadata().is_ok() {
            return Err(format!("{} exists", directory.display()).into());
        }
        let configured = table::load(&self.config.path)?;
        let downloads = directory.join("downloads");
        let runtime = Runtime::new()?;
        let found = self.source.download(configured.as_ref(), &runtime, &downloads);
        let fault = found.and_then(write).inspect_err(|_| remove(directory))?;
        remove(&downloads);
        println!("Wrote {}. Keep it secret.", directory.display());
        fault.map_or(Ok(()), |fault| Err(fault.into()))
    }

    /// The only daemons allowed are those that an interrupted restore has started.
    fn check_no_hsms(&self, config: &Config, runtime: &Runtime, downloads: &Path) -> Result<()> {
        let database = match runtime.block_on(Database::open(&config.prepare_database_url()?)) {
            Err(DatabaseError::ImportUnfinished(_)) => return Ok(()),
            opened => opened?,
        };
        let daemons = match config.driver {
            DriverKind::Process | DriverKind::Netns => ProcessDriver::new(&config.hsms)?.list()?,
            DriverKind::Pool => {
                Hosts::new(config.pool()?, &HostingConfig::new(downloads, config.hsms.network))?
                    .daemons()
            }
            DriverKind::Kubernetes => {
                let handle = runtime.handle().clone();
                KubernetesDriver::new(config.kubernetes()?, database, handle)?.list()?
            }
        };
        match (daemons.first(), self.keep_hsms) {
            (None, true) => Err("there are no HSMs to keep".into()),
            (Some(daemon), false) => Err(format!(
                "HSMs such as {daemon} exist, and a restore replaces nothing; if only the database \
                 is lost, pass --keep-hsms"
            )
            .into()),
            _ => Ok(()),
        }
    }
}

fn remove(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory)
        && directory.exists()
    {
        tracing::warn!(directory = %directory.display(), %error, "cannot delete the downloads");
    }
}

/// Fails, and has changed nothing, if the credentials or the database are another installation's.
fn begin(config: &Config, runtime: &Runtime, plan: &Plan) -> Result<Import> {
    Locations::of(config).check_free(&plan.files)?;
    let url = config.prepare_database_url()?;
    runtime.block_on(Import::open(&url, &plan.id)).map_err(|error| match error {
        DatabaseError::NotEmpty => "the database is in use, and a restore replaces nothing".into(),
        DatabaseError::OtherImport(_) => Error::from(
            "an interrupted restore used another restore point: repeat its options, or run on an \
             empty database and without its HSMs",
        ),
        error => error.into(),
    })
}

fn load(
    config: Config,
    runtime: Runtime,
    mut import: Import,
    plan: &Plan,
) -> Result<(Backend, Import)> {
    Locations::of(&config).write(&plan.files)?;
    println!("Loading the database.");
    import_metadata(&mut import, &plan.metadata, runtime.handle(), &progress("Loading"))?;
    Ok((Backend::with_database(config, runtime, import.database().clone())?, import))
}

/// Prints the time of the database's copy. Returns whether no stream is known to lack writes.
fn report_metadata(plan: &Plan) -> bool {
    let own = plan.damage.iter().filter(|it| it.object.split('/').any(|part| part == METADATA));
    let losses: Vec<_> = own.map(|it| format!("in the backup store, {it}")).collect();
    recoveries::print_copy(METADATA, plan.position.time, CopySource::Store, &losses);
    plan.damage.is_empty()
}

/// What a restore has not brought back.
#[derive(Default)]
struct Shortfall {
    /// Clusters, known losses of writes, and key materials.
    lost: usize,
    /// The clusters that only their customers can open.
    waiting: Vec<String>,
}

/// Fails if a service cluster does.
fn restore_clusters(
    backend: &Backend,
    plan: &Plan,
    mut archive: Archive,
    source: &Source,
) -> Result<Shortfall> {
    let (installation, keys) = (&backend.installation, source.keys()?);
    archive.read_as(&recovery_key::identity(&backend.config.hsms)?);
    let store = StoredCopies::selected(archive, source.selection());
    let clusters = backend.runtime.block_on(backend.database.all::<Cluster>())?;
    // A cluster that was never activated has no keys to lose.
    let was_active = |id: &String| {
        use ClusterState::{Active, Degraded, UpdateInProgress};
        let mut known = clusters.iter().filter(|it| it.id == *id);
        plan.clusters.contains_key(id)
            || known.any(|it| matches!(it.state, Active | Degraded | UpdateInProgress))
    };
    let mut wanted = BTreeSet::from_iter(installation.deployed_clusters()?);
    wanted.extend(installation.service_clusters()?);
    let mut shortfall = Shortfall::default();
    for cluster in wanted {
        let attempt = plan.clusters.get(&cluster).and_then(|path| path.file_name()?.to_str());
        let prepared =
            installation.prepare_restore(&cluster, &store, &keys, attempt.unwrap_or("none"));
        if let Some(copy) = prepared.context(&cluster)? {
            recoveries::print(&copy);
            shortfall.lost += copy.losses.len();
        }
    }
    installation.prepare_idle_clusters(&store)?;
    for (cluster, outcome) in installation.finish_restore(&keys, &|step| println!("{step}."))? {
        match outcome {
            RestoreOutcome::Restored => println!("{cluster} is restored."),
            RestoreOutcome::WaitsForCustomer => {
                println!("{cluster} waits for its customer's recovery key.");
                shortfall.waiting.push(cluster);
            }
            RestoreOutcome::WaitsForPool => {
                println!("{cluster} waits for its customer, and for a pool with attested hosts.");
                shortfall.waiting.push(cluster);
            }
            RestoreOutcome::Failed(cause) => {
                println!("{cluster} is not restored: {}.", cause.trim_end_matches('.'));
                shortfall.lost += usize::from(was_active(&cluster));
            }
        }
    }
    Ok(shortfall)
}

impl Shortfall {
    /// Prints every difference. Material without a record is harmless: its key's creation or
    /// deletion was under way.
    fn check_keys(&mut self, backend: &Backend) -> Result<()> {
        println!("Checking that every KMS key has its material.");
        for inventory in check_keys::inventories(backend, |_| true)? {
            let Inventory { location, cluster_id, unchecked, failure, .. } = &inventory;
            let waits = cluster_id.as_ref().is_some_and(|id| self.waiting.contains(id));
            let count = unchecked.len();
            match failure {
                _ if waits => {
                    println!("Not checked: {count} keys in {location}, whose cluster waits.");
                }
                Some(cause) => {
                    println!("Cannot check {count} keys in {location}: {cause}.");
                    self.lost += count;
                }
                None if count > 0 => {
                    println!("Not checked: {count} keys in {location}, which is disconnected.");
                }
                None => check_keys::differences(&inventory).iter().for_each(|it| println!("{it}")),
            }
            self.lost += inventory.missing.len();
        }
        Ok(())
    }
}
