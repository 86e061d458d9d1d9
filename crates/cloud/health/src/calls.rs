//! Measures the share of clients' recent calls that ended in a server error.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

const WINDOW: Duration = Duration::from_secs(60);
/// Once calls have succeeded without any failure for this long, earlier failures no longer count.
const RECOVERY: Duration = Duration::from_secs(15);
const FAILURES_MIN: u64 = 3;
const FAILED_PERCENT_MAX: u64 = 5;

/// The numbers of successful and failed calls in some period.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct CallCounts {
    /// The calls that succeeded. A call that ends in a client error says nothing about the
    /// service's health, and is not counted at all.
    pub succeeded: u64,
    /// The calls that ended in a server error.
    pub failed: u64,
}

impl CallCounts {
    /// Describes the failures if there are too many, and returns `None` otherwise.
    pub(crate) fn excess(self) -> Option<String> {
        let (failed, all) = (self.failed, self.failed + self.succeeded);
        (failed >= FAILURES_MIN && failed * 100 > all * FAILED_PERCENT_MAX)
            .then(|| format!("{failed} of {all} ended in a server error within the last minute"))
    }
}

/// The calls of the last minute. Writes are counted separately, because they are so rare that their
/// failures would not show in a total.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentCalls {
    /// Key use and other calls that change nothing.
    pub reads: CallCounts,
    /// Calls that change something.
    pub writes: CallCounts,
}

/// A sliding window over the last minute's reads or writes.
#[derive(Default)]
pub struct CallWindow(VecDeque<(Duration, CallCounts)>);

impl CallWindow {
    /// Adds the calls since the previous sample, and returns the window's sum. `now` is a monotonic
    /// time.
    pub fn advance(&mut self, now: Duration, sample: CallCounts) -> CallCounts {
        self.0.push_back((now, sample));
        self.0.retain(|(time, _)| now < *time + WINDOW);

        let latest = self.sum(now, RECOVERY);
        let has_recovered = latest.failed == 0 && latest.succeeded >= FAILURES_MIN;
        if has_recovered {
            self.0.retain(|(_, counts)| counts.failed == 0);
        }

        self.sum(now, WINDOW)
    }

    fn sum(&self, now: Duration, period: Duration) -> CallCounts {
        let samples = self.0.iter().filter(|(time, _)| now < *time + period);
        samples.fold(CallCounts::default(), |sum, (_, it)| CallCounts {
            succeeded: sum.succeeded + it.succeeded,
            failed: sum.failed + it.failed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether too many calls fail after these samples, each of which is
    /// `(second, succeeded, failed)`.
    fn fails(samples: &[(u64, u64, u64)]) -> bool {
        let (mut window, mut sum) = (CallWindow::default(), CallCounts::default());
        for &(time, succeeded, failed) in samples {
            sum = window.advance(Duration::from_secs(time), CallCounts { succeeded, failed });
        }
        sum.excess().is_some()
    }

    #[test]
    fn failures_count_until_calls_succeed_again_or_a_minute_has_passed() {
        assert!(fails(&[(0, 8, 24)]) && fails(&[(0, 0, 1), (25, 0, 1), (50, 0, 1)]));
        assert!(!fails(&[(0, 0, 2)]) && !fails(&[(0, 95, 5)]));
        assert!(fails(&[(0, 8, 24), (59, 0, 0)]) && !fails(&[(0, 8, 24), (60, 0, 0)]));
        assert!(fails(&[(0, 8, 24), (14, 9, 0)]) && !fails(&[(0, 8, 24), (15, 9, 0), (40, 0, 0)]));
    }
}
