//! The HSM's clock: the system clock, made monotonic and checked against the peers' clocks.
//!
//! The state machine rejects a write whose time precedes the last applied one, so setting the system clock back would
//! block writes. Instead, this clock continues at the pace of the boot clock, and follows the system clock again once
//! that is ahead. While it is [`CLOCK_OFF_MS`] or more ahead of the system clock, it runs at half speed. Otherwise it
//! would stay ahead forever, and reject what clients sign with a correct expiry.
//!
//! A time far in the future would stay in the log, so HSMs compare their clocks ([`crate::peers`]). One that is off the
//! median by [`CLOCK_OFF_MS`] or more uses the median instead. Two HSMs that disagree both use the later time, so that
//! each accepts the tickets of the other.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use casemate_cluster::runtime::since_boot;
use casemate_hsm::Time;
use casemate_hsm::limits::CLOCK_OFF_MS;

/// Maps real elapsed milliseconds to the HSM's.
#[derive(Clone, Copy, Default)]
struct Pace {
    /// Milliseconds lost in earlier periods at half speed.
    lost: u64,
    slow_since: Option<u64>,
}

impl Pace {
    fn elapsed(self, real: u64) -> u64 {
        let losing = self.slow_since.map_or(0, |since| real.saturating_sub(since) / 2);
        real.saturating_sub(self.lost + losing)
    }

    /// Returns the next pace, if it changes for a module that is `ahead` of the agreed time.
    fn next(self, real: u64, ahead: u64) -> Option<Self> {
        match self.slow_since {
            None if ahead >= CLOCK_OFF_MS => Some(Self { slow_since: Some(real), ..self }),
            Some(_) if ahead < CAUGHT_UP_MS => {
                Some(Self { lost: real - self.elapsed(real), slow_since: None })
            }
            None | Some(_) => None,
        }
    }
}

const CAUGHT_UP_MS: u64 = 100;

pub(crate) struct Clock {
    /// The start time, by [`since_boot`].
    started: Duration,
    pace: ArcSwap<Pace>,
    /// The time at `started`, in milliseconds. It decreases only if the peers show the system clock to be ahead.
    base: AtomicU64,
    /// How far the cluster's time is ahead of the system clock, in milliseconds. 0 if they agree.
    correction: AtomicI64,
    /// Whether there are peers. A forward jump of the system clock then waits for a comparison.
    has_others: AtomicBool,
    /// Each HSM's offset from the cluster's time, in milliseconds. `None` before the first comparison.
    compared: Mutex<Option<Vec<(u64, i64)>>>,
    compared_once: Condvar,
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self::start_at(Self::machine())
    }

    fn start_at(time: Time) -> Self {
        Self {
            started: since_boot(),
            pace: ArcSwap::default(),
            base: AtomicU64::new(time.0),
            correction: AtomicI64::new(0),
            has_others: AtomicBool::new(false),
            compared: Mutex::default(),
            compared_once: Condvar::new(),
        }
    }

    /// Returns the system time.
    pub(crate) fn machine() -> Time {
        Time(milliseconds(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO)))
    }

    /// Returns the HSM's time.
    pub(crate) fn now(&self) -> Time {
        self.at(Self::machine(), self.elapsed())
    }

    /// Returns the system clock that most HSMs agree on. Unlike [`Self::now`], it can run back.
    pub(crate) fn agreed(&self) -> Time {
        Time(self.corrected(Self::machine()))
    }

    fn elapsed(&self) -> u64 {
        self.pace.load().elapsed(self.really_elapsed())
    }

    fn really_elapsed(&self) -> u64 {
        milliseconds(since_boot().saturating_sub(self.started))
    }

    /// Keeps up with the time of applied writes, and slows down while ahead of the system clocks.
    /// One task calls it about once a second.
    pub(crate) fn adjust(&self, applied: Time) {
        if applied.ms_since(self.now()) >= CLOCK_OFF_MS {
            self.not_before(applied);
        }
        let ahead = self.now().ms_since(self.agreed());
        let Some(pace) = self.pace.load().next(self.really_elapsed(), ahead) else { return };
        self.pace.store(pace.into());
        if pace.slow_since.is_some() {
            tracing::warn!(
                ahead_ms = ahead,
                "the cluster's time is ahead of the system clock: it runs at half speed until they agree"
            );
        } else {
            tracing::info!("the cluster's time agrees with the system clock again");
        }
    }

    fn at(&self, machine: Time, elapsed: u64) -> Time {
        let seen = self.corrected(machine).saturating_sub(elapsed);
        let base = self.base.load(Ordering::Relaxed);
        let jumps = seen > base.saturating_add(CLOCK_OFF_MS);
        // The shared value is written only when the system clock has moved forward.
        let base = if seen > base && !(jumps && self.has_others.load(Ordering::Relaxed)) {
            self.base.fetch_max(seen, Ordering::Relaxed).max(seen)
        } else {
            base
        };
        Time(base.saturating_add(elapsed))
    }

    fn corrected(&self, machine: Time) -> u64 {
        machine.0.saturating_add_signed(self.correction.load(Ordering::Relaxed))
    }

    /// Advances the clock to the last applied time, if it is behind.
    pub(crate) fn not_before(&self, applied: Time) {
        let behind = applied.ms_since(self.now());
        if behind > 0 {
            self.base.fetch_max(applied.0.saturating_sub(self.elapsed()), Ordering::Relaxed);
            tracing::warn!(
                behind_ms = behind,
                "the system clock is behind the last write: continuing from that write's time"
            );
        }
    }

    /// Takes the peers' offsets from the system clock, in milliseconds. Without any, nothing changes: an isolated HSM
    /// cannot commit a wrong time. `machine` is the system time after the offsets were measured.
    pub(crate) fn compare(&self, this: u64, others: &[(u64, i64)], machine: Time, applied: Time) {
        self.has_others.store(true, Ordering::Relaxed);
        if others.is_empty() {
            self.compared().get_or_insert_default();
            return self.compared_once.notify_all();
        }
        let all = || others.iter().copied().chain([(this, 0)]);
        let ahead = median(all().map(|(_, ahead)| ahead).collect());
        self.correct(ahead, (machine, self.elapsed()), applied);
        *self.compared() = Some(all().map(|(node, found)| (node, found - ahead)).collect());
        self.compared_once.notify_all();
    }

    /// Adopts the cluster's time, which is `ahead` of the system clock.
    fn correct(&self, ahead: i64, (machine, elapsed): (Time, u64), applied: Time) {
        let correction = if ahead.unsigned_abs() < CLOCK_OFF_MS { 0 } else { ahead };
        let before = self.correction.load(Ordering::Relaxed);
        // Ignore differences as small as network delay.
        let changed = correction.abs_diff(before) >= CLOCK_OFF_MS;
        if changed {
            self.correction.store(correction, Ordering::Relaxed);
            if correction == 0 {
                tracing::info!("the system clock agrees with the other HSMs again");
            } else {
                tracing::warn!(
                    ahead_ms = -ahead,
                    "clock skew detected: using the time of the other HSMs"
                );
            }
        }
        let right = self.corrected(machine).saturating_sub(elapsed);
        let base = self.base.fetch_max(right, Ordering::Relaxed);
        if changed && correction != 0 && base > right.saturating_add(CLOCK_OFF_MS) {
            // The system clock was ahead: step back, but not before the last applied time.
            let applied = applied.0.saturating_sub(elapsed);
            self.base.store(right.max(applied), Ordering::Relaxed);
        }
    }

    /// Without peers, trusts the system clock.
    pub(crate) fn set_alone(&self) {
        self.has_others.store(false, Ordering::Relaxed);
        *self.compared() = Some(Vec::new());
        self.compared_once.notify_all();
    }

    /// Waits for the first comparison, up to `within`.
    pub(crate) fn wait_for_comparison(&self, within: Duration) {
        let compared = self.compared();
        // Unresponsive peers must not block startup. A later comparison catches up.
        drop(
            self.compared_once.wait_timeout_while(compared, within, |compared| compared.is_none()),
        );
    }

    /// Returns the time only after the first comparison, so that internal commands do not log an unchecked one.
    pub(crate) fn compared_now(&self) -> Option<Time> {
        let compared = self.compared().is_some();
        compared.then(|| self.now())
    }

    /// Returns each HSM's offset from the cluster's time, in milliseconds.
    pub(crate) fn differences(&self) -> Vec<(u64, i64)> {
        self.compared().clone().unwrap_or_default()
    }

    fn compared(&self) -> MutexGuard<'_, Option<Vec<(u64, i64)>>> {
        self.compared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The upper median.
fn median(mut all: Vec<i64>) -> i64 {
    all.sort_unstable();
    all.get(all.len() / 2).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn time_follows_the_machine_and_never_runs_back() {
        let clock = Clock::start_at(Time(1_000));
        assert_eq!(clock.at(Time(1_000), 0), Time(1_000));
        assert_eq!(clock.at(Time(1_500), 500), Time(1_500));
        // Set back by a second: the monotonic clock takes over.
        assert_eq!(clock.at(Time(600), 600), Time(1_600));
        // Set forward.
        assert_eq!(clock.at(Time(9_000), 700), Time(9_000));
        assert_eq!(clock.at(Time(800), 800), Time(9_100));
        // Set forward by an hour, without peers.
        assert_eq!(clock.at(Time(3_600_900), 900), Time(3_600_900));
    }

    #[test]
    fn time_continues_from_the_last_applied_write() {
        let clock = Clock::start();
        let ahead = clock.now().after_ms(3_600_000);
        clock.not_before(ahead);
        assert!(clock.now() >= ahead && clock.now().ms_since(ahead) < 60_000);
        clock.not_before(Time(0));
        assert!(clock.now() >= ahead);
    }

    #[test]
    fn a_time_that_is_ahead_meets_the_machines_without_running_back() {
        let (start, ahead) = (Time(10_000_000), 600_000);
        let clock = Clock::start_at(start.after_ms(ahead));
        let (mut pace, mut before) = (Pace::default(), Time(0));
        for real in (0..3 * ahead).step_by(1_000) {
            let machine = start.after_ms(real);
            let now = clock.at(machine, pace.elapsed(real));
            assert!(now >= before.after_ms(500), "at {real}");
            assert_eq!(now == machine, real >= 2 * ahead, "at {real}");
            (pace, before) = (pace.next(real, now.ms_since(machine)).unwrap_or(pace), now);
        }
        assert!(pace.slow_since.is_none());
    }

    #[test]
    fn a_forward_jump_waits_for_the_peers() {
        let clock = Clock::start_at(Time(1_000_000));
        clock.has_others.store(true, Ordering::Relaxed);
        let jumped = Time(1_000_000 + 3_600_000);
        assert_eq!(clock.at(jumped, 100), Time(1_000_100));
        // The peers show the jump to be wrong.
        clock.correct(-HOUR, (jumped, 200), Time(0));
        assert_eq!(clock.at(jumped, 200), Time(1_000_200));
        assert_eq!(clock.at(jumped.after_ms(1_000), 1_200), Time(1_001_200));
        // The peers' clocks have jumped too.
        clock.correct(0, (jumped, 2_000), Time(0));
        assert_eq!(clock.at(jumped, 2_000), jumped);
    }

    #[test]
    fn a_fast_clock_steps_back_no_further_than_the_applied_time() {
        let (right, wrong) = (Time(10_000_000), Time(10_000_000 + 3_600_000));
        let clock = Clock::start_at(wrong);
        clock.correct(-HOUR, (wrong, 0), Time(5));
        assert_eq!(clock.at(wrong, 0), right);
        // Network jitter does not change the correction.
        clock.correct(-HOUR - 20, (wrong.after_ms(500), 500), Time(5));
        assert_eq!(clock.at(wrong.after_ms(500), 500), right.after_ms(500));
        let clock = Clock::start_at(wrong);
        let applied = right.after_ms(60_000);
        clock.correct(-HOUR, (wrong, 0), applied);
        assert_eq!(clock.at(wrong, 0), applied);
        clock.correct(-HOUR, (wrong.after_ms(500), 500), applied);
        assert_eq!(clock.at(wrong.after_ms(500), 500), applied.after_ms(500));
    }

    #[test]
    fn the_cluster_uses_the_upper_median() {
        assert_eq!(median(vec![0, 5, -HOUR]), 0);
        assert_eq!(median(vec![0, HOUR, HOUR + 3]), HOUR);
        assert_eq!(median(vec![0, HOUR]), HOUR);
        assert_eq!(median(vec![-HOUR, 0]), 0);
        let clock = Clock::start();
        clock.compare(1, &[(2, HOUR), (3, HOUR)], Clock::machine(), Time(0));
        assert_eq!(clock.differences(), [(2, 0), (3, 0), (1, -HOUR)]);
        assert!(clock.now().ms_since(Clock::machine()) > 3_500_000);
    }
}
