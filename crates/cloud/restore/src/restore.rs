//! Rebuilds an installation from the backup store.
//!
//! The database's import stays unfinished until the clusters are back. No front end opens such a
//! database, and the same command continues after an interruption.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use casemate_backup::{Archive, METADATA, Plan, import_metadata};
use casemate_control_plane::copies::CopySource;
use casemate_control_plane::driver::{Driver as _, ProcessDriver};
use casemate_control_plane::model::{Cluster, ClusterState, HsmState};
use casemate_control_plane::pool::Hosts;
use casemate_control_plane::{CredentialsFile, HostingConfig, RestoreOutcome};
use casemate_database::{Database, Error as DatabaseError, Import};
use casemate_installation::Backend;
use casemate_installation::backup::installation_files::Locations;
use casemate_installation::backup::stored_copies::StoredCopies;
use casemate_installation::backup::{drills, installation_files, store_config};
use casemate_installation::config::{Config, DriverKind};
use casemate_installation::error::{Context as _, Error, Result};
use casemate_installation::recovery_key;
use casemate_installation::service_user::with_operators_files;
use casemate_kms::Inventory;
use casemate_restore_rules::restore::{Scope, refusal_reason, unchecked_reason};
use casemate_restore_rules::{Ending, Fact};
use tokio::runtime::Runtime;

use crate::credentials::CaughtUp;
use crate::source::{Downloaded, Source};
use crate::{completeness, discard, hand_over, trail_keys};
use casemate_installation::keys;
use casemate_installation::report::{Report, SUSPENDED};
use casemate_rotation::catch_up;

const LOG_TARGET: &str = "casemate_cloud::recovery::restore";
/// Set once a copy's clusters have left the original's addresses.
const RELOCATED_NOTE: &str = "restore-relocated";

/// Each customer's HSM: its cluster, its id and its client address.
type Addresses = BTreeSet<(String, String, Ipv4Addr)>;

/// What `restore all`, `restore database` or `restore copy` was asked to do.
pub struct Request<'a> {
    /// The configuration's file.
    pub config: &'a Path,
    /// The restore point.
    pub source: &'a Source,
    /// What is restored.
    pub scope: Scope,
    /// The operator vouches for records from before a rotation of the credentials.
    pub is_behind: bool,
    /// Receives what happens.
    pub report: &'a Report,
}

impl Request<'_> {
    /// Restores the installation, or continues an interrupted restore.
    pub fn run(&self) -> Result<()> {
        let &Self { source, scope, report, .. } = self;
        report.failure_means(Ending::Refused);

        let mut config = Config::load(self.config)?;
        let runtime = Runtime::new()?;

        self.check_scope(&config)?;
        let downloads = config.hsms.directory.join("restore");
        let Downloaded { mut plan, archive, caught_up } =
            self.download(&config, &runtime, &downloads)?;

        // The import begins before the credentials are in place, because it keeps front ends out.
        report.failure_means(Ending::Stopped);
        let mut import = begin(&config, &runtime, &plan).inspect_err(|_| remove(&downloads))?;
        if scope == Scope::Copy {
            // Before it has the credentials, with which it could damage the original.
            config.mark_as_copy()?;
            installation_files::remove_api_identity(&mut plan.files);
        }
        load(&config, &runtime, &mut import, &plan, report)?;

        // The restored records may need retired secrets, so this precedes the steps that read them.
        let backend = Backend::with_database(config, runtime, import.database().clone())?;
        self.accept_retired_secrets(&backend, caught_up)?;

        // An older database may still schedule a deletion that its owner has cancelled, so this
        // precedes the start of any HSM.
        backend.installation.deletions.suspend("the installation was restored")?;
        if scope != Scope::Copy && !source.selects_the_end() {
            trail_keys::after_earlier_restore(&backend, &archive, &plan, report);
        }

        // The HSMs get their addresses before they start, and their current secrets afterwards.
        let former_addresses = hsm_addresses(&backend)?;
        self.relocate(&backend)?;
        let restore = || restore_clusters(&backend, &plan, archive, source, report);
        let waiting = (scope != Scope::KeepHsms).then(restore).transpose()?;
        if self.has_retired_secrets(&backend, caught_up)? {
            catch_up::after_restore(&backend, report);
        }
        report_moves(&backend, &former_addresses, report)?;
        hand_over::accept(&backend, report)?;

        // The check needs a database that no front end uses. Its failure must not keep the
        // installation from starting, so it is returned last.
        let references = completeness::check_references(&backend, report);

        // Front ends can start from here on, and the restore can no longer be continued.
        backend.runtime.block_on(import.finish(&plan.position))?;
        report.failure_means(Ending::Incomplete);
        remove(&downloads);

        drills::record_restore(&backend, source.keys());
        if let Err(error) = discard::after_restore(&backend, &plan, source.selection(), report) {
            report.advise(format!("The store's other histories were not examined: {error}."));
        }

        self.advise(&backend)?;
        if let Some(warning) = caught_up.warning {
            report.add(Fact::Retired(warning));
        }

        if let Some(waiting) = waiting {
            check_keys(&backend, &waiting, report).context("cannot check the keys")?;
        }
        references.context("cannot check the records")
    }

    /// A staging copy and a real installation never share a configuration.
    fn check_scope(&self, config: &Config) -> Result<()> {
        match (self.scope, config.is_copy) {
            (Scope::Copy, false) if CredentialsFile::exists(&config.hsms) => {
                Err("this configuration has an installation: give the copy its own".into())
            }
            (Scope::Copy, false) => config.check_copy(),
            (Scope::Copy, true) | (_, false) => Ok(()),
            (_, true) => Err(
                "`hsms.directory` holds a staging copy: empty it, or run `casemate-cloud restore copy`".into()
            ),
        }
    }

    /// Fails if the restore would replace any HSM.
    fn download(&self, config: &Config, runtime: &Runtime, downloads: &Path) -> Result<Downloaded> {
        // Only the downloads are private: daemons with other users pass through the parent.
        fs::create_dir_all(&config.hsms.directory).context(config.hsms.directory.display())?;

        // A pool's hosts answer only to the credentials, which the store has.
        let is_pool = config.driver == DriverKind::Pool;
        if !is_pool {
            self.check_no_hsms(config, runtime, downloads)?;
        }

        let store = store_config::load(self.config)?;
        let found = self.source.download(store.as_ref(), runtime, downloads, self.report)?;

        if is_pool {
            let written = Locations::credentials_inside(downloads).write(&found.plan.files);
            let checked = written.and_then(|()| self.check_no_hsms(config, runtime, downloads));
            checked.inspect_err(|_| remove(downloads))?;
        }
        Ok(found)
    }

    fn accept_retired_secrets(&self, backend: &Backend, caught_up: CaughtUp) -> Result<()> {
        caught_up.accept(&backend.installation.credentials)?;
        if self.is_behind {
            backend.installation.credentials.accept_retired_records(0, true);
        }
        Ok(())
    }

    fn relocate(&self, backend: &Backend) -> Result<()> {
        match self.scope {
            Scope::Copy => leave_the_original(backend),
            Scope::Everything => {
                Ok(backend.installation.clusters.relocate_hsms(backend.fabric.is_some())?)
            }
            Scope::KeepHsms => Ok(()),
        }
    }

    /// Whether the database or a restored service cluster is from before a rotation.
    fn has_retired_secrets(&self, backend: &Backend, caught_up: CaughtUp) -> Result<bool> {
        if self.is_behind || caught_up.has_retired_secrets() {
            return Ok(true);
        }
        Ok(self.scope != Scope::KeepHsms && catch_up::has_retired_logins(backend)?)
    }

    fn advise(&self, backend: &Backend) -> Result<()> {
        let report = self.report;
        report.note("The installation is restored. Start the front ends.");
        report.advise(SUSPENDED);

        if self.scope == Scope::Copy {
            report.advise("It is a staging copy. It has the original's keys and credentials, so guard it as well.");
        }
        if backend.installation.credentials.rotation_stage().is_some() {
            report.advise("A rotation was under way. Finish it with `casemate-cloud rotate credentials --resume`.");
        }
        if !backend.diverged_streams()?.is_empty() {
            report
                .advise("It had lost writes. Bring them back with `casemate-cloud restore merge`.");
        }
        keys::external_store_notes(backend)?.iter().for_each(|note| report.advise(note));
        Ok(())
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
                config.kubernetes()?.into_driver(database, handle)?.list()?
            }
        };
        refusal_reason(self.scope, daemons.first().map(String::as_str))
            .map_or(Ok(()), |it| Err(it.into()))
    }
}

fn hsm_addresses(backend: &Backend) -> Result<Addresses> {
    let clusters = backend.runtime.block_on(backend.database.all::<Cluster>())?.into_iter();
    let hsms =
        |Cluster { id, hsms, .. }| hsms.into_iter().map(move |it| (id.clone(), it.id, it.eni_ip));
    Ok(clusters.flat_map(hsms).collect())
}

fn report_moves(backend: &Backend, former: &Addresses, report: &Report) -> Result<()> {
    for (cluster, hsm, address) in hsm_addresses(backend)?.difference(former) {
        report.add(Fact::Moved { cluster, hsm, address: *address });
    }
    Ok(())
}

pub(crate) fn remove(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory)
        && directory.exists()
    {
        tracing::warn!(target: LOG_TARGET, directory = %directory.display(), %error, "cannot delete the downloads");
    }
}

/// Fails, and has changed nothing, if the credentials or the database are another installation's.
pub(crate) fn begin(config: &Config, runtime: &Runtime, plan: &Plan) -> Result<Import> {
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

/// Writes the files, and fills the database.
pub(crate) fn load(
    config: &Config,
    runtime: &Runtime,
    import: &mut Import,
    plan: &Plan,
    report: &Report,
) -> Result<()> {
    with_operators_files(|| Locations::of(config).write(&plan.files))?;
    plan.damage.iter().for_each(|it| report.add(Fact::Damage(&it.to_string())));

    report.note("Loading the database.");
    import_metadata(
        import,
        &plan.metadata,
        runtime.handle(),
        &report.progress.bytes("Loading the database"),
    )?;

    let own = plan.damage.iter().filter(|it| it.object.split('/').any(|part| part == METADATA));
    let losses: Vec<_> = own.map(|it| format!("in the backup store, {it}")).collect();
    report.copy(METADATA, plan.position.time, CopySource::Store, &losses);
    Ok(())
}

/// On the original's machine, a copy at the original's addresses would maintain the original's HSMs.
fn leave_the_original(backend: &Backend) -> Result<()> {
    let Backend { config, database, installation, runtime, .. } = backend;
    if runtime.block_on(database.note(RELOCATED_NOTE))?.is_some() {
        return Ok(());
    }

    let mut addresses = installation.clusters.placements()?.into_iter().map(|it| it.address);
    if let Some(address) = addresses.find(|it| config.hsms.network.contains(it)) {
        return Err(format!(
            "the original has an HSM at {address}: give the copy another `hsms.network`, empty its \
             `hsms.directory`, and repeat"
        )
        .into());
    }

    relocate_clusters(backend)?;
    Ok(runtime.block_on(database.set_note(RELOCATED_NOTE, Some("")))?)
}

/// Leaves each customer's cluster one HSM, at an address of this installation, so that nothing connects
/// to the original. They are taken from the end of the network, and the provider's from its start.
pub(crate) fn relocate_clusters(backend: &Backend) -> Result<()> {
    let mut addresses = backend.config.hsms.network.hosts().rev().skip(1);
    for mut cluster in backend.runtime.block_on(backend.database.all::<Cluster>())? {
        cluster.hsms.sort_by_key(|hsm| hsm.state == HsmState::DeleteInProgress);
        cluster.hsms.truncate(1);
        for hsm in &mut cluster.hsms {
            hsm.eni_ip = addresses.next().ok_or("the network is too small")?;
        }
        backend.runtime.block_on(backend.database.put(&cluster))?;
    }
    Ok(())
}

/// Returns the clusters that only their customers can open. Fails if a service cluster does.
pub(crate) fn restore_clusters(
    backend: &Backend,
    plan: &Plan,
    mut archive: Archive,
    source: &Source,
    report: &Report,
) -> Result<Vec<String>> {
    let installation = &backend.installation;
    let keys = source.keys()?;
    archive.read_as(&recovery_key::identity(&backend.config.hsms)?);
    let store = StoredCopies::selected(archive, source.selection());
    let clusters = backend.runtime.block_on(backend.database.all::<Cluster>())?;

    let mut wanted = BTreeSet::from_iter(installation.clusters.deployed()?);
    wanted.extend(installation.clusters.service_clusters()?);
    for cluster in wanted {
        report.progress.step(&format!("Reading the copies of {cluster}"));
        let attempt = plan.clusters.get(&cluster).and_then(|path| path.file_name()?.to_str());
        let prepared =
            installation.restorer.prepare(&cluster, &store, &keys, attempt.unwrap_or("none"));
        if let Some(copy) = prepared.context(&cluster)? {
            report.recovered(&copy);
        }
    }
    installation.restorer.prepare_idle_clusters(&store)?;

    let outcomes = installation.restorer.finish(&keys, &|step| report.step(step));
    let outcomes = outcomes.inspect_err(|error| report.list_outdated_hosts(error))?;
    Ok(report_outcomes(outcomes, plan, &clusters, report))
}

/// Returns the clusters that wait for their customers. `clusters` are the records from before the restore.
fn report_outcomes(
    outcomes: impl IntoIterator<Item = (String, RestoreOutcome)>,
    plan: &Plan,
    clusters: &[Cluster],
    report: &Report,
) -> Vec<String> {
    // A cluster that was never activated has no keys to lose.
    let was_active = |id: &String| {
        use ClusterState::{Active, Degraded, UpdateInProgress};
        let mut known = clusters.iter().filter(|it| it.id == *id);
        plan.clusters.contains_key(id)
            || known.any(|it| matches!(it.state, Active | Degraded | UpdateInProgress))
    };

    let mut waiting = Vec::new();
    for (cluster, outcome) in outcomes {
        match outcome {
            RestoreOutcome::Restored => report.note(format!("{cluster} is restored.")),
            RestoreOutcome::WaitsForCustomer => {
                report.advise(format!("{cluster} waits for its customer's recovery key."));
                waiting.push(cluster);
            }
            RestoreOutcome::WaitsForPool => {
                report.advise(format!(
                    "{cluster} waits for its customer, and for a pool with attested hosts."
                ));
                waiting.push(cluster);
            }
            RestoreOutcome::Failed(cause) => {
                report.add(Fact::NotRestored {
                    cluster: &cluster,
                    cause: &cause,
                    had_keys: was_active(&cluster),
                });
            }
        }
    }
    waiting
}

pub(crate) fn check_keys(backend: &Backend, waiting: &[String], report: &Report) -> Result<()> {
    report.note("Checking that every KMS key has its material.");
    for inventory in keys::inventories(backend, &report.progress, |_| true)? {
        let Inventory { location, cluster_id, unchecked, failure, .. } = &inventory;
        let waits = cluster_id.iter().any(|id| waiting.contains(id));
        let keys = unchecked.len();
        match unchecked_reason(waits, failure.as_deref(), keys) {
            Some(reason) => report.add(Fact::Unchecked { location, keys, reason }),
            None => keys::differences(&inventory).for_each(|it| report.add(it)),
        }
    }
    Ok(())
}
