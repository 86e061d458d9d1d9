//! Detects that a front end may be on the minority side of a network partition.
//!
//! If a front end reaches neither the database nor a majority of its HSMs, then either the other
//! zones continue without it, or no zone has a majority. Only a load balancer can tell these cases
//! apart, by comparing all front ends.

use std::time::Duration;

/// How long the HSMs' majority must be missing. An ordinary leader election takes less time.
const MINORITY_MIN: Duration = Duration::from_secs(2);

/// Tracks the HSMs' majority during one outage of the database. Each outage starts with a new,
/// default value.
#[derive(Default)]
pub struct PartitionWatch {
    minority_since: Option<Duration>,
    is_cut_off: bool,
}

impl PartitionWatch {
    /// Records whether the HSMs have a majority at the time `now`, and returns the value for
    /// [`crate::observation::Observation::is_cut_off`]. The result stays `true` even if the
    /// majority returns, because the caches are outdated until the database is back.
    pub fn advance(&mut self, now: Duration, has_majority: bool) -> bool {
        self.minority_since = (!has_majority).then(|| self.minority_since.unwrap_or(now));
        self.is_cut_off |= self.minority_since.is_some_and(|since| now >= since + MINORITY_MIN);
        self.is_cut_off
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, PartitionWatch};

    /// Returns the second from which the front end counts as partitioned. Each character of
    /// `answers` is one second: `+` with a majority, and `-` without.
    fn cut_off_from(answers: &str) -> Option<usize> {
        let mut watch = PartitionWatch::default();
        let seconds = (0..).map(Duration::from_secs).zip(answers.chars());
        let results = Vec::from_iter(seconds.map(|(now, it)| watch.advance(now, it == '+')));
        assert!(results.is_sorted(), "it ended before the database returned");
        results.iter().position(|it| *it)
    }

    #[test]
    fn only_a_lasting_minority_cuts_a_front_end_off() {
        assert_eq!(cut_off_from("++++++"), None);
        assert_eq!(cut_off_from("--+--+--"), None);
        assert_eq!(cut_off_from("+---"), Some(3));
        assert_eq!(cut_off_from("---+++"), Some(2));
    }
}
