//! Takes a backup of a cluster when the operator asks for one.

use std::path::{Path, PathBuf};

use super::Backups;
use super::lineage::Position;
use crate::clusters::MAJORITY_DELAY;
use crate::context::error::Result;
use crate::deployment::take_backup;
use crate::files;

/// What [`Backups::back_up`] wrote.
pub struct WrittenBackup {
    /// The file, under a name that [`crate::Restorer::recover`] accepts.
    pub path: PathBuf,
    /// Whether the cluster had a majority. If not, the backup comes from the most advanced
    /// surviving HSM and may lack recent writes.
    pub has_majority: bool,
}

impl Backups {
    /// Writes a verified backup of a service cluster or a customer's cluster into `directory`.
    ///
    /// Returns `None` if the cluster is not active, or if its customer has named no backup
    /// recipient. A failed attempt is repeated once, after the time that an HSM needs to notice the
    /// loss of its majority.
    pub fn back_up(&self, cluster: &str, directory: &Path) -> Result<Option<WrittenBackup>> {
        self.back_up_once(cluster, directory).or_else(|_| {
            std::thread::sleep(MAJORITY_DELAY);
            self.back_up_once(cluster, directory)
        })
    }

    fn back_up_once(&self, cluster: &str, directory: &Path) -> Result<Option<WrittenBackup>> {
        let Some((mut hsm, health)) = self.clusters.backup_connection(cluster)? else {
            return Ok(None);
        };
        let (file, link) = take_backup(directory, &mut hsm, &health)?;

        let path = directory.join(Position::of(&link).file_name(cluster));
        files::write_from(&path, files::PRIVATE, file)?;
        Ok(Some(WrittenBackup { path, has_majority: health.has_majority }))
    }
}
