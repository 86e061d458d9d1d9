//! Stands in for a read while the database does not answer.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::{Database, Result, lock};

/// The database counts as silent when no poll has succeeded for this long.
const SILENCE: Duration = Duration::from_millis(1_500);
const VALUES_MAX: usize = 10_000;

impl Database {
    /// The result of `read`, or `None` if the database is silent or fails for the time being.
    pub async fn unless_silent<T>(
        &self,
        read: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        let silence = async {
            while let Some(left) = SILENCE.checked_sub(self.staleness()) {
                tokio::time::sleep(left).await;
            }
        };
        tokio::select! {
            biased;
            () = silence => Ok(None),
            result = read => match result {
                Err(error) if error.is_transient() => Ok(None),
                result => result.map(Some),
            },
        }
    }
}

/// What reads have last returned. No write evicts a value, so it must never decide on access. It
/// suits addresses, which are rewritten just when a machine fails.
pub struct LastKnown<V> {
    database: Database,
    values: Mutex<BTreeMap<String, V>>,
}

impl<V: Clone> LastKnown<V> {
    /// It knows nothing yet.
    #[must_use]
    pub fn new(database: &Database) -> Self {
        Self { database: database.clone(), values: Mutex::default() }
    }

    /// The result of `read`, or the last one for `key` if the database does not answer.
    pub async fn read(&self, key: &str, read: impl Future<Output = Result<V>>) -> Result<V> {
        let (last, read) = (lock(&self.values).get(key).cloned(), Box::pin(read));
        let value = match last {
            Some(last) => self.database.unless_silent(read).await?.unwrap_or(last),
            None => read.await?,
        };
        let mut values = lock(&self.values);
        if values.len() >= VALUES_MAX && !values.contains_key(key) {
            values.pop_first();
        }
        values.insert(key.into(), value.clone());
        Ok(value)
    }
}
