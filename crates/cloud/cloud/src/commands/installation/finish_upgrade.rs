//! `installation finish-upgrade`: raises each cluster's feature level to the highest that its HSMs
//! support. After that, the upgrade cannot be rolled back.

use std::path::Path;

use casemate_installation::Backend;
use casemate_installation::error::Result;

/// A cluster that is not ready is reported at the end and does not block the others. Only the first
/// service cluster stops the command.
pub(super) fn run(config: &Path) -> Result<()> {
    let backend = Backend::open(config)?;
    let mut unready = Vec::new();
    for cluster in backend.installation.clusters.hosted()?.into_iter().map(|it| it.id) {
        match backend.installation.clusters.raise_feature_level(&cluster) {
            Ok((before, after)) if before == after => {
                println!(
                    "{cluster} is at feature level {after}, the highest that its HSMs support."
                );
            }
            Ok((before, after)) => {
                println!("{cluster} was raised from feature level {before} to {after}.");
            }
            Err(error) if cluster == "service-1" => {
                return Err(
                    format!("nothing was raised, because {cluster} is not ready: {error}").into()
                );
            }
            Err(error) => unready.push(format!("{cluster} is not ready: {error}")),
        }
    }

    if unready.is_empty() { Ok(()) } else { Err(unready.join("; ").into()) }
}
