//! Reads keys that are not in the cache. Concurrent reads are batched into shared queries.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Error, Result, UnixMillis};
use casemate_database::{Database, Record as _, note_round_trips};
use tokio::sync::{Semaphore, oneshot};

use crate::model::grant::Grant;
use crate::model::key::Key;
use crate::model::records::LastUse;

/// How many batches can be in progress. Further reads wait, and form the next batch.
const CONCURRENT_BATCHES: usize = 2;

/// A key's record, with the data from other tables that its cache entry needs.
#[derive(Clone)]
pub(crate) struct StoredKey {
    pub(crate) record: Key,
    /// Whether the key has grants. Also true if the grants could not be read.
    pub(crate) has_grants: bool,
    /// The time in the key's stored [`LastUse`].
    pub(crate) used_at: Option<UnixMillis>,
}

type Waiters = Vec<oneshot::Sender<Result<Option<StoredKey>>>>;

pub(crate) struct KeyReader {
    database: Database,
    /// The reads that wait for the next batch, by the id of the key's record.
    queue: Mutex<HashMap<String, Waiters>>,
    turns: Semaphore,
}

/// Turns a failure due to a locked table into `None`.
///
/// A key's grants and last use are read only to save later work, so a lock on those tables must not
/// stop the calls that need only the key.
fn unless_locked<T>(read: casemate_database::Result<T>) -> casemate_database::Result<Option<T>> {
    match read {
        Err(error) if error.is_locked_out() => Ok(None),
        read => read.map(Some),
    }
}

impl KeyReader {
    pub(crate) fn new(database: Database) -> Arc<Self> {
        Arc::new(Self {
            database,
            queue: Mutex::default(),
            turns: Semaphore::new(CONCURRENT_BATCHES),
        })
    }

    fn queue(&self) -> MutexGuard<'_, HashMap<String, Waiters>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads one key. The result includes every write that was committed before this call.
    pub(crate) async fn read(self: &Arc<Self>, record_id: &str) -> Result<Option<StoredKey>> {
        let (sender, outcome) = oneshot::channel();
        {
            let mut queue = self.queue();
            if queue.is_empty() {
                tokio::spawn(Arc::clone(self).flush());
            }
            queue.entry(record_id.into()).or_default().push(sender);
        }

        // The `flush` task runs the queries concurrently, so they count as one round trip of this
        // call.
        note_round_trips(1);
        outcome.await.map_err(Error::internal)?
    }

    /// Takes all waiting reads as one batch, and answers them.
    async fn flush(self: Arc<Self>) {
        let _turn = self.turns.acquire().await;
        let (ids, waiters): (Vec<_>, Vec<_>) =
            std::mem::take(&mut *self.queue()).into_iter().unzip();

        let mut found = self.query(&ids).await;
        for (id, mut waiters) in ids.iter().zip(waiters) {
            let outcome = match &mut found {
                Ok(found) => Ok(found.remove(id)),
                // One damaged record must not fail the other keys of its batch.
                Err(error) if error.is_corrupt() && ids.len() > 1 => {
                    let alone = self.query(std::slice::from_ref(id)).await;
                    alone.map(|mut found| found.remove(id)).map_err(Error::from)
                }
                Err(error) => Err(Error::from(&*error)),
            };

            let Some(last) = waiters.pop() else { continue };
            waiters.into_iter().for_each(|waiter| drop(waiter.send(outcome.clone())));
            drop(last.send(outcome));
        }
    }

    /// Reads the keys with these record ids. The result maps each id that exists to its key.
    pub(crate) async fn query(
        &self,
        ids: &[String],
    ) -> casemate_database::Result<HashMap<String, StoredKey>> {
        let (keys, granted, uses) = tokio::join!(
            self.database.get_many::<Key>(ids),
            self.database.occupied_scopes::<Grant>(ids),
            self.database.get_many::<LastUse>(ids),
        );
        let keys = keys?;
        let granted = unless_locked(granted)?;
        let uses = unless_locked(uses)?.unwrap_or_default();

        let uses: HashMap<_, _> = uses.into_iter().map(|used| (used.key, used.time)).collect();
        let stored = |record: Key| {
            let id = record.id();
            let has_grants = granted.as_ref().is_none_or(|granted| granted.contains(&id));
            let used_at = uses.get(&id).copied();
            (id, StoredKey { record, has_grants, used_at })
        };
        Ok(keys.into_iter().map(stored).collect())
    }
}
