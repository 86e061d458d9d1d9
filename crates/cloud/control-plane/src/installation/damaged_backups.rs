//! Remembers the tenants' backups whose content has failed its verification.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::json;

use super::Installation;
use crate::model::{BackupState, BackupSummary};
use crate::site::error::Result;

/// A note, because the damage is a property of this copy of the database.
const NOTE: &str = "damaged-backups";
/// The most recently found ones are kept.
const LISTED_MAX: usize = 1000;

impl Installation {
    /// By account, the ids of the damaged backups that are still listed as `READY`.
    pub fn damaged_backups(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let (site, mut accounts) = (&self.site, BTreeMap::<_, Vec<_>>::new());
        let backups = site.run(site.database.get_many::<BackupSummary>(&self.damaged_ids()?))?;
        for backup in backups.into_iter().filter(|it| it.state == BackupState::Ready) {
            accounts.entry(backup.account).or_default().push(backup.id);
        }
        Ok(accounts)
    }

    fn damaged_ids(&self) -> Result<Vec<String>> {
        let stored = self.site.run(self.site.database.note(NOTE))?;
        Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    /// Lists each backup that has this content, and tells its owner in an event.
    pub(crate) fn note_damaged_content(&self, content: &str) -> Result<()> {
        // The workers of all clusters share the note.
        static WRITER: Mutex<()> = Mutex::new(());
        let _writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let (backups, mut ids) = (self.site.run(self.mirrors.backups.read())?, self.damaged_ids()?);
        ids.retain(|id| backups.get(id).is_some());
        for backup in backups.records().filter(|it| it.content == content) {
            if !ids.contains(&backup.id) {
                ids.insert(0, backup.id.clone());
                backup.event("BackupDamaged").record();
            }
        }
        ids.truncate(LISTED_MAX);
        self.site.run(self.site.database.set_note(NOTE, Some(&json!(ids).to_string())))
    }
}
