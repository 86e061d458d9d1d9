//! Compares times in conditions, so that rounding never grants access.
//!
//! As at AWS, keys such as `aws:CurrentTime` hold whole seconds when they are read as text. Date
//! and numeric operators use the exact time instead, which is looked up under a separate internal
//! key. A policy cannot name that key, because it has capital letters and a policy's keys are
//! converted to lower case.

use std::cmp::Ordering;

use casemate_aws_wire::{Timestamp, UnixMillis};

pub(crate) const EXACT_CURRENT_TIME: &str = "ExactCurrentTime";
pub(crate) const EXACT_ISSUE_TIME: &str = "ExactIssueTime";

const SECOND: i128 = 1_000_000_000;

/// Formats a time as the value of an exact key: Unix seconds with three decimals.
pub(crate) fn exact(Timestamp(UnixMillis(millis)): Timestamp) -> String {
    format!("{}.{:03}", millis / 1000, millis % 1000)
}

/// A time in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Date(i128);

impl Date {
    /// Reads Unix seconds, an [`exact`] value or ISO 8601.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (seconds, millis) = text.split_once('.').unwrap_or((text, "000"));
        match (seconds.parse::<i64>(), millis.parse::<u16>(), millis.len()) {
            (Ok(seconds), Ok(millis), 3) => {
                Some(Self(i128::from(seconds) * SECOND + i128::from(millis) * 1_000_000))
            }
            _ => Timestamp::parse_nanos(text).map(Self),
        }
    }

    /// Compares this time with `bound`, and applies `order` to the result.
    ///
    /// A bound without a fraction may mean either an instant or that whole second. If the two
    /// readings give different results, this returns `in_doubt`.
    pub(super) fn satisfies(
        self,
        order: fn(Ordering) -> bool,
        bound: Self,
        in_doubt: bool,
    ) -> bool {
        let result = order(self.0.cmp(&bound.0));
        let is_within = self.0 - self.0.rem_euclid(SECOND) == bound.0;
        if is_within && order(Ordering::Equal) != result { in_doubt } else { result }
    }
}
