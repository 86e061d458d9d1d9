//! The console's variant of `LookupEvents`, which has more filters, and says which time its answer
//! covers.

use std::num::NonZeroU16;

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixSeconds, validate};
use casemate_events::{EventHistory, Oldest, Position, Query, Resource};
use casemate_iam::Call;
use casemate_iam::policy::Access;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::filter::Filter;

const PAGE_EVENTS_MAX: usize = 10_000;
/// Leaves room for the ARN of a user or role with the longest path.
const TEXT_CHARACTERS_MAX: usize = 1024;

#[derive(Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Search {
    filter: Filter,
    /// A resource's ARN, or the end of it.
    resource: Option<String>,
    start_time: Option<Timestamp>,
    end_time: Option<Timestamp>,
    max_results: usize,
    next_token: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    events: Vec<Box<RawValue>>,
    next_token: Option<String>,
    /// The newest second that the page covers.
    until: UnixSeconds,
    /// The newest second that may have events on the next page.
    continues_at: Option<UnixSeconds>,
    oldest: Oldest,
    history_days: NonZeroU16,
}

impl Search {
    fn query(&self) -> Result<Query> {
        validate::length("text", self.filter.text.chars().count(), 0..=TEXT_CHARACTERS_MAX)?;
        let caller = self.filter.caller.as_deref().unwrap_or_default();
        validate::length("caller", caller.chars().count(), 0..=TEXT_CHARACTERS_MAX)?;
        let principal = &self.filter.principal;
        validate::length("principal", principal.len(), 0..=2)?;
        validate::length("principal", principal.concat().len(), 0..=TEXT_CHARACTERS_MAX)?;
        validate::length("key", self.resource.as_ref().map_or(0, String::len), 0..=256)?;
        validate::length("maxResults", self.max_results, 1..=PAGE_EVENTS_MAX)?;

        let first = self.start_time.map_or(UnixSeconds::EPOCH, Timestamp::seconds);
        let last = self.end_time.map_or(UnixSeconds::MAX, Timestamp::seconds);
        if self.start_time.is_some() && first > last {
            let message = "The start time must not be after the end time.";
            return Err(Error::new(Code::InvalidTimeRangeException, message));
        }

        let invalid =
            || Error::new(Code::InvalidMarkerException, "The pagination token is invalid.");
        let before = self.next_token.as_deref().map(|it| Position::parse(it).ok_or_else(invalid));

        Ok(Query {
            notable_only: self.filter.is_notable_only(),
            seconds: first..=last,
            before: before.transpose()?,
            limit: self.max_results,
            terms: Vec::new(),
            resource: self.resource.as_deref().map(Resource::new),
            matches: Box::new(self.filter.predicate()),
        })
    }
}

pub(super) async fn events(
    history: &EventHistory,
    history_days: NonZeroU16,
    call: &Call<'_>,
) -> Result<Output> {
    let search: Search = call.input.parse()?;
    let query = search.query()?;
    call.record_parameters(&search);
    call.authorize(&Access::new("cloudtrail:LookupEvents", "*"))?;

    let account = &call.caller.account;
    let until = query.last().min(Timestamp::now().seconds());
    let page = history.search(account, call.region, query).await?;

    call.reply(&Page {
        events: page.events.into_iter().flat_map(RawValue::from_string).collect(),
        next_token: page.next.map(|next| next.to_string()),
        until,
        continues_at: page.next.map(Position::second),
        oldest: history.oldest(account).await?,
        history_days,
    })
}
