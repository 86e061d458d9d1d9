//! Points in time as records store them: integers whose type states their unit.

use std::fmt;
use std::num::ParseIntError;
use std::ops::{Add, AddAssign, Sub};
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Declares a time that prints and serializes as its integer does. `$count` is the method of
/// `Duration` that gives its unit, and `$duration` the reverse.
macro_rules! unix_time {
    ($(#[$doc:meta])* $name:ident, $count:ident, $duration:ident) => {
        $(#[$doc])*
        ///
        /// Arithmetic saturates, and drops what a `Duration` has below that unit.
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub i64);

        impl $name {
            /// The start of 1970, and the default.
            pub const EPOCH: Self = Self(0);
            /// No time is later.
            pub const MAX: Self = Self(i64::MAX);

            /// The current time by this machine's clock.
            #[must_use]
            pub fn now() -> Self {
                Self::EPOCH + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
            }

            /// How long after `earlier` this is. Zero if it is not later.
            #[must_use]
            #[inline]
            pub fn since(self, earlier: Self) -> Duration {
                Duration::$duration(self.max(earlier).0.abs_diff(earlier.0))
            }

            /// How far apart the two are, whichever is later.
            #[must_use]
            pub const fn abs_diff(self, other: Self) -> Duration {
                Duration::$duration(self.0.abs_diff(other.0))
            }
        }

        impl Add<Duration> for $name {
            type Output = Self;

            #[inline]
            fn add(self, duration: Duration) -> Self {
                let count = i64::try_from(duration.$count()).unwrap_or(i64::MAX);
                Self(self.0.saturating_add(count))
            }
        }

        impl AddAssign<Duration> for $name {
            fn add_assign(&mut self, duration: Duration) {
                *self = *self + duration;
            }
        }

        impl Sub<Duration> for $name {
            type Output = Self;

            #[inline]
            fn sub(self, duration: Duration) -> Self {
                let count = i64::try_from(duration.$count()).unwrap_or(i64::MAX);
                Self(self.0.saturating_sub(count))
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                text.parse().map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, formatter)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, formatter)
            }
        }
    };
}

unix_time! {
    /// A time in milliseconds since 1970. AWS's APIs encode it as a [`crate::Timestamp`].
    UnixMillis, as_millis, from_millis
}

unix_time! {
    /// A time in seconds since 1970.
    UnixSeconds, as_secs, from_secs
}

impl UnixMillis {
    /// Drops the fraction of a second.
    #[must_use]
    pub const fn to_seconds(self) -> UnixSeconds {
        UnixSeconds(self.0 / 1000)
    }

    /// Like [`Self::since`], but in milliseconds, and negative if `other` is later.
    #[must_use]
    pub const fn millis_since(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }
}

impl UnixSeconds {
    /// The start of this second.
    #[must_use]
    pub const fn to_millis(self) -> UnixMillis {
        UnixMillis(self.0.saturating_mul(1000))
    }

    /// Like [`Self::since`], but in seconds, and negative if `other` is later.
    #[must_use]
    pub const fn seconds_since(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::proptest;

    use super::{UnixMillis, UnixSeconds};

    proptest! {
        #[test]
        fn a_time_is_stored_and_printed_as_its_integer(number: i64) {
            let json = serde_json::to_string(&number).unwrap();
            assert_eq!(serde_json::to_string(&UnixMillis(number)).unwrap(), json);
            assert_eq!(serde_json::to_string(&UnixSeconds(number)).unwrap(), json);
            assert_eq!(serde_json::from_str::<UnixMillis>(&json).unwrap().0, number);
            assert_eq!(serde_json::from_str::<UnixSeconds>(&json).unwrap().0, number);

            assert_eq!(format!("{:020}", UnixMillis(number)), format!("{number:020}"));
        }
    }

    #[test]
    fn arithmetic_keeps_the_unit_and_saturates() {
        let duration = Duration::from_millis(2_500);
        assert_eq!(UnixMillis(1_000) + duration, UnixMillis(3_500));
        assert_eq!(UnixSeconds(10) - duration, UnixSeconds(8));
        assert_eq!(UnixMillis::MAX + duration, UnixMillis::MAX);

        assert_eq!(UnixMillis(3_500).since(UnixMillis(1_000)), duration);
        assert_eq!(UnixMillis(1_000).since(UnixMillis(3_500)), Duration::ZERO);
        assert_eq!(UnixSeconds(8).seconds_since(UnixSeconds(10)), -2);

        assert_eq!(UnixMillis(3_999).to_seconds().to_millis(), UnixMillis(3_000));
    }
}
