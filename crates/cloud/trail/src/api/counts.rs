//! `CountEvents`, the console's summary of the recent calls to one resource.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use casemate_aws_wire::{Error, Output, Result, Timestamp, UnixSeconds};
use casemate_events::{EventHistory, head};
use casemate_iam::Call;
use casemate_iam::policy::Access;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const INTERVALS: u32 = 60;
const CALLERS_LISTED: usize = 10;

#[derive(Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Request {
    resource_arn: String,
    #[serde(skip_serializing)]
    event_names: Vec<String>,
    seconds: u32,
}

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Count {
    /// All calls, including the failed ones.
    calls: u32,
    errors: u32,
}

impl Count {
    const fn plus(self, other: Self) -> Self {
        Self { calls: self.calls + other.calls, errors: self.errors + other.errors }
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Caller {
    arn: String,
    count: Count,
    operations: BTreeSet<String>,
    error_codes: BTreeSet<String>,
    last_call: UnixSeconds,
}

struct Counter {
    /// The resource's `"ARN":"..."` member, exactly as it appears in an event's JSON.
    member: String,
    event_names: Vec<String>,
    seconds: BTreeMap<UnixSeconds, Count>,
    callers: BTreeMap<String, Caller>,
}

/// Returns the text between `start` and the next quote. The values that are read this way never
/// contain an escape sequence.
fn text_after<'a>(json: &'a str, start: &str) -> Option<&'a str> {
    Some(json.split_once(start)?.1.split_once('"')?.0)
}

impl Counter {
    fn new(request: Request) -> Self {
        let member = format!(r#""ARN":{}"#, Value::from(request.resource_arn));
        Self {
            member,
            event_names: request.event_names,
            seconds: BTreeMap::new(),
            callers: BTreeMap::new(),
        }
    }

    fn add(&mut self, second: UnixSeconds, event: &str) {
        // An encryption context can also have a member named `resources`. The event's own list
        // comes later, so the search starts from the end.
        let resources = event.rsplit_once(r#""resources":["#);
        if !resources.is_some_and(|(_, list)| list.contains(&self.member)) {
            return;
        }

        let Some((identity, call)) = head(event).split_once(r#""eventName":""#) else { return };
        let name = call.split('"').next().unwrap_or_default();
        if !self.event_names.iter().any(|it| it == name) {
            return;
        }

        let error = text_after(call, r#""errorCode":""#);
        let count = Count { calls: 1, errors: error.is_some().into() };
        let in_second = self.seconds.entry(second).or_default();
        *in_second = in_second.plus(count);

        let arn = text_after(identity, r#""arn":""#).unwrap_or_default();
        let new = || Caller { arn: arn.into(), ..Caller::default() };
        let caller = self.callers.entry(arn.into()).or_insert_with(new);
        (caller.count, caller.last_call) = (caller.count.plus(count), caller.last_call.max(second));
        caller.operations.insert(name.into());
        caller.error_codes.extend(error.map(Into::into));
    }

    /// Divides the seconds from `first` to `last` into intervals of equal length, oldest first.
    fn intervals(&self, first: UnixSeconds, last: UnixSeconds) -> Vec<Value> {
        let length = Duration::from_secs(last.since(first).as_secs() / u64::from(INTERVALS) + 1);
        let starts = (0..INTERVALS).map(|index| first + index * length).filter(|it| *it <= last);
        let interval = |start: UnixSeconds| {
            let counts = self.seconds.range(start..start + length).map(|(_, count)| *count);
            json!({ "Start": start, "Count": counts.fold(Count::default(), Count::plus) })
        };
        starts.map(interval).collect()
    }
}

pub(super) async fn events(history: &EventHistory, call: &Call<'_>) -> Result<Output> {
    if !call.origin.console {
        return Err(Error::unknown_operation(call.operation));
    }

    let request: Request = call.input.parse()?;
    call.record_parameters(&request);
    call.authorize(&Access::new("cloudtrail:LookupEvents", "*"))?;

    let now = Timestamp::now().seconds();
    let account = &call.caller.account;
    let wanted = now + Duration::from_secs(1) - Duration::from_secs(request.seconds.into());
    let (counter, first) =
        history.visit_recent(account, wanted, Counter::new(request), Counter::add).await?;

    // The newest event can be in the future, if another front end's clock is ahead.
    let last = counter.seconds.keys().next_back().map_or(now, |newest| now.max(*newest));
    let mut callers = Vec::from_iter(counter.callers.values());
    callers.sort_by_key(|it| Reverse(it.count.calls));
    callers.truncate(CALLERS_LISTED);

    call.reply(&json!({
        "Since": first,
        "Truncated": first > wanted,
        "Intervals": counter.intervals(first, last),
        "Callers": callers,
        "OtherCallers": counter.callers.len() - callers.len(),
    }))
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::UnixSeconds;

    use super::{Counter, Request};

    #[test]
    fn every_call_is_in_one_interval_whatever_the_period() {
        let event =
            r#"{"arn":"a","eventName":"Sign","requestParameters":0,"resources":[{"ARN":"k"}]}"#;
        let event_names = vec!["Sign".into()];
        let mut counter =
            Counter::new(Request { resource_arn: "k".into(), event_names, seconds: 0 });
        for last in 1..200 {
            counter.add(UnixSeconds(last), event);
            let intervals = counter.intervals(UnixSeconds(1), UnixSeconds(last));
            let calls = intervals.iter().map(|it| it["Count"]["Calls"].as_i64().unwrap());
            assert_eq!(calls.sum::<i64>(), last);
        }
    }
}
