//! `backup`.

use std::path::PathBuf;

use super::ConfigFile;
use crate::backend::Backend;
use crate::error::Result;
use crate::recovery::keys;

#[derive(clap::Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    config: ConfigFile,
    /// Where to write one file per cluster
    #[arg(long, value_name = "DIRECTORY")]
    output: PathBuf,
}

impl Backup {
    /// A cluster that fails does not keep the others from being backed up.
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        if backend.installation.service_clusters()?.is_empty() {
            return Err("the database knows no service cluster".into());
        }
        let mut failures = Vec::new();
        for cluster in backend.installation.hosted_clusters()?.into_iter().map(|it| it.id) {
            match backend.installation.back_up(&cluster, &self.output) {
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
        // The standard output is the list of files.
        keys::outer_key_notes(&backend)?.iter().for_each(|note| tracing::warn!("{note}"));
        if failures.is_empty() { Ok(()) } else { Err(failures.join("; ").into()) }
    }
}
