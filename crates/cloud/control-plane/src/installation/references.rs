//! Follows the tenants' backups and clusters to the contents that they name.

use std::collections::BTreeSet;

use casemate_database::{Gap, Record as _};

use super::Installation;
use super::hosted::is_service_cluster;
use crate::deployment::record::Deployment;
use crate::model::{BackupState, BackupSummary};
use crate::site::error::Result;

impl Installation {
    /// The records whose content the database lacks. It lists those backups as damaged, and tells
    /// their owners. Nobody may write meanwhile.
    pub fn review_contents(&self) -> Result<Vec<Gap>> {
        let (site, database) = (&self.site, &self.site.database);
        let stored = site.run(database.blob_sizes())?;
        let (mut gaps, mut damaged) = (Vec::new(), BTreeSet::new());
        let gap = |table: &str, id: &str, name: &str| {
            Gap::new(table, id, format!("its content {name} is missing"))
        };
        site.run(database.visit_unverified(|BackupSummary { id, state, content, .. }| {
            let is_usable = matches!(state, BackupState::Ready | BackupState::PendingDeletion);
            if is_usable && !stored.contains_key(&content) {
                // Deleting a damaged backup is its owner's only remedy, so that ends the gap.
                let is_offered = state == BackupState::Ready;
                gaps.extend(is_offered.then(|| gap(BackupSummary::TABLE, &id, &content)));
                damaged.insert(content);
            }
        }))?;
        site.run(database.visit_unverified(|Deployment { id, backup, .. }| {
            let last = backup.filter(|_| !is_service_cluster(&id)).map(|it| it.content);
            let missing = last.filter(|name| !stored.contains_key(name));
            gaps.extend(missing.map(|name| gap(Deployment::TABLE, &id, &name)));
        }))?;
        damaged.iter().try_for_each(|content| self.note_damaged_content(content))?;
        Ok(gaps)
    }
}
