//! `backup export`: writes a backup file of each running cluster into a directory.

use std::path::{Path, PathBuf};

use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_installation::keys;
use casemate_installation::service_user::with_operators_files;

#[derive(clap::Args)]
pub(crate) struct Export {
    /// Where to write one file per cluster
    #[arg(long, value_name = "DIRECTORY")]
    output: PathBuf,
}

impl Export {
    /// If one cluster fails, the others are still backed up.
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let backend = Backend::open(config_file)?;
        if backend.installation.clusters.service_clusters()?.is_empty() {
            return Err("the database knows no service cluster".into());
        }

        let mut failures = Vec::new();
        for cluster in backend.installation.clusters.hosted()?.into_iter().map(|it| it.id) {
            let back_up = || Ok(backend.installation.backups.back_up(&cluster, &self.output)?);
            match with_operators_files(back_up) {
                Ok(Some(written)) => {
                    println!("{}", written.path.display());
                    if !written.has_majority {
                        tracing::warn!(
                            cluster,
                            "no majority: a survivor's copy may lack recent writes"
                        );
                    }
                }
                Ok(None) => {
                    tracing::warn!(cluster, "skipped: not active, or no recovery key is named");
                }
                Err(error) => failures.push(format!("{cluster} has no backup: {error}")),
            }
        }

        // These notes go to the log, because standard output has only the list of files.
        keys::outer_key_notes(&backend)?.iter().for_each(|note| tracing::warn!("{note}"));
        if failures.is_empty() { Ok(()) } else { Err(failures.join("; ").into()) }
    }
}
