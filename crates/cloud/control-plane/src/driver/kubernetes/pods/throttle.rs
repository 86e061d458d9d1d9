//! Avoids sending the same update to the API server on every pass of the reconciler.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

/// After this time an unchanged update is sent again, which undoes any edits by others.
const REFRESH: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(5);

struct Attempt {
    input: Value,
    error: Option<String>,
    expires: Instant,
}

#[derive(Default)]
pub(super) struct Throttle(Mutex<BTreeMap<String, Attempt>>);

impl Throttle {
    fn attempts(&self) -> MutexGuard<'_, BTreeMap<String, Attempt>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `update`, or returns the result of a recent run with the same key and input.
    pub(super) fn run(
        &self,
        key: &str,
        input: Value,
        update: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut attempts = self.attempts();
        attempts.retain(|_, attempt| attempt.expires > Instant::now());
        if let Some(recent) = attempts.get(key).filter(|attempt| attempt.input == input) {
            return recent.error.clone().map_or(Ok(()), |error| Err(io::Error::other(error)));
        }
        drop(attempts);

        let result = update();
        let error = result.as_ref().err().map(ToString::to_string);
        let expires = Instant::now() + if error.is_some() { RETRY } else { REFRESH };
        self.attempts().insert(key.to_owned(), Attempt { input, error, expires });
        result
    }

    pub(super) fn forget(&self, key: &str) {
        self.attempts().remove(key);
    }
}
