//! Counts the round trips to the database that a task waits for. Between zones, they decide how
//! long a call takes. SQLite has none, but counts those that PostgreSQL would have.

use std::cell::Cell;

use tokio::task::{JoinError, spawn_blocking};

tokio::task_local! {
    static COUNT: Cell<u32>;
}

/// Runs `work`, and counts its round trips. Those of tasks that it spawns are not included.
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

/// The count so far, or zero if nobody counts.
pub(crate) fn counted() -> u32 {
    COUNT.try_with(Cell::get).unwrap_or(0)
}

/// Adds round trips of this task, or those of another task for whose result it has waited.
pub fn note_round_trips(trips: u32) {
    COUNT.try_with(|count| count.set(count.get().saturating_add(trips))).unwrap_or_default();
}
