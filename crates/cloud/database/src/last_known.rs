//! Falls back to the previous result of a read while the database does not answer.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::{Database, Result, lock};

/// The database counts as silent when no poll has succeeded for this long.
const SILENCE: Duration = Duration::from_millis(1_500);
const VALUES_MAX: usize = 10_000;

impl Database {
    /// Runs `read`. Returns `None` if it fails with a transient error, or as soon as no poll has
    /// succeeded for 1.5 seconds.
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

/// Remembers the last result of some reads, by key. Writes do not invalidate these values, so they
/// must never be used to decide on access. They suit network addresses, which are rewritten just
/// when a machine fails: an ordinary cache would drop them when they may be unreadable.
pub struct LastKnown<V> {
    database: Database,
    values: Mutex<BTreeMap<String, V>>,
}

impl<V: Clone> LastKnown<V> {
    /// Creates an instance without any values.
    #[must_use]
    pub fn new(database: &Database) -> Self {
        Self { database: database.clone(), values: Mutex::default() }
    }

    /// Returns the result of `read`, or the previous result for `key` if the database does not
    /// answer.
    pub async fn read(&self, key: &str, read: impl Future<Output = Result<V>>) -> Result<V> {
        let last = lock(&self.values).get(key).cloned();
        let read = Box::pin(read);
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
