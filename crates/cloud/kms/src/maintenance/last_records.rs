//! Delays a key's deletion until the backup store has the last version of the key's record.
//!
//! If a key is changed and then deleted between two backups, the second backup contains only the
//! deletion. `restore key` would then bring back an older version: with a policy that was replaced,
//! or with imported material that the owner has withdrawn.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Error, Result};
use casemate_crypto::digest::sha256;
use casemate_database::Database;

use crate::model::key::Key;

/// The most record versions that are tracked at once. Further keys wait for a later round.
const WAITING_MAX: usize = 20_000;

type Digest = [u8; 32];

/// The key records that have not reached the backup store yet. Maps the digest of each record to a
/// position in the database's journal that includes the record's commit.
#[derive(Default)]
pub(super) struct LastRecords(Mutex<BTreeMap<Digest, u64>>);

/// Hashes a key's record, to tell its versions apart.
pub(super) fn digest(key: &Key) -> Result<Digest> {
    Ok(sha256(&[&serde_json::to_vec(key).map_err(Error::internal)?]))
}

impl LastRecords {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the backup store has this version of the key's record.
    ///
    /// `key` must have been read before this call, so that the journal's head includes its commit.
    pub(super) async fn has_shipped(&self, database: &Database, key: &Key) -> Result<bool> {
        let version = digest(key)?;
        let head = database.journal_head().await?;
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

    /// The number of records that are waiting for the backup store.
    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }
}
