//! Recognizes a caller that sends one request after another, and waits for each reply.

use std::ops::Range;
use std::time::{Duration, Instant};

/// Only a caller on this machine asks again so soon after a reply.
const GAP_MAX: Duration = Duration::from_micros(100);
const LENGTH: u32 = 16;

/// What a worker has served lately.
#[derive(Default)]
pub(super) struct Streak {
    /// The connection of the last request, if that came alone, and when it was answered.
    last: Option<(u64, Instant)>,
    /// Consecutive lone requests of that connection.
    lone: u32,
    /// Those of them that followed each other at once.
    quick: u32,
}

impl Streak {
    /// Records that a connection had `taken` requests. Returns true for every [`LENGTH`] quick ones.
    pub(super) fn record(&mut self, connection: u64, taken: u64, served: Range<Instant>) -> bool {
        let last = (taken == 1).then_some((connection, served.end));
        let before = std::mem::replace(&mut self.last, last);
        let same = before.filter(|(last, _)| *last == connection && taken == 1);
        self.lone = same.map_or(0, |_| self.lone.saturating_add(1));
        let is_quick = same.is_some_and(|(_, at)| served.start - at <= GAP_MAX);
        self.quick = if is_quick { self.quick % LENGTH + 1 } else { 0 };
        self.quick == LENGTH
    }

    /// Whether the recent requests all came from one caller.
    pub(super) const fn has_one_caller(&self) -> bool {
        self.lone >= LENGTH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a streak is reported in 50 requests, and whether there is one caller after them.
    fn run(connections: u64, taken: u64, gap_micros: u64) -> (usize, bool) {
        let (mut streak, start) = (Streak::default(), Instant::now());
        // However long the requests themselves take.
        let work = GAP_MAX * 3;
        let at = |number: u32| start + (work + Duration::from_micros(gap_micros)) * number;
        let reports = (0..50).filter(|number| {
            streak.record(u64::from(*number) % connections, taken, at(*number)..at(*number) + work)
        });
        (reports.count(), streak.has_one_caller())
    }

    #[test]
    fn only_quick_lone_requests_of_one_connection_form_a_streak() {
        assert_eq!(run(1, 1, 50), (3, true));
        assert_eq!(run(1, 1, 500), (0, true), "a remote caller");
        assert_eq!(run(2, 1, 50), (0, false), "two callers");
        assert_eq!(run(1, 3, 50), (0, false), "batches");
    }
}
