//! Writes a downloaded restore point into the installation's files and database.

use std::fs;
use std::path::Path;

use casemate_backup::{METADATA, Plan, import_metadata};
use casemate_control_plane::copies::CopySource;
use casemate_database::{Error as DatabaseError, Import};
use casemate_installation::backup::installation_files::Locations;
use casemate_installation::config::Config;
use casemate_installation::error::{Error, Result};
use casemate_installation::report::Report;
use casemate_installation::service_user::with_operators_files;
use casemate_restore_rules::Fact;
use tokio::runtime::Runtime;

const LOG_TARGET: &str = "casemate_cloud::recovery::restore";

/// Begins the database's import, or continues that of an interrupted restore of the same point.
/// It fails, and has changed nothing, if the credentials or the database are another
/// installation's.
pub(super) fn begin(config: &Config, runtime: &Runtime, plan: &Plan) -> Result<Import> {
    Locations::of(config).check_free(&plan.files)?;

    let url = config.prepare_database_url()?;
    runtime.block_on(Import::open(&url, &plan.id)).map_err(|error| match error {
        DatabaseError::NotEmpty => Error::from(
            "the database is in use, and a restore replaces nothing. If it has survived the loss of \
             its machine, run `casemate-cloud restore merge` for the credentials, and then \
             `casemate-cloud cluster recover`",
        ),
        DatabaseError::OtherImport(_) => Error::from(
            "an interrupted restore used another restore point: repeat its options, or run on an \
             empty database and without its HSMs",
        ),
        error => error.into(),
    })
}

/// Writes the files and fills the database. It reports the time up to which the database has
/// every write, and the damaged objects that `--partial` has left out.
pub(super) fn load(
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

    let is_of_database = |object: &str| object.split('/').any(|part| part == METADATA);
    let damage = plan.damage.iter().filter(|it| is_of_database(&it.object));
    let losses: Vec<_> = damage.map(|it| format!("in the backup store, {it}")).collect();
    report.copy(METADATA, plan.position.time, CopySource::Store, &losses);
    Ok(())
}

/// Deletes a directory of downloads. A failure is only logged, so that it does not replace the
/// command's own result.
pub(crate) fn remove_downloads(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory)
        && directory.exists()
    {
        tracing::warn!(target: LOG_TARGET, directory = %directory.display(), %error, "cannot delete the downloads");
    }
}
