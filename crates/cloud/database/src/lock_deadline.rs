//! The deadline for waiting for write locks. All waits of one API call share one deadline.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::{Error, Result};

const LIMIT: Duration = Duration::from_secs(30);
/// The shortest wait. It lets a call that has spent its time on other work, such as generating a
/// key, still take a lock that is free.
const LAST_CHANCE: Duration = Duration::from_secs(2);
pub(crate) const LOCK_WAIT: &str = "waiting for the write lock";

tokio::task_local! {
    static ARRIVAL: Instant;
}

/// Runs an API call that has just arrived. All of the call's transactions together stop waiting for
/// locks 30 seconds from now.
pub fn as_one_call<F: Future>(call: F) -> impl Future<Output = F::Output> {
    ARRIVAL.scope(Instant::now(), call)
}

#[derive(Clone, Copy)]
pub(crate) struct LockDeadline(Instant);

impl LockDeadline {
    /// The deadline of the current call, or of a wait that begins now outside any call.
    pub(crate) fn current() -> Self {
        let now = Instant::now();
        let arrival = ARRIVAL.try_with(|arrival| *arrival).unwrap_or(now);
        Self((arrival + LIMIT).max(now + LAST_CHANCE))
    }

    /// Fails with [`Error::Timeout`] if `wait` lasts beyond the deadline.
    pub(crate) async fn bound<T>(self, wait: impl Future<Output = Result<T>>) -> Result<T> {
        timeout_at(self.0, wait).await.unwrap_or(Err(Error::Timeout(LOCK_WAIT, LIMIT)))
    }
}
