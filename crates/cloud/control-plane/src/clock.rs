//! Decides whether the time is reliable enough for irreversible actions. This module does no I/O.
//!
//! This process, the database and the HSMs must agree on the time, which exposes a single wrong
//! clock. All clocks can still jump together, for example when they share a machine. A running
//! front end detects such a jump with its monotonic clock, and a restarted one with a time mark
//! that is stored in the database. A forward jump pauses deletions for the length of the jump.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

/// How far two clocks may differ. Signed API requests have the same tolerance.
const TOLERANCE: Duration = Duration::from_mins(5);
/// The longest accepted time without a running front end. A longer gap is treated as a jump of the
/// clocks, because the two look the same.
const GAP_MAX: Duration = Duration::from_hours(12);
/// How often the stored mark is brought up to date.
const MARK_INTERVAL: Duration = Duration::from_hours(1);

/// One reading of all clocks.
pub(crate) struct Clocks {
    pub(crate) own: UnixMillis,
    /// Unset if the database runs in this process.
    pub(crate) database: Option<UnixMillis>,
    /// The clocks of the first service cluster's HSMs, as far as they answer.
    pub(crate) hsms: Vec<UnixMillis>,
}

/// The last time on which the clocks agreed, to within [`MARK_INTERVAL`], and any jump that still
/// pauses deletions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    time: UnixMillis,
    jump: Option<Jump>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    from: UnixMillis,
    to: UnixMillis,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Trusted(UnixMillis),
    /// No other clock could be read.
    Unconfirmed,
    Alarm(String),
}

/// Formats a duration in rounded minutes, hours or days.
fn span(duration: Duration) -> String {
    const MINUTE: u128 = 60_000;
    const HOUR: u128 = 60 * MINUTE;
    match duration.as_millis() {
        short if short < 2 * HOUR => format!("{} minutes", (short + MINUTE / 2) / MINUTE),
        hours if hours < 48 * HOUR => format!("{} hours", (hours + HOUR / 2) / HOUR),
        days => format!("{} days", (days + 12 * HOUR) / (24 * HOUR)),
    }
}

impl Clocks {
    fn hsm_median(&self) -> Option<UnixMillis> {
        let mut sorted = self.hsms.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied()
    }

    /// Returns the earliest of the clocks if they agree, and otherwise the verdict. The HSMs count
    /// as one clock, by their median.
    pub(crate) fn agreed(&self) -> Result<UnixMillis, Verdict> {
        let others = [("the database's", self.database), ("the HSMs'", self.hsm_median())];

        let mut agreed = None;
        for (whose, time) in others.into_iter().filter_map(|(whose, it)| Some((whose, it?))) {
            let difference = self.own.abs_diff(time);
            if difference > TOLERANCE {
                let amount = span(difference);
                let side = if self.own > time { "ahead of" } else { "behind" };
                return Err(Verdict::Alarm(format!(
                    "this front end's clock is {amount} {side} {whose}"
                )));
            }
            agreed = Some(agreed.unwrap_or(self.own).min(time));
        }

        agreed.ok_or(Verdict::Unconfirmed)
    }

    /// Returns how far this process's clock is behind the others, or zero if it is within the
    /// tolerance. A waiting period must be extended by this much.
    pub(crate) fn lag(&self) -> Duration {
        let latest = self.database.max(self.hsm_median());
        let lag = latest.map_or(Duration::ZERO, |time| time.since(self.own));
        if lag > TOLERANCE { lag } else { Duration::ZERO }
    }
}

impl Mark {
    pub(crate) const fn at(time: UnixMillis) -> Self {
        Self { time, jump: None }
    }

    /// Returns the mark for the newly agreed time `now`, and notes whether the clocks have jumped.
    ///
    /// `expected` is this process's previous agreed time plus the monotonic time since then. It is
    /// `None` on the first reading.
    pub(crate) fn advance(self, now: UnixMillis, expected: Option<UnixMillis>) -> Self {
        let is_back = now < self.time - TOLERANCE;
        // `origin` is the time that the mark would have without the earlier jump. A correction or a
        // further jump is measured from there.
        let origin =
            self.jump.map(|jump| UnixMillis(jump.from.0 + self.time.millis_since(jump.to)));

        let from = match expected {
            _ if is_back => origin.filter(|origin| now.since(*origin) > GAP_MAX),
            Some(expected) if now.since(expected) > TOLERANCE => origin.or(Some(expected)),
            _ if now.since(self.time) > GAP_MAX => origin.or(Some(self.time)),
            _ => {
                // There is no new jump. An earlier jump expires once as much time has passed as it
                // skipped.
                let jump = self
                    .jump
                    .filter(|jump| now.millis_since(jump.to) < jump.to.millis_since(jump.from));
                let is_due = now.since(self.time) >= MARK_INTERVAL || jump != self.jump;
                return if is_due { Self { time: now, jump } } else { self };
            }
        };

        Self { time: now, jump: from.map(|from| Jump { from, to: now }) }
    }

    pub(crate) fn verdict(self, now: UnixMillis) -> Verdict {
        self.jump.map_or(Verdict::Trusted(now), |Jump { from, to }| {
            Verdict::Alarm(format!(
                "the clocks jumped {} ahead, or no front end ran for that long",
                span(to.abs_diff(from))
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const NOW: UnixMillis = at(0);

    /// Returns the time `offset` milliseconds after [`NOW`].
    const fn at(offset: i64) -> UnixMillis {
        UnixMillis(20_000 * DAY + offset)
    }

    fn clocks(own: i64, database: Option<i64>, hsms: &[i64]) -> Clocks {
        let hsms = hsms.iter().map(|offset| at(*offset)).collect();
        Clocks { own: at(own), database: database.map(at), hsms }
    }

    fn is_paused(mark: Mark) -> bool {
        matches!(mark.verdict(mark.time), Verdict::Alarm(_))
    }

    #[test]
    fn one_clock_is_never_enough_and_one_wrong_hsm_is_outvoted() {
        assert_eq!(clocks(0, None, &[]).agreed(), Err(Verdict::Unconfirmed));
        assert_eq!(clocks(0, Some(-5), &[]).agreed(), Ok(at(-5)));
        assert_eq!(clocks(0, None, &[8 * DAY, 7, 9]).agreed(), Ok(NOW));
        for wrong in [
            clocks(8 * DAY, None, &[0]),
            clocks(8 * DAY, Some(8 * DAY), &[0, 0, 0]),
            clocks(8 * DAY, None, &[8 * DAY, 0]),
            clocks(8 * DAY, Some(0), &[8 * DAY]),
            clocks(-8 * DAY, None, &[0]),
        ] {
            assert!(matches!(wrong.agreed(), Err(Verdict::Alarm(text)) if text.contains("8 days")));
        }
    }

    #[test]
    fn only_a_slow_clock_lags() {
        let lags = [-8 * DAY, -MINUTE, 8 * DAY].map(|own| clocks(own, None, &[0]).lag());
        assert_eq!(lags, [8 * 24, 0, 0].map(Duration::from_hours));
    }

    #[test]
    fn a_jump_pauses_until_it_is_corrected_or_as_much_time_has_passed() {
        for expected in [None, Some(NOW)] {
            let jumped = Mark::at(NOW).advance(at(8 * DAY), expected);
            assert!(is_paused(jumped));
            assert!(!is_paused(jumped.advance(at(HOUR), Some(at(8 * DAY + HOUR)))));
            assert!(is_paused(jumped.advance(at(4 * DAY), None)), "corrected by half");
            let after = |hours| {
                let times = (1..=hours).map(|hour| at(8 * DAY + hour * HOUR));
                times.fold(jumped, |mark, now| mark.advance(now, Some(now)))
            };
            assert!(is_paused(after(8 * 24 - 1)) && !is_paused(after(8 * 24)));
            assert!(!is_paused(after(48).advance(at(2 * DAY), None)), "corrected two days later");
        }
    }

    #[test]
    fn a_running_front_end_notices_a_small_jump_and_a_restart_is_none() {
        assert!(is_paused(Mark::at(NOW).advance(at(HOUR), Some(NOW))));
        assert!(!is_paused(Mark::at(NOW).advance(at(11 * HOUR), None)));
        assert_eq!(Mark::at(NOW).advance(at(MINUTE), None), Mark::at(NOW));
        assert_eq!(Mark::at(NOW).advance(at(-3 * DAY), Some(NOW)), Mark::at(at(-3 * DAY)));
    }
}
