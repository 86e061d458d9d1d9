//! The console's event history: an account's events, newest first, read from the event log.

mod reader;

use std::ops::ControlFlow;
use std::sync::Arc;

use casemate_aws_wire::{Error, Output, Protocol, Result, Timestamp, validate};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use self::reader::Position;
use crate::call::Call;
use crate::event_log::EventLog;
use crate::gateway::{Reply, Service, ServiceInfo};
use crate::policy::Access;

const PAGE_EVENTS: usize = 50;
/// A search that has read this much returns what it found, and a token to continue with.
const BYTES_PER_SEARCH: u64 = 8 << 20;
/// The events of these services are listed in every region.
const GLOBAL_SERVICES: [&str; 3] = ["iam", "sts", "signin"];

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// Changes and failed calls.
    Notable,
    Failed,
    Denied,
    All,
}

/// An empty member matches every event.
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

/// Tests lines without parsing them. Quotes inside JSON strings are escaped, so a member's name
/// with its quotes can be matched by structure only.
struct Filter {
    ending: String,
    /// The members before `requestParameters` must contain one text of each group.
    groups: Vec<Vec<String>>,
    words: Vec<String>,
}

impl Filter {
    fn new(account: &str, region: &str, search: &Search) -> Self {
        let source = |service: &str| format!(r#""eventSource":"{service}.amazonaws.com""#);
        let code = |start: &str| format!(r#""errorCode":"{start}"#);
        let mut groups = match search.kind {
            Kind::Notable | Kind::All => vec![],
            Kind::Failed => vec![vec![code("")]],
            Kind::Denied => vec![vec![code("AccessDenied"), code("UnauthorizedOperation")]],
        };
        if !search.service.is_empty() {
            groups.push(vec![source(&search.service)]);
        }
        let in_region = format!(r#""awsRegion":"{region}""#);
        groups.push([in_region].into_iter().chain(GLOBAL_SERVICES.map(source)).collect());
        let words = search.text.split_whitespace().map(str::to_lowercase).collect();
        Self { ending: format!(r#","recipientAccountId":"{account}"}}"#), groups, words }
    }

    fn matches(&self, line: &str) -> bool {
        if !line.ends_with(&self.ending) {
            return false;
        }
        let head = line.split_once(r#""requestParameters":"#).map_or(line, |(head, _)| head);
        let has_words = |text: String| self.words.iter().all(|word| text.contains(word));
        self.groups.iter().all(|group| group.iter().any(|text| head.contains(text)))
            && (self.words.is_empty() || has_words(line.to_lowercase()))
    }
}

/// Serves `LookupEvents` to the console, under the IAM action `cloudtrail:LookupEvents`.
pub struct EventHistory(pub Arc<EventLog>);

impl EventHistory {
    /// The rate limit per account, which bounds how much of the log a tenant can have read.
    pub const SEARCHES_PER_SECOND: u32 = 10;

    async fn lookup(&self, call: &Call<'_>) -> Result<Output> {
        if !call.origin.console || call.operation != "LookupEvents" {
            return Err(Error::unknown_operation(call.operation));
        }
        let search: Search = call.input.parse()?;
        validate::length("text", search.text.chars().count(), 0..=256)?;
        call.record_parameters(&search);
        call.authorize(&Access::new("cloudtrail:LookupEvents", "*"))?;
        let start = start(&search)?;
        let account = &call.caller.account;
        let filter = Filter::new(account, call.region, &search);
        let directory =
            self.0.directory().join(if search.kind == Kind::All { "" } else { account });
        let log = Arc::clone(&self.0);
        let read = tokio::task::spawn_blocking(move || {
            log.flush();
            let mut events = Vec::new();
            let next =
                reader::read_backward(&directory, start.as_ref(), BYTES_PER_SEARCH, |line| {
                    if filter.matches(line) {
                        if events.len() == PAGE_EVENTS {
                            return ControlFlow::Break(());
                        }
                        // A crash can leave part of one event before the next, which is not JSON.
                        events.extend(RawValue::from_string(line.into()));
                    }
                    ControlFlow::Continue(())
                });
            next.map(|next| Page { events, next_token: next.map(|it| it.to_string()) })
        });
        call.reply(&read.await.map_err(Error::internal)?.map_err(Error::internal)?)
    }
}

fn start(search: &Search) -> Result<Option<Position>> {
    if !search.next_token.is_empty() {
        let invalid = || Error::new("InvalidMarkerException", "The pagination token is invalid.");
        return Position::parse(&search.next_token).map(Some).ok_or_else(invalid);
    }
    if search.until.is_empty() {
        return Ok(None);
    }
    let day = Timestamp::parse(&search.until);
    let day = day.ok_or_else(|| Error::validation("Write the date as YYYY-MM-DD."))?;
    Ok(Some(Position::end_of(day)))
}

impl Service for EventHistory {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "cloudtrail",
            protocol: Protocol::Json,
            target: "CloudTrail_20131101",
            message_member: "message",
            error_codes: &[],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(self.lookup(call))
    }
}
