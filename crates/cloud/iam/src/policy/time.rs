//! Compares times without rounding in favor of access.
//!
//! As text, the time of a request or a session is in whole seconds, as at AWS. Dates and numbers are compared with
//! its exact value, which has a key of its own. No policy can name that key, because it is not in lower case.

use std::cmp::Ordering;

use casemate_aws_wire::{Timestamp, UnixMillis};

pub(crate) const EXACT_CURRENT_TIME: &str = "ExactCurrentTime";
pub(crate) const EXACT_ISSUE_TIME: &str = "ExactIssueTime";

const SECOND: i128 = 1_000_000_000;

/// The value of an exact key: Unix seconds with three decimals.
pub(crate) fn exact(Timestamp(UnixMillis(millis)): Timestamp) -> String {
    format!("{}.{:03}", millis / 1000, millis % 1000)
}

/// Unix nanoseconds.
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

    /// A `bound` without a fraction may mean its whole second. If the result depends on that, it is `in_doubt`.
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
