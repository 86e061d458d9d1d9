//! Decides when a stream checks that the store still has the stream's newest objects.
//!
//! If the store is rolled back to a snapshot, the object that was written last is certainly
//! missing. So the stream that wrote last, and every stream with new objects, checks soon. A loss
//! makes all streams check at once. The idle streams share a fixed rate of requests, however many
//! clusters there are.

use std::time::{Duration, Instant};

/// The shortest time between two checks. A stream ships every two seconds, so this means every
/// second round.
const INTERVAL: Duration = Duration::from_millis(3500);
const IDLE_INTERVAL_PER_STREAM: Duration = Duration::from_millis(250);

/// What the schedule needs to know about the other streams.
#[derive(Clone, Copy)]
pub(super) struct OtherStreams {
    pub(super) streams: usize,
    /// Whether no other stream has written after this one.
    pub(super) wrote_last: bool,
    /// When any stream last found objects missing.
    pub(super) loss: Option<Instant>,
}

pub(super) struct Schedule {
    checked: Instant,
    wrote_last: bool,
}

impl Schedule {
    pub(super) const fn new(now: Instant) -> Self {
        Self { checked: now, wrote_last: true }
    }

    /// Whether to check now. `has_new` says that the stream has objects that were never checked.
    pub(super) fn is_due(&self, now: Instant, has_new: bool, others: OtherStreams) -> bool {
        let streams = u32::try_from(others.streams).unwrap_or(u32::MAX);
        let idle = INTERVAL.max(IDLE_INTERVAL_PER_STREAM * streams);
        let interval = if has_new || self.wrote_last { INTERVAL } else { idle };
        now.duration_since(self.checked) >= interval || others.loss > Some(self.checked)
    }

    pub(super) const fn note_check(&mut self, now: Instant, others: OtherStreams) {
        (self.checked, self.wrote_last) = (now, others.wrote_last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn among_many_streams_an_idle_one_is_checked_soon_only_if_it_can_show_a_loss() {
        let start = Instant::now();
        let others = OtherStreams { streams: 1000, wrote_last: false, loss: None };
        let mut schedule = Schedule::new(start);
        let soon = start + INTERVAL;
        schedule.note_check(start, OtherStreams { wrote_last: true, ..others });
        assert!(schedule.is_due(soon, false, others), "the other write may follow a rollback");
        schedule.note_check(start, others);
        assert!(!schedule.is_due(soon, false, others) && !schedule.is_due(start, true, others));
        assert!(schedule.is_due(soon, true, others));
        assert!(schedule.is_due(soon, false, OtherStreams { loss: Some(soon), ..others }));
        assert!(schedule.is_due(soon, false, OtherStreams { streams: 10, ..others }));
        assert!(schedule.is_due(start + Duration::from_secs(250), false, others));
    }
}
