//! CloudTrail's `LookupEvents`, which searches the caller's event history by attributes and time.

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixSeconds};
use casemate_events::{EventHistory, Position, Query, Term};
use casemate_iam::Call;
use casemate_iam::policy::Access;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const RESULTS_MAX: usize = 50;
const ATTRIBUTES_MAX: usize = 8;
const VALUE_CHARACTERS_MAX: usize = 2000;

#[derive(Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Request {
    #[serde(skip_serializing_if = "Option::is_none")]
    lookup_attributes: Option<Vec<Attribute>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event_category: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_results: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
struct Attribute {
    attribute_key: String,
    attribute_value: String,
}

impl Attribute {
    /// Returns the term under which the history's index lists the events with this attribute, or
    /// `None` if the attribute is not indexed.
    fn term(&self) -> Option<Term> {
        let is_indexed = match self.attribute_key.as_str() {
            "EventId" | "EventName" | "EventSource" | "AccessKeyId" | "ResourceName" => true,
            // The name `root` is derived from the identity's type, so the index does not have it.
            "Username" => self.attribute_value != "root",
            _ => false,
        };
        is_indexed.then(|| Term::new(self.attribute_value.as_bytes()))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    events: Vec<Event>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    event_id: String,
    event_name: String,
    read_only: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    access_key_id: String,
    event_time: Timestamp,
    event_source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    username: String,
    resources: Vec<Resource>,
    cloud_trail_event: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Resource {
    #[serde(skip_serializing_if = "String::is_empty")]
    resource_type: String,
    resource_name: String,
}

impl Event {
    fn parse(record: &str) -> Option<Self> {
        let event: Value = serde_json::from_str(record).ok()?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let identity = &event["userIdentity"];
        let username = match identity["type"].as_str() {
            Some("Root") => "root".into(),
            Some("AssumedRole") => text(&identity["arn"]).rsplit('/').next()?.into(),
            _ => text(&identity["userName"]),
        };

        let resources =
            event["resources"].as_array().into_iter().flatten().map(|resource| Resource {
                resource_type: text(&resource["type"]),
                resource_name: text(&resource["ARN"]),
            });

        Some(Self {
            event_id: text(&event["eventID"]),
            event_name: text(&event["eventName"]),
            read_only: event["readOnly"].to_string(),
            access_key_id: text(&identity["accessKeyId"]),
            event_time: Timestamp::parse(event["eventTime"].as_str()?)?,
            event_source: text(&event["eventSource"]),
            username,
            resources: resources.collect(),
            cloud_trail_event: record.into(),
        })
    }
}

/// A lookup attribute that events must match.
struct Condition {
    holds: fn(&Event, &str) -> bool,
    value: String,
    /// The value as it appears in JSON. An event that lacks this text cannot match, so most events
    /// are rejected without being parsed.
    hint: String,
}

impl Condition {
    fn new(attribute: &Attribute) -> Result<Self> {
        let invalid = |message| Error::new(Code::InvalidLookupAttributesException, message);
        let value = attribute.attribute_value.clone();
        let holds: fn(&Event, &str) -> bool = match attribute.attribute_key.as_str() {
            "EventId" => |event, id| event.event_id == id,
            "EventName" => |event, name| event.event_name == name,
            "ReadOnly" => |event, flag| event.read_only == flag,
            "Username" => |event, name| event.username == name,
            "EventSource" => |event, source| event.event_source == source,
            "AccessKeyId" => |event, id| event.access_key_id == id,
            "ResourceType" => {
                |event, kind| event.resources.iter().any(|it| it.resource_type == kind)
            }
            "ResourceName" => |event, name| {
                let mut arns = event.resources.iter().map(|it| it.resource_name.as_str());
                arns.any(|arn| {
                    arn.strip_suffix(name)
                        .is_some_and(|it| it.is_empty() || it.ends_with(['/', ':']))
                })
            },
            _ => return Err(invalid("You must specify a valid AttributeKey.")),
        };

        if !(1..=VALUE_CHARACTERS_MAX).contains(&value.chars().count()) {
            return Err(invalid("An AttributeValue has 1 to 2000 characters."));
        }
        let quoted = Value::from(value.as_str()).to_string();
        Ok(Self { holds, value, hint: quoted[1..quoted.len() - 1].into() })
    }
}

impl Request {
    fn query(&self) -> Result<Query> {
        let attributes = self.lookup_attributes.as_deref().unwrap_or_default();
        if attributes.len() > ATTRIBUTES_MAX {
            let message = format!("Specify at most {ATTRIBUTES_MAX} lookup attributes.");
            return Err(Error::new(Code::InvalidLookupAttributesException, message));
        }
        let conditions = attributes.iter().map(Condition::new).collect::<Result<Vec<_>>>()?;

        if self.start_time.zip(self.end_time).is_some_and(|(start, end)| start > end) {
            let message = "The start time must not be after the end time.";
            return Err(Error::new(Code::InvalidTimeRangeException, message));
        }
        if self.event_category.as_ref().is_some_and(|category| category != "insight") {
            let message = "The only valid EventCategory is insight.";
            return Err(Error::new(Code::InvalidEventCategoryException, message));
        }

        let limit = self.max_results.map_or(Ok(RESULTS_MAX), usize::try_from).unwrap_or_default();
        if !(1..=RESULTS_MAX).contains(&limit) {
            let message = format!("MaxResults must be 1 to {RESULTS_MAX}.");
            return Err(Error::new(Code::InvalidMaxResultsException, message));
        }

        let invalid = || Error::new(Code::InvalidNextTokenException, "The NextToken is invalid.");
        let token = self.next_token.as_deref().filter(|token| !token.is_empty());
        let first = self.start_time.map_or(UnixSeconds::EPOCH, Timestamp::seconds);
        Ok(Query {
            // A search for changes can skip the batches of successful reads.
            notable_only: attributes
                .iter()
                .any(|it| it.attribute_key == "ReadOnly" && it.attribute_value == "false"),
            seconds: first..=self.end_time.map_or(UnixSeconds::MAX, Timestamp::seconds),
            before: token.map(|token| Position::parse(token).ok_or_else(invalid)).transpose()?,
            limit,
            terms: attributes.iter().filter_map(Attribute::term).collect(),
            resource: None,
            matches: Box::new(move |record| {
                let holds = |event| conditions.iter().all(|it| (it.holds)(&event, &it.value));
                conditions.iter().all(|condition| record.contains(&condition.hint))
                    && (conditions.is_empty() || Event::parse(record).is_some_and(holds))
            }),
        })
    }
}

pub(super) async fn events(history: &EventHistory, call: &Call<'_>) -> Result<Output> {
    let request: Request = call.input.parse()?;
    call.record_parameters(&request);
    call.authorize(&Access::new("cloudtrail:LookupEvents", "*"))?;

    let query = request.query()?;
    // The only valid category is `insight`, and this service has no Insights events.
    if request.event_category.is_some() {
        return call.reply(&Response { events: Vec::new(), next_token: None });
    }

    let page = history.search(&call.caller.account, call.region, query).await?;
    let events = page.events.iter().filter_map(|record| Event::parse(record)).collect();
    call.reply(&Response { events, next_token: page.next.map(|next| next.to_string()) })
}
