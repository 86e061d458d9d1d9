//! The account's event history.

use askama::Template;
use casemate_aws_wire::Result;
use casemate_iam::DENIAL_CODES;
use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use crate::context::{CLOUDTRAIL, Context, Pager};
use crate::format;

const KINDS: [(&str, &str); 4] = [
    ("notable", "Changes and errors"),
    ("denied", "Denied calls"),
    ("failed", "Failed calls"),
    ("all", "All calls"),
];

const SERVICES: [(&str, &str); 9] = [
    ("", "All services"),
    ("cloudhsm", "CloudHSM"),
    ("kms", "KMS"),
    ("ec2", "EC2"),
    ("iam", "IAM"),
    ("sts", "STS"),
    ("signin", "Sign-in"),
    ("cloudtrail", "Event history"),
    ("casemate", "Operator"),
];

/// JSON pointers to the members in which an event may name its resource, in order of preference.
const RESOURCE_POINTERS: [&str; 5] = [
    "/responseElements/keyMetadata/arn",
    "/responseElements/cluster/clusterId",
    "/responseElements/customKeyStoreId",
    "/resources/0/ARN",
    "/requestParameters/customKeyStoreId",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Events {
    events: Vec<Event>,
    next_token: Option<String>,
}

/// One event as JSON. The page shows a summary row and the complete record.
#[derive(Deserialize)]
struct Event(Value);

impl Event {
    fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    fn time(&self) -> String {
        format!("{:.19}", self.text("/eventTime").replace('T', " "))
    }

    fn service(&self) -> &str {
        let name = self.text("/eventSource").trim_end_matches(".amazonaws.com");
        SERVICES.iter().find(|(known, _)| *known == name).map_or(name, |(_, title)| title)
    }

    fn principal(&self) -> &str {
        match ["arn", "invokedBy", "type"].map(|name| self.text(&format!("/userIdentity/{name}"))) {
            ["", "", kind] => kind,
            ["", service, _] => service,
            [arn, ..] => format::principal(arn),
        }
    }

    fn resource(&self) -> &str {
        let mut names = RESOURCE_POINTERS.into_iter().map(|pointer| self.text(pointer));
        let name = names.find(|name| !name.is_empty()).unwrap_or_default();
        let name = name.rsplit(':').next().unwrap_or(name);
        // The ids of clusters and backups already begin with their type.
        name.trim_start_matches("cluster/").trim_start_matches("backup/")
    }

    fn is_denied(&self) -> bool {
        DENIAL_CODES.contains(&self.text("/errorCode"))
    }

    fn record(&self) -> String {
        format!("{:#}", self.0)
    }
}

#[derive(Template)]
#[template(path = "events.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    kinds: &'a [(&'a str, &'a str)],
    services: &'a [(&'a str, &'a str)],
    events: Vec<Event>,
    pager: Pager,
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let input = json!({
        "Kind": cx.query.optional("kind").unwrap_or("notable"),
        "Service": cx.query.text("service"),
        "Text": cx.query.text("q"),
        "Until": cx.query.text("until"),
        "NextToken": cx.marker().unwrap_or_default(),
    });
    let Events { events, next_token } = cx.call(CLOUDTRAIL, "LookupEvents", input).await?;
    let pager = cx.pager(next_token.as_deref());
    Content::new("Event history", &List { cx, kinds: &KINDS, services: &SERVICES, events, pager })
}
