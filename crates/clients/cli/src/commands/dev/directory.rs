//! The option that selects a local cluster.

use std::path::PathBuf;

use casemate_local::{LocalCluster, ensure_no_leftovers};
use clap::Args;

use crate::error::Result;

#[derive(Debug, Args)]
pub(crate) struct Directory {
    /// Directory of the cluster
    #[arg(long, default_value = ".casemate")]
    dir: PathBuf,
}

impl Directory {
    pub(super) fn cluster(&self) -> Result<LocalCluster> {
        let cluster = LocalCluster::at(&self.dir);
        if !cluster.exists() {
            ensure_no_leftovers(&self.dir)?;
        }
        Ok(cluster)
    }
}
