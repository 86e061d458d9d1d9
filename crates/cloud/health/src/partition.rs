//! Whether a front end may be on the minority side of a network partition.
//!
//! Without the database and its HSMs' majority, either the other zones go on without it, or no
//! zone has a majority. Only a balancer can tell which, by comparing the front ends.

use std::time::Duration;

/// An election of the HSMs ends sooner.
const MINORITY_MIN: Duration = Duration::from_secs(2);

/// Follows one outage of the database. Each outage begins with the default.
#[derive(Default)]
pub struct PartitionWatch {
    minority_since: Option<Duration>,
    is_cut_off: bool,
}

impl PartitionWatch {
    /// Takes the HSMs' answer at the time `now`, and returns [`crate::observation::Observation::is_cut_off`].
    /// A majority that returns does not end that, because the caches are still outdated.
    pub fn advance(&mut self, now: Duration, has_majority: bool) -> bool {
        self.minority_since = (!has_majority).then(|| self.minority_since.unwrap_or(now));
        self.is_cut_off |= self.minority_since.is_some_and(|since| now >= since + MINORITY_MIN);
        self.is_cut_off
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, PartitionWatch};

    /// Each character is one second: `+` with a majority, and `-` without.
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
