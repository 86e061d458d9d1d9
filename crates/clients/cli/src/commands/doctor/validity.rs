//! Checks that depend on the time: the clock and certificate lifetimes.

use casemate_sdk::Config;
use casemate_sdk::admin::ClusterStatus;
use time::OffsetDateTime;

use super::finding::{Check, Finding};

pub(super) const RENEW: &str = "the customer runs `casemate cluster renew-certificate --csr FILE`";
const DAY_SECONDS: i64 = 86_400;
const NOTICE_DAYS: i64 = 30;
/// The HSMs apply the same limit to each other.
const SKEW_SECONDS: u64 = 30;

fn now() -> i64 {
    OffsetDateTime::now_utc().unix_timestamp()
}

/// `None` if the HSM's version does not report its time.
pub(super) fn seconds_ahead_of(status: &ClusterStatus) -> Option<i64> {
    let theirs = i64::try_from(status.time_ms / 1_000).ok().filter(|seconds| *seconds > 0)?;
    Some(now().saturating_sub(theirs))
}

pub(super) const fn is_skewed(seconds: i64) -> bool {
    seconds.unsigned_abs() >= SKEW_SECONDS
}

/// Judges by the closest HSM, because a slow reply looks like skew.
pub(super) fn clock(offsets: impl Iterator<Item = i64>) -> Option<Finding> {
    let ahead = offsets.min_by_key(|seconds| seconds.unsigned_abs())?;
    if !is_skewed(ahead) {
        return Some(Check::Clock.ok("this machine's clock agrees with the cluster's"));
    }
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    Some(Check::Clock.warning(
        format!("this machine's clock is {} s {direction} the cluster's", ahead.unsigned_abs()),
        "enable time synchronization here and on the HSMs' hosts (`timedatectl set-ntp true`)",
    ))
}

/// `expiry` is in seconds since 1970.
pub(super) fn lifetime(what: &str, expiry: i64, fix: &str) -> Finding {
    let (check, left) = (Check::Certificates, expiry.saturating_sub(now()));
    let date = OffsetDateTime::from_unix_timestamp(expiry).map(|time| time.date().to_string());
    let date = date.unwrap_or_default();
    if left < 0 {
        check.failed(format!("{what} expired on {date}"), fix)
    } else if left < NOTICE_DAYS * DAY_SECONDS {
        check.warning(format!("{what} expires on {date}"), fix)
    } else {
        check.ok(format!("{what} is valid until {date}"))
    }
}

pub(super) fn client_certificate(config: &Config) -> Option<Finding> {
    const FIX: &str = "issue a new one, and name it in `client.certificate`";
    let der = config.identity.as_ref()?.chain.first()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(lifetime("the client certificate", certificate.validity().not_after.timestamp(), FIX))
}
