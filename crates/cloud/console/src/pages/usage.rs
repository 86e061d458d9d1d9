//! A key's last use, and its recent calls with their callers.

use std::borrow::Cow;

use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use super::aliases::{self, Aliases};
use super::events::Oldest;
use crate::context::{CLOUDTRAIL, Context, KMS};
use crate::format::{self, Time};

/// A period for which calls can be counted: its name in the query, its title and its length in
/// seconds.
type Period = (&'static str, &'static str, u32);

const DAY: Period = ("day", "24 hours", 86_400);
const PERIODS: [Period; 3] = [("hour", "1 hour", 3600), DAY, ("month", "30 days", 30 * 86_400)];
const RECENT_DAYS: i64 = 30;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tracked {
    key_creation_date: Time,
    key_last_usage: LastUse,
}

/// A key's last use. Both fields are empty if the key was never used.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LastUse {
    #[serde(default)]
    pub(super) operation: String,
    pub(super) timestamp: Option<Time>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Count {
    pub(super) calls: u32,
    pub(super) errors: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Interval {
    pub(super) start: Time,
    pub(super) count: Count,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Caller {
    pub(super) arn: String,
    pub(super) count: Count,
    pub(super) operations: Vec<String>,
    pub(super) error_codes: Vec<String>,
    pub(super) last_call: Time,
}

impl Caller {
    /// Returns the caller's short name, or the full ARN if the caller is in another account.
    pub(super) fn name(&self, cx: &Context<'_>) -> Cow<'_, str> {
        format::caller(&self.arn, &cx.caller.account)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Calls {
    pub(super) since: Time,
    pub(super) until: Time,
    oldest: Oldest,
    /// Whether the count stopped before the start of the period, and so begins at `since`.
    pub(super) truncated: bool,
    pub(super) intervals: Vec<Interval>,
    pub(super) callers: Vec<Caller>,
    pub(super) other_callers: u32,
}

impl Calls {
    pub(super) fn total(&self) -> Count {
        let counts = || self.intervals.iter().map(|it| &it.count);
        Count {
            calls: counts().map(|it| it.calls).sum(),
            errors: counts().map(|it| it.errors).sum(),
        }
    }

    /// The address at which the event history lists the counted calls to the key `id`.
    pub(super) fn events_url(&self, cx: &Context<'_>, id: &str) -> String {
        format!("{}/events?kind=cryptographic&key={id}&from={}", cx.base, self.since.field())
    }

    pub(super) fn peak(&self) -> u32 {
        self.intervals.iter().map(|it| it.count.calls).max().unwrap_or_default()
    }

    /// Returns the heights of an interval's bars for calls and errors, in percent of the peak. A
    /// count above zero gets at least 3, so that a single call stays visible.
    pub(super) fn heights(&self, interval: &Interval) -> Count {
        let height = |count: u32| if count == 0 { 0 } else { (100 * count / self.peak()).max(3) };
        Count { calls: height(interval.count.calls), errors: height(interval.count.errors) }
    }
}

/// A key's last use and its recent calls. Each needs a different permission, so one can fail while
/// the other is shown.
pub(super) struct Usage {
    pub(super) last: Result<LastUse>,
    pub(super) calls: Result<Calls>,
    period: Period,
    /// When the key was created, if the principal may read its last use.
    created: Option<Time>,
}

impl Usage {
    pub(super) async fn read(cx: &Context<'_>, id: &str, period: &str) -> Self {
        let period = PERIODS.into_iter().find(|(name, ..)| *name == period).unwrap_or(DAY);
        let last = cx.call::<Tracked>(KMS, "GetKeyLastUsage", json!({ "KeyId": id })).await;

        let input = json!({
            "ResourceArn": format!("arn:aws:kms:{}:{}:key/{id}", cx.region, cx.caller.account),
            "Seconds": period.2,
        });
        let calls = cx.call(CLOUDTRAIL, "CountEvents", input).await;
        let created = last.as_ref().ok().map(|it| it.key_creation_date);
        Self { last: last.map(|it| it.key_last_usage), calls, period, created }
    }

    /// Says which calls of the counted period the event history may have lost, if any.
    pub(super) fn gap(&self) -> Option<String> {
        let calls = self.calls.as_ref().ok()?;
        let start = self.created.map_or(calls.since, |created| created.max(calls.since));
        calls.oldest.gap_after(start, true)
    }

    /// For each period: whether it is selected, its name and its title.
    pub(super) fn periods(&self) -> [(bool, &'static str, &'static str); 3] {
        PERIODS.map(|(name, title, _)| (name == self.period.0, name, title))
    }

    pub(super) fn is_recent(&self) -> bool {
        let mut last = self.last.iter().filter_map(|it| it.timestamp);
        last.any(|time| time.days_left() >= -RECENT_DAYS)
            || self.calls.iter().any(|it| !it.callers.is_empty())
    }
}

/// The aliases and the recent use of a key, which the user sees before confirming an action that
/// stops the key from working.
pub(super) struct Dependents {
    pub(super) aliases: Result<Aliases>,
    pub(super) usage: Usage,
}

impl Dependents {
    pub(super) async fn read(cx: &Context<'_>, id: &str) -> Self {
        Self { aliases: aliases::of_key(cx, id).await, usage: Usage::read(cx, id, "month").await }
    }
}
