//! `CountEvents`, the console's summary of the recent cryptographic calls to one key.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use casemate_aws_wire::{Error, Output, Result, Timestamp, UnixSeconds};
use casemate_events::{EventHistory, Resource, head};
use casemate_iam::Call;
use casemate_iam::policy::Access;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::filter::{caller, error_code, is_cryptographic, operation};

const INTERVALS: u32 = 60;
const CALLERS_LISTED: usize = 10;

#[derive(Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Request {
    resource_arn: String,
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

#[derive(Default)]
struct Counter {
    seconds: BTreeMap<UnixSeconds, Count>,
    callers: BTreeMap<String, Caller>,
}

impl Counter {
    fn add(&mut self, second: UnixSeconds, event: &str) {
        let head = head(event);
        if !is_cryptographic(head) {
            return;
        }

        let error = error_code(head);
        let count = Count { calls: 1, errors: error.is_some().into() };
        let in_second = self.seconds.entry(second).or_default();
        *in_second = in_second.plus(count);

        let entry = self.callers.entry(caller(head).into_owned());
        let caller =
            entry.or_insert_with_key(|arn| Caller { arn: arn.clone(), ..Caller::default() });
        (caller.count, caller.last_call) = (caller.count.plus(count), caller.last_call.max(second));
        caller.operations.insert(operation(head).into());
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
    let key = Resource::new(&request.resource_arn);
    let (counter, first) =
        history.visit_recent(account, key, wanted, Counter::default(), Counter::add).await?;

    // The newest event can be in the future, if another front end's clock is ahead.
    let last = counter.seconds.keys().next_back().map_or(now, |newest| now.max(*newest));
    let mut callers = Vec::from_iter(counter.callers.values());
    callers.sort_by_key(|it| Reverse(it.count.calls));
    callers.truncate(CALLERS_LISTED);

    call.reply(&json!({
        "Since": first,
        "Until": last,
        "Oldest": history.oldest(account).await?,
        "Truncated": first > wanted,
        "Intervals": counter.intervals(first, last),
        "Callers": callers,
        "OtherCallers": counter.callers.len() - callers.len(),
    }))
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::UnixSeconds;

    use super::Counter;

    #[test]
    fn every_call_is_in_one_interval_whatever_the_period() {
        let event =
            r#"{"arn":"a","eventName":"Sign","requestParameters":0,"resources":[{"ARN":"k"}]}"#;
        let mut counter = Counter::default();
        for last in 1..200 {
            counter.add(UnixSeconds(last), event);
            let intervals = counter.intervals(UnixSeconds(1), UnixSeconds(last));
            let calls = intervals.iter().map(|it| it["Count"]["Calls"].as_i64().unwrap());
            assert_eq!(calls.sum::<i64>(), last);
        }
    }
}
