//! The console's variant of `LookupEvents`, which filters the history by kind, service and words.

use std::time::Duration;

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixSeconds, validate};
use casemate_events::{EventHistory, Position, Query, head, source_member};
use casemate_iam::policy::Access;
use casemate_iam::{Call, DENIAL_CODES};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

const PAGE_EVENTS: usize = 50;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// Changes and failed calls.
    Notable,
    Failed,
    Denied,
    All,
}

/// The console's filters. An empty string matches every event.
#[derive(Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Search {
    kind: Kind,
    service: String,
    text: String,
    /// The last day to search, as `YYYY-MM-DD`.
    until: String,
    next_token: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    events: Vec<Box<RawValue>>,
    next_token: Option<String>,
}

impl Search {
    /// Returns a predicate that tests an event's JSON as text, without parsing it.
    fn filter(&self) -> impl Fn(&str) -> bool + use<> {
        let code = |start: &str| format!(r#""errorCode":"{start}"#);
        // Each group lists alternative substrings. An event's head must contain one from every
        // group.
        let mut groups = match self.kind {
            Kind::Notable | Kind::All => vec![],
            Kind::Failed => vec![vec![code("")]],
            Kind::Denied => vec![DENIAL_CODES.map(code).into()],
        };
        if !self.service.is_empty() {
            groups.push(vec![source_member(&self.service)]);
        }

        let words: Vec<_> = self.text.split_whitespace().map(str::to_lowercase).collect();
        move |event| {
            let has_words = |text: String| words.iter().all(|word| text.contains(word));
            groups.iter().all(|group| group.iter().any(|text| head(event).contains(text)))
                && (words.is_empty() || has_words(event.to_lowercase()))
        }
    }

    fn query(&self) -> Result<Query> {
        let invalid =
            || Error::new(Code::InvalidMarkerException, "The pagination token is invalid.");
        let before = match self.next_token.as_str() {
            "" => None,
            token => Some(Position::parse(token).ok_or_else(invalid)?),
        };

        let last = match self.until.as_str() {
            "" => Some(UnixSeconds::MAX),
            day => Timestamp::parse(day).map(|day| day.seconds() + Duration::from_secs(86_399)),
        };

        Ok(Query {
            notable_only: self.kind != Kind::All,
            seconds: UnixSeconds::EPOCH
                ..=last.ok_or_else(|| Error::validation("Write the date as YYYY-MM-DD."))?,
            before,
            limit: PAGE_EVENTS,
            terms: Vec::new(),
            matches: Box::new(self.filter()),
        })
    }
}

pub(super) async fn events(history: &EventHistory, call: &Call<'_>) -> Result<Output> {
    let search: Search = call.input.parse()?;
    validate::length("text", search.text.chars().count(), 0..=256)?;
    call.record_parameters(&search);
    call.authorize(&Access::new("cloudtrail:LookupEvents", "*"))?;

    let page = history.search(&call.caller.account, call.region, search.query()?).await?;
    let events = page.events.into_iter().flat_map(RawValue::from_string).collect();
    call.reply(&Page { events, next_token: page.next.map(|next| next.to_string()) })
}
