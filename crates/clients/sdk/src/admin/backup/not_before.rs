//! The earliest time from which a customer accepts a backup.

use std::str::FromStr;
use std::time::Duration;

use super::file::Backup;
use crate::admin::error::AdminError;
use crate::admin::timestamp::{now, parse_rfc3339, rfc3339};

/// How far an HSM's clock may be ahead of this machine's.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(300);

/// A time before which a backup must not have been taken. It parses from RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotBefore {
    time_ms: u64,
}

impl FromStr for NotBefore {
    type Err = AdminError;

    fn from_str(text: &str) -> Result<Self, AdminError> {
        let expected = "expected a time with its zone, such as 2027-01-15T08:00:00Z";
        let time_ms =
            parse_rfc3339(text).ok_or_else(|| AdminError::Invalid(expected.to_owned()))?;
        Ok(Self { time_ms })
    }
}

impl NotBefore {
    pub(super) fn check(self, taken_ms: u64) -> Result<(), AdminError> {
        let cause = if taken_ms < self.time_ms {
            format!("before {}", rfc3339(self.time_ms))
        } else if Duration::from_millis(taken_ms) > now() + CLOCK_TOLERANCE {
            "in the future, so its age is unknown".to_owned()
        } else {
            return Ok(());
        };
        let taken = rfc3339(taken_ms);
        Err(AdminError::Conflict(format!("the backup is dated {taken}, {cause}; nothing was sent")))
    }
}

impl Backup {
    /// Checks that its last link is recent enough.
    ///
    /// # Errors
    /// [`AdminError::Conflict`] if it is older than `earliest`, or dated in the future.
    pub fn check_not_before(&self, earliest: NotBefore) -> Result<(), AdminError> {
        earliest.check(self.last.time_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_between_the_limit_and_now_passes() {
        let earliest: NotBefore = "2020-01-01T01:00:00+01:00".parse().unwrap();
        let cause = |taken_ms| earliest.check(taken_ms).map_err(|error| error.to_string());
        assert_eq!(cause(1_577_836_800_000), Ok(()));
        assert!(cause(1_577_836_799_999).unwrap_err().contains("before 2020-01-01T00:00:00.000Z"));
        let now_ms = u64::try_from(now().as_millis()).unwrap();
        assert_eq!(cause(now_ms), Ok(()));
        assert!(cause(now_ms + 3_600_000).unwrap_err().contains("in the future"));
    }
}
