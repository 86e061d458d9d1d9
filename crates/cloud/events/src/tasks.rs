//! Tracks which of this process's periodic tasks are failing, so that `status` can report the tasks
//! that have been failing for a long time.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// The longest pause after a failed attempt, so that `status` stops reporting a task soon after the
/// cause is repaired.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// A failure is forgotten if the task is not attempted again for this long. The task has then
/// ended, or another front end has taken it over.
const FORGET_AFTER: Duration = Duration::from_secs(300);

static FAILURES: Mutex<Failures> = Mutex::new(Failures(BTreeMap::new()));

/// A task whose last attempt has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingTask {
    /// The time from the first to the last of the task's consecutive failures.
    pub seconds: u64,
    /// The error message of the last failure.
    pub cause: String,
}

/// The consecutive failures of one task.
struct Series {
    first: Instant,
    last: Instant,
    cause: String,
}

struct Failures(BTreeMap<String, Series>);

impl Failures {
    /// Records a failure, and returns whether its cause differs from that of the task's previous
    /// failure.
    fn add(&mut self, work: &str, cause: &str, now: Instant) -> bool {
        self.forget(now);

        let earlier = self.0.remove(work);
        let is_new = earlier.as_ref().is_none_or(|it| it.cause != cause);
        let first = earlier.map_or(now, |it| it.first);
        self.0.insert(work.into(), Series { first, last: now, cause: cause.into() });
        is_new
    }

    fn forget(&mut self, now: Instant) {
        self.0.retain(|_, it| now.duration_since(it.last) < FORGET_AFTER);
    }

    fn list(&mut self, now: Instant) -> BTreeMap<String, FailingTask> {
        self.forget(now);

        let describe = |series: &Series| FailingTask {
            seconds: series.last.duration_since(series.first).as_secs(),
            cause: series.cause.clone(),
        };
        self.0.iter().map(|(work, series)| (work.clone(), describe(series))).collect()
    }
}

fn lock() -> MutexGuard<'static, Failures> {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the result of an attempt like [`note`], but logs nothing. Returns the error message if
/// the attempt failed with a different cause than the previous attempt.
pub fn record<T>(work: &str, result: &Result<T, impl Display>) -> Option<String> {
    let Err(error) = result else {
        lock().0.remove(work);
        return None;
    };
    let cause = error.to_string();
    let is_new = lock().add(work, &cause, Instant::now());
    is_new.then_some(cause)
}

/// Records the result of an attempt, and logs a failure unless it repeats the previous one. `work`
/// names the task, and must complete the sentence "this front end cannot ...".
pub fn note<T>(work: &str, result: &Result<T, impl Display>) {
    if let Some(error) = record(work, result) {
        tracing::warn!(error, "cannot {work}; retrying");
    }
}

/// Returns how long to wait before the next attempt: `usual` after a success, and at most a minute
/// after a failure.
pub fn pause<T, E>(result: &Result<T, E>, usual: Duration) -> Duration {
    if result.is_ok() { usual } else { usual.min(RETRY_PAUSE) }
}

/// Returns the failing tasks, keyed by the `work` text that was passed to [`note`] or [`record`].
#[must_use]
pub fn failing() -> BTreeMap<String, FailingTask> {
    lock().list(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_of_failures_lasts_until_a_success() {
        let work = "pass this test";
        assert_eq!(record(work, &Err::<(), _>("full")), Some("full".into()));
        assert_eq!(record(work, &Err::<(), _>("full")), None);
        assert_eq!(record(work, &Err::<(), _>("gone")), Some("gone".into()));
        assert_eq!(failing()[work].cause, "gone");

        record(work, &Ok::<_, String>(()));
        assert!(!failing().contains_key(work));
    }

    #[test]
    fn a_series_grows_with_each_attempt_and_is_forgotten_without_one() {
        let (start, mut failures) = (Instant::now(), Failures(BTreeMap::new()));
        for minute in 0..=20 {
            failures.add("prune", &minute.to_string(), start + RETRY_PAUSE * minute);
        }
        let last = start + RETRY_PAUSE * 20;
        let expected = FailingTask { seconds: 1200, cause: "20".into() };
        assert_eq!(failures.list(last + RETRY_PAUSE)["prune"], expected);
        assert!(failures.list(last + FORGET_AFTER).is_empty());
    }
}
