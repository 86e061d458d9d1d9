//! Holds a key's deletion back until the backup store has the key's last record.
//!
//! One backup that spans a change and the deletion has only the deletion. `restore key` would then
//! return the key with a replaced policy, or with imported material that its owner has withdrawn.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Error, Result};
use casemate_crypto::digest::sha256;
use casemate_database::Database;

use crate::model::key::Key;

/// Further keys wait for a later round.
const WAITING_MAX: usize = 20_000;

type Digest = [u8; 32];

/// For each version of a record that waits, a journal number at which it had been committed.
#[derive(Default)]
pub(super) struct LastRecords(Mutex<BTreeMap<Digest, u64>>);

/// Tells the versions of a record apart.
pub(super) fn digest(key: &Key) -> Result<Digest> {
    Ok(sha256(&[&serde_json::to_vec(key).map_err(Error::internal)?]))
}

impl LastRecords {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `key` must have been read before this call.
    pub(super) async fn has_shipped(&self, database: &Database, key: &Key) -> Result<bool> {
        let (version, head) = (digest(key)?, database.journal_head().await?);
        let committed = self.lock().get(&version).map_or(head, |seen| head.min(*seen));
        let has_shipped = database.has_shipped(committed).await?;
        let mut waiting = self.lock();
        if has_shipped {
            waiting.remove(&version);
        } else if waiting.len() < WAITING_MAX {
            waiting.insert(version, committed);
        }
        Ok(has_shipped)
    }

    /// How many versions wait.
    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }
}
