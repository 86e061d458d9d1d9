//! Counts the round trips to the database that a task waits for. When the database is in another
//! zone, their number decides how long a call takes. SQLite has no round trips, but the same count
//! is kept for it as if it were PostgreSQL.

use std::cell::Cell;

use futures_util::future::join_all;
use tokio::task::{JoinError, spawn_blocking};

use crate::presumption::Attempt;

tokio::task_local! {
    static COUNT: Cell<u32>;
}

/// Runs `work`, and returns its result with the number of its round trips. The round trips of tasks
/// that `work` spawns are not included.
pub async fn count_round_trips<T>(work: impl Future<Output = T>) -> (T, u32) {
    COUNT.scope(Cell::new(0), async { (work.await, counted()) }).await
}

/// Runs two reads concurrently, so that only the longer one's round trips count.
pub async fn together<A: Future, B: Future>(first: A, second: B) -> (A::Output, B::Output) {
    let (first, second) = tokio::join!(count_round_trips(first), count_round_trips(second));
    note_round_trips(first.1.max(second.1));
    (first.0, second.0)
}

/// Like [`together`], for any number of reads, or of writes that share one commit.
pub async fn all_together<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    let (results, trips): (_, Vec<_>) =
        join_all(work.into_iter().map(count_round_trips)).await.into_iter().unzip();
    note_round_trips(trips.into_iter().max().unwrap_or(0));
    results
}

/// Like `spawn_blocking`, but the round trips that `work` blocks on count for this task, and `work`
/// belongs to this task's attempt.
pub(crate) async fn spawn_counted<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let attempt = Attempt::current();
    let work = || match attempt {
        Some(attempt) => attempt.enter(work),
        None => work(),
    };

    let counting = || COUNT.sync_scope(Cell::new(0), || (work(), counted()));
    let (result, trips) = spawn_blocking(counting).await?;
    note_round_trips(trips);
    Ok(result)
}

/// The current task's count so far, or zero outside [`count_round_trips`].
pub(crate) fn counted() -> u32 {
    COUNT.try_with(Cell::get).unwrap_or(0)
}

/// Adds to the current task's count, for its own round trips or for those of another task that it
/// has waited for.
pub fn note_round_trips(trips: u32) {
    COUNT.try_with(|count| count.set(count.get().saturating_add(trips))).unwrap_or_default();
}
