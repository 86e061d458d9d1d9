//! `cluster recover`: rebuilds a cluster that has lost its majority, from a surviving HSM or a
//! backup.

use std::path::{Path, PathBuf};

use casemate_installation::error::Result;
use casemate_restore::recover;
use casemate_restore_rules::Operation;

use crate::commands::arguments::KeyArguments;
use crate::commands::outcome::Output;

#[derive(clap::Args)]
pub(crate) struct Recover {
    /// A backup to consider besides the surviving HSMs, local backups and the store; it selects the cluster
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Restore that backup even if there is a more advanced copy
    #[arg(long, requires = "backup")]
    exact: bool,
    /// Do not look for copies in the backup store, for example because it is lost
    #[arg(long)]
    without_store: bool,
    #[command(flatten)]
    keys: KeyArguments,
    #[command(flatten)]
    pub(in crate::commands) output: Output,
}

impl Recover {
    pub(super) fn run(self, config: &Path) -> Result<()> {
        let keys = &self.keys.unlock()?;
        let backup = self.backup.as_deref();
        let Self { exact, without_store, .. } = self;
        self.output.run(config, Operation::Recover, |report| {
            recover::Request { config, backup, exact, without_store, keys, report }.run()
        })
    }
}
