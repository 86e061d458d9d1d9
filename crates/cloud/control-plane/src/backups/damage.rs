//! Finds the customers' backups whose content is missing or has failed verification, and keeps a
//! list of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use casemate_aws_wire::AccountId;
use casemate_database::{Gap, Record as _};
use serde_json::json;

use super::Backups;
use crate::clusters::is_service_cluster;
use crate::context::error::Result;
use crate::deployment::record::Deployment;
use crate::model::{BackupState, BackupSummary};

/// The database note that lists the damaged backups' ids. It is a note instead of a record, because
/// the damage concerns only this copy of the database.
const NOTE: &str = "damaged-backups";
/// The length limit of the list, which keeps the backups that were found most recently.
const LISTED_MAX: usize = 1000;

impl Backups {
    /// Returns the ids of the damaged backups that the API still lists as `READY`, by account.
    pub fn damaged(&self) -> Result<BTreeMap<AccountId, Vec<String>>> {
        let context = &self.context;
        let backups =
            context.run(context.database.get_many::<BackupSummary>(&self.damaged_ids()?))?;

        let mut accounts = BTreeMap::<_, Vec<_>>::new();
        for backup in backups.into_iter().filter(|it| it.state == BackupState::Ready) {
            accounts.entry(backup.account).or_default().push(backup.id);
        }
        Ok(accounts)
    }

    /// Finds the records of backups and deployments that refer to content which the database lacks.
    ///
    /// The affected backups are listed as damaged, and their owners get an event. Nothing may write
    /// to the database during the call.
    pub fn review_contents(&self) -> Result<Vec<Gap>> {
        let context = &self.context;
        let stored = context.run(context.database.blob_sizes())?;
        let gap = |table: &str, id: &str, name: &str| {
            Gap::new(table, id, format!("its content {name} is missing"))
        };

        let mut gaps = Vec::new();
        let mut damaged = BTreeSet::new();
        context.run(context.database.visit_unverified(
            |BackupSummary { id, state, content, .. }| {
                let is_usable = matches!(state, BackupState::Ready | BackupState::PendingDeletion);
                if is_usable && !stored.contains_key(&content) {
                    // The owner's only remedy is to delete the damaged backup, so a backup that is
                    // pending deletion is no longer reported as a gap.
                    let is_offered = state == BackupState::Ready;
                    gaps.extend(is_offered.then(|| gap(BackupSummary::TABLE, &id, &content)));
                    damaged.insert(content);
                }
            },
        ))?;

        context.run(context.database.visit_unverified(|Deployment { id, backup, .. }| {
            let last = backup.filter(|_| !is_service_cluster(&id)).map(|it| it.content);
            let missing = last.filter(|name| !stored.contains_key(name));
            gaps.extend(missing.map(|name| gap(Deployment::TABLE, &id, &name)));
        }))?;

        damaged.iter().try_for_each(|content| self.note_damaged_content(content))?;
        Ok(gaps)
    }

    /// Lists every backup with this content as damaged, and records an event for the owner of each
    /// backup that was not listed yet.
    pub(crate) fn note_damaged_content(&self, content: &str) -> Result<()> {
        let _writer = self.noting_damage.lock().unwrap_or_else(PoisonError::into_inner);
        let backups = self.context.run(self.table.read())?;
        let mut ids = self.damaged_ids()?;
        ids.retain(|id| backups.get(id).is_some());

        for backup in backups.records().filter(|it| it.content == content) {
            if !ids.contains(&backup.id) {
                ids.insert(0, backup.id.clone());
                backup.event("BackupDamaged").record();
            }
        }

        ids.truncate(LISTED_MAX);
        self.context.run(self.context.database.set_note(NOTE, Some(&json!(ids).to_string())))
    }

    fn damaged_ids(&self) -> Result<Vec<String>> {
        let stored = self.context.run(self.context.database.note(NOTE))?;
        Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }
}
