//! Points in time as AWS's APIs encode them.

use ciborium::tag::{Accepted, Required};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use time::format_description::well_known::{Iso8601, Rfc2822, Rfc3339};
use time::{Date, OffsetDateTime, PrimitiveDateTime};

use crate::{SmallString, UnixMillis, UnixSeconds};

/// A time on the wire. Encoded as seconds in JSON, and as seconds with tag 1 in CBOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub UnixMillis);

impl Timestamp {
    /// The current time.
    #[must_use]
    pub fn now() -> Self {
        Self(UnixMillis::now())
    }

    /// Whole Unix seconds.
    #[must_use]
    pub fn seconds(self) -> UnixSeconds {
        self.0.to_seconds()
    }

    /// As in `2030-01-31T12:00:00Z`.
    #[must_use]
    pub fn iso8601(self) -> String {
        self.small_iso8601().as_str().into()
    }

    /// Like [`Self::iso8601`], without allocating.
    #[must_use]
    pub fn small_iso8601(self) -> SmallString<20> {
        let mut text = [0; 20];
        let time = OffsetDateTime::from_unix_timestamp(self.seconds().0).ok();
        let written = time.and_then(|time| time.format_into(&mut &mut text[..], &Rfc3339).ok());
        written.and_then(|_| str::from_utf8(&text).ok()).unwrap_or_default().into()
    }

    /// Reads a time such as `Thu, 31 Jan 2030 12:00:00 GMT`. botocore writes the zone as `-0000`.
    pub(crate) fn parse_http(text: &str) -> Option<Self> {
        // RFC 2822 allows nested comments, which HTTP does not, and which the parser would follow recursively.
        let text = Some(text).filter(|text| !text.contains('('))?;
        OffsetDateTime::parse(text, &Rfc2822).ok().map(Self::whole_second)
    }

    /// Reads an ISO 8601 date, or date and time. The default offset is UTC. It drops a fraction of a second.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_time(text).map(Self::whole_second)
    }

    /// Like [`Self::parse`], but exact, in Unix nanoseconds.
    #[must_use]
    pub fn parse_nanos(text: &str) -> Option<i128> {
        Self::parse_time(text).map(OffsetDateTime::unix_timestamp_nanos)
    }

    fn whole_second(time: OffsetDateTime) -> Self {
        Self(UnixSeconds(time.unix_timestamp()).to_millis())
    }

    fn parse_time(text: &str) -> Option<OffsetDateTime> {
        let format = &Iso8601::PARSING;
        let time = OffsetDateTime::parse(text, format)
            .or_else(|_| PrimitiveDateTime::parse(text, format).map(PrimitiveDateTime::assume_utc))
            .or_else(|_| Date::parse(text, format).map(|date| date.midnight().assume_utc()));
        time.ok()
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let seconds = self.0.0 as f64 / 1000.0;
        if serializer.is_human_readable() {
            seconds.serialize(serializer)
        } else {
            Required::<f64, 1>(seconds).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let seconds = if deserializer.is_human_readable() {
            serde_json::Number::deserialize(deserializer)?
        } else {
            Accepted::<serde_json::Number, 1>::deserialize(deserializer)?.0
        };
        let millis = (seconds.as_f64().unwrap_or_default() * 1000.0).round() as i64;
        Ok(Self(UnixMillis(millis)))
    }
}
