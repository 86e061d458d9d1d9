//! How times, states and names appear on pages.

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};

use casemate_aws_wire::{Timestamp, UnixMillis};
use serde::Deserialize;

const DAY_MILLIS: i64 = 86_400_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "WireTime")]
pub(crate) struct Time(pub(crate) Timestamp);

/// IAM sends times as text, and the other services as numbers.
#[derive(Deserialize)]
#[serde(untagged)]
enum WireTime {
    Text(String),
    Number(Timestamp),
}

impl TryFrom<WireTime> for Time {
    type Error = &'static str;

    fn try_from(time: WireTime) -> Result<Self, Self::Error> {
        match time {
            WireTime::Text(text) => Timestamp::parse(&text).map(Self).ok_or("invalid time"),
            WireTime::Number(time) => Ok(Self(time)),
        }
    }
}

/// Words a time that is `millis` in the future, or in the past if `millis` is negative. It uses the
/// largest unit that fits at least twice, so one day reads "24 hours".
fn distance(millis: i64) -> String {
    let units = [(DAY_MILLIS, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let unit = units.into_iter().find(|(length, _)| millis.abs() >= 2 * length);
    let amount =
        unit.map(|(length, name)| format!("{} {name}", (millis.abs() + length / 2) / length));
    let amount = amount.unwrap_or_else(|| "a moment".into());
    if millis > 0 { format!("in {amount}") } else { format!("{amount} ago") }
}

impl Time {
    /// The time relative to now, such as "3 hours ago" or "in 7 days".
    pub(crate) fn relative(&self) -> String {
        distance(self.0.0.millis_since(UnixMillis::now()))
    }

    pub(crate) fn day(&self) -> String {
        format!("{:.10}", self.0.iso8601())
    }

    /// The time to the second, in the form that a `datetime-local` field takes.
    pub(crate) fn field(&self) -> String {
        format!("{:.19}", self.0.iso8601())
    }

    /// The time to the second, such as "2030-01-31 12:00:00 UTC".
    pub(crate) fn exact(&self) -> String {
        format!("{} UTC", self.field().replace('T', " "))
    }

    /// The whole days until this time. The result is negative for a time in the past.
    pub(crate) fn days_left(&self) -> i64 {
        self.0.0.millis_since(UnixMillis::now()).div_euclid(DAY_MILLIS)
    }
}

impl Display for Time {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.16} UTC", self.0.iso8601().replace('T', " "))
    }
}

/// A state as an API spells it, such as `CREATE_IN_PROGRESS` or `PendingDeletion`.
#[derive(Clone, Deserialize)]
pub(crate) struct State(String);

impl State {
    pub(crate) fn new(name: &str) -> Self {
        Self(name.into())
    }

    pub(crate) fn is(&self, name: &str) -> bool {
        self.0 == name
    }

    /// The CSS class that colors the state's badge.
    pub(crate) fn tone(&self) -> &'static str {
        match self.0.as_str() {
            "ACTIVE" | "READY" | "CONNECTED" | "HEALTHY" | "Enabled" | "Active" | "CURRENT" => {
                "good"
            }
            "DEGRADED" | "FAILED" | "UNREACHABLE" | "NO_MAJORITY" | "DISK_FAILED" | "DISK_FULL"
            | "Unavailable" | "NOT_WORKING" => "bad",
            "DELETED" | "DISCONNECTED" | "Disabled" | "Inactive" => "off",
            "UNINITIALIZED" | "INITIALIZED" => "warn",
            name if name.to_uppercase().starts_with("PENDING") => "warn",
            _ => "busy",
        }
    }
}

impl Display for State {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let mut previous = None::<char>;
        self.0.chars().try_for_each(|next| match previous.replace(next) {
            None => write!(formatter, "{next}"),
            Some(_) if next == '_' => write!(formatter, " "),
            Some(last) if last.is_lowercase() && next.is_uppercase() => {
                write!(formatter, " {}", next.to_lowercase())
            }
            Some(_) => write!(formatter, "{}", next.to_lowercase()),
        })
    }
}

/// Formats a whole number with commas between the thousands.
pub(crate) fn count(number: impl Display) -> String {
    let mut text = number.to_string();
    for position in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// Shortens an ARN to its resource name, without the resource type: `user/alice` becomes `alice`.
pub(crate) fn principal(arn: &str) -> &str {
    let resource = casemate_aws_wire::Arn::parse(arn).map_or(arn, |arn| arn.resource);
    resource.split_once('/').map_or(resource, |(_, name)| name)
}

/// Like [`principal`], but adds the kind of a caller whose short name could be another caller's.
/// No name has a space, so no name can imitate that addition.
pub(crate) fn distinct_principal(arn: &str) -> Cow<'_, str> {
    let resource = casemate_aws_wire::Arn::parse(arn).and_then(|it| it.resource.split_once('/'));
    match resource {
        Some(("federated-user", name)) => format!("{name} (federated user)").into(),
        Some(("oidc-provider", name)) => format!("{name} (identity provider)").into(),
        // With a path, a user looks like a role's session.
        Some(("user", name)) if name == "root" || name.contains('/') => {
            format!("{name} (user)").into()
        }
        _ => principal(arn).into(),
    }
}

/// Like [`distinct_principal`], but keeps the whole ARN of a caller outside `account`, who could
/// otherwise pass for a user of the same name.
pub(crate) fn caller<'a>(arn: &'a str, account: &str) -> Cow<'a, str> {
    if arn.split(':').nth(4) == Some(account) { distinct_principal(arn) } else { arn.into() }
}

/// Names a resource as people know it, followed by its id.
pub(crate) fn named(name: Option<&str>, id: &str) -> String {
    name.map_or_else(|| id.into(), |name| format!("{name} ({id})"))
}

/// Encodes a DER SubjectPublicKeyInfo as PEM.
pub(crate) fn public_key_pem(der: &[u8]) -> String {
    casemate_keyfile::to_public_pem("PUBLIC KEY", der)
}

/// Quotes `text` as a single word for a POSIX shell.
pub(crate) fn quoted(text: &str) -> String {
    // Quoting fails only for a NUL that is not allowed.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{DAY_MILLIS, State, caller, count, distance};

    #[test]
    fn no_two_callers_have_the_same_name() {
        let mut resources = vec!["root".to_owned()];
        for name in ["ann", "root"] {
            let kinds = ["user", "user/app", "assumed-role/app", "federated-user", "oidc-provider"];
            resources.extend(kinds.map(|kind| format!("{kind}/{name}")));
        }

        let in_both = |it| [1, 2].map(|account| format!("arn:aws:iam::{account}:{it}"));
        let arns = Vec::from_iter(resources.iter().flat_map(in_both));
        assert_eq!(BTreeSet::from_iter(arns.iter().map(|it| caller(it, "1"))).len(), arns.len());
    }

    #[test]
    fn a_distance_is_rounded_to_its_unit() {
        let texts = [7 * DAY_MILLIS - 1, 3_600_000, -5, -DAY_MILLIS].map(distance);
        assert_eq!(texts, ["in 7 days", "in 60 minutes", "a moment ago", "24 hours ago"]);
    }

    #[test]
    fn states_and_counts_read_as_text() {
        let labels =
            ["CREATE_IN_PROGRESS", "PendingDeletion"].map(|it| State(it.into()).to_string());
        assert_eq!(labels, ["Create in progress", "Pending deletion"]);
        assert_eq!([0, 999, 1000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
    }
}
