//! `backup extract-credentials` and `backup extract-clusters`: write a part of a restore point into
//! a new directory, without restoring anything.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use casemate_control_plane::copies::{CopySource, extract_copy};
use casemate_installation::backup::installation_files::Locations;
use casemate_installation::backup::store_config;
use casemate_installation::backup::stored_copies::StoredCopies;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::service_user::with_operators_files;
use casemate_restore_rules::Fact;
use tokio::runtime::Runtime;

use crate::plaintext;
use crate::source::{Downloaded, Source};
use crate::steps::remove_downloads;
use casemate_installation::report::Report;

/// What to take from a restore point.
#[derive(Clone, Copy)]
pub enum Part {
    /// The credentials and the certificates.
    Credentials,
    /// One backup file for each cluster.
    Clusters,
}

/// Creates `directory`, and writes `part` into it. After a failure, the directory is removed again.
pub fn run(
    config: &Path,
    source: &Source,
    (part, directory): (Part, &Path),
    report: &Report,
) -> Result<()> {
    if directory.symlink_metadata().is_ok() {
        return Err(format!("{} exists", directory.display()).into());
    }

    let configured = store_config::load(config)?;
    let downloads = directory.join("downloads");
    let runtime = Runtime::new()?;

    let write = |found: Downloaded| {
        // Damage is only noted here. It fails the command only if it affects the extracted part.
        for damage in &found.plan.damage {
            report.note(Fact::Damage(&damage.to_string()).to_string());
        }
        match part {
            Part::Clusters => write_clusters(found, source, directory, report),
            Part::Credentials => {
                plaintext::check_extraction(
                    config,
                    &found.archive,
                    found.plan.generation,
                    directory,
                )?;
                found.caught_up.warning.inspect(|it| report.add(Fact::Retired(it)));
                Locations::inside(directory).write(&found.plan.files)
            }
        }
    };

    with_operators_files(|| {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .context(directory.display())
    })?;

    let found = DirBuilder::new().mode(0o700).create(&downloads).context(format!(
        "this command continues as the service's user, who cannot reach {}: name a new directory \
         in /dev/shm or /var/tmp",
        directory.display()
    ));
    let found =
        found.and_then(|()| source.download(configured.as_ref(), &runtime, &downloads, report));
    if let Err(error) = found.and_then(write) {
        return with_operators_files(|| {
            remove_downloads(directory);
            Err(error)
        });
    }

    remove_downloads(&downloads);
    report.note(format!("Wrote {}. Keep it secret.", directory.display()));
    Ok(())
}

fn write_clusters(
    found: Downloaded,
    source: &Source,
    directory: &Path,
    report: &Report,
) -> Result<()> {
    let store = StoredCopies::selected(found.archive, source.selection());
    for stream in &store.running_clusters()? {
        let path = directory.join(format!("{stream}.{}.backup", found.plan.time));
        let what = "its copies are encrypted for another recovery key";
        match extract_copy(&store, stream, &path)? {
            Some((time, losses)) => report.copy(stream, time, CopySource::Store, &losses),
            None => report.add(Fact::Loss { stream, what }),
        }
    }
    Ok(())
}
