//! Clocks and time formats.

use std::time::{Duration, SystemTime};

use casemate_protocol::messages::Status;
use time::{Date, OffsetDateTime, UtcOffset};

/// Bounds how long an HSM can extend an authorization by reporting a future time.
const AHEAD_MAX: Duration = Duration::from_secs(86_400);

/// This machine's time since 1970.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The later of this machine's time and the cluster's, because either clock may be slow.
pub(super) fn now_of(cluster: &Status) -> Duration {
    let now = now();
    now.max(Duration::from_millis(cluster.time_ms).min(now.saturating_add(AHEAD_MAX)))
}

/// Formats milliseconds since 1970 in UTC.
pub(super) fn rfc3339(milliseconds: u64) -> String {
    let seconds = i64::try_from(milliseconds / 1_000).unwrap_or(i64::MAX);
    let Ok(moment) = OffsetDateTime::from_unix_timestamp(seconds) else { return String::new() };
    let (hour, minute, second) = (moment.hour(), moment.minute(), moment.second());
    let rest = milliseconds % 1_000;
    format!("{}T{hour:02}:{minute:02}:{second:02}.{rest:03}Z", moment.date())
}

/// Parses RFC 3339, such as `2027-01-15T08:00:00Z`, into milliseconds since 1970.
pub(super) fn parse_rfc3339(text: &str) -> Option<u64> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let (year, date) = date.split_once('-')?;
    let numbers = date.split('-').chain(time.split(':')).map(|number| number.parse().ok());
    let [month, day, hour, minute, second] = numbers.collect::<Option<Vec<u8>>>()?[..] else {
        return None;
    };
    let date = Date::from_calendar_date(year.parse().ok()?, month.try_into().ok()?, day).ok()?;
    let moment = date.with_hms(hour, minute, second).ok()?.assume_offset(parse_zone(zone)?);
    let is_number = !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let milliseconds: u64 = format!("{fraction:0<3.3}").parse().ok().filter(|_| is_number)?;
    Some(u64::try_from(moment.unix_timestamp()).ok()? * 1_000 + milliseconds)
}

/// Parses `Z` or an offset such as `-03:30`.
fn parse_zone(zone: &str) -> Option<UtcOffset> {
    let (sign, offset) = match zone.split_at_checked(1)? {
        ("Z" | "z", "") => return Some(UtcOffset::UTC),
        ("+", offset) => (1, offset),
        ("-", offset) => (-1, offset),
        _ => return None,
    };
    let (hours, minutes) = offset.split_once(':')?;
    let number = |text: &str| Some(sign * i8::try_from(text.parse::<u8>().ok()?).ok()?);
    UtcOffset::from_hms(number(hours)?, number(minutes)?, 0).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_formatted_time_parses_and_other_text_does_not() {
        assert_eq!(parse_rfc3339(&rfc3339(1_800_000_000_042)), Some(1_800_000_000_042));
        assert_eq!(parse_rfc3339("2027-01-15T08:00:00Z"), Some(1_800_000_000_000));
        for text in ["2027-01-15T08:00:00.250999+00:00", "2027-01-15 04:30:00.25-03:30"] {
            assert_eq!(parse_rfc3339(text), Some(1_800_000_000_250), "{text}");
        }
        for text in ["2027-01-15T08:00:00.Z", "2027-01-15T08:00:00+1", "2027-01-15T08:00:00Zx"] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
        for text in ["", "2027-01-15", "2027-01-15T08:00:00", "2027-02-30T08:00:00Z"] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn the_later_of_two_clocks_counts() {
        let of = |cluster: Duration| {
            let time_ms = u64::try_from(cluster.as_millis()).unwrap();
            now_of(&Status { time_ms, ..Status::default() })
        };
        let here = of(Duration::ZERO);
        let hour = Duration::from_secs(3_600);
        assert!(of(here - hour) >= here);
        assert_eq!(of(here + hour).as_millis(), (here + hour).as_millis());
        assert!(of(here + 1_000 * hour) < here + 25 * hour);
    }
}
