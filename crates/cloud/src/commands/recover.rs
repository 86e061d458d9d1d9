//! `recover`.

use std::path::PathBuf;

use casemate_control_plane::Recovery;

use super::{ConfigFile, check_keys};
use crate::backend::Backend;
use crate::error::Result;

#[derive(clap::Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    config: ConfigFile,
    /// A backup to consider besides the surviving HSMs and the local backups; it selects the cluster
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Restore that backup even if there is a more advanced copy
    #[arg(long, requires = "backup")]
    exact: bool,
    /// The key that `init` wrote
    #[arg(long, value_name = "FILE")]
    recovery_key: PathBuf,
}

impl Recover {
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        let (backup, recovery_key) = (self.backup.as_deref(), &*self.recovery_key);
        let request = Recovery { backup, exact: self.exact, recovery_key };
        let recovered = backend.installation.recover(&request, &|line| println!("{line}."))?;
        if backend.installation.deletion_state()?.suspended.is_some() {
            println!("Scheduled deletions are suspended until `casemate-cloud deletions resume`.");
        }
        let mut lost = 0;
        for inventory in
            check_keys::inventories(&backend, |name| recovered.iter().any(|it| it == name))?
        {
            check_keys::differences(&inventory).iter().for_each(|line| println!("{line}"));
            if let Some(cause) = inventory.failure {
                return Err(format!("cannot examine {}: {cause}", inventory.location).into());
            }
            lost += inventory.missing.len();
            println!("The service cluster {} is restored.", inventory.location);
        }
        if lost > 0 {
            return Err(format!(
                "{lost} key materials, listed as missing, were not in the copy that was restored; \
                 a newer backup or the backup store may have them"
            )
            .into());
        }
        Ok(())
    }
}
