//! Counts the round trips to the database that a task waits for. When the database is in another
//! zone, their number decides how long a call takes. SQLite has no round trips, but the same count
//! is kept for it as if it were PostgreSQL.

use std::cell::Cell;

use tokio::task::{JoinError, spawn_blocking};

tokio::task_local! {
    static COUNT: Cell<u32>;
}

/// Runs `work`, and returns its result with the number of its round trips. The round trips of tasks
/// that `work` spawns are not included.
pub async fn count_round_trips<T>(work: impl Future<Output = T>) -> (T, u32) {
    COUNT.scope(Cell::new(0), async { (work.await, counted()) }).await
}

/// Like `spawn_blocking`, but the round trips that `work` blocks on count for this task.
pub(crate) async fn spawn_counted<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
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
