//! One event of the history, as a row of the page or of a CSV file.

use std::borrow::Cow;

use casemate_iam::DENIAL_CODES;
use serde::Deserialize;
use serde_json::Value;

use crate::csv::Table;
use crate::format;

pub(super) const SERVICES: [(&str, &str); 9] = [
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

pub(super) const COLUMNS: [&str; 14] = [
    "Time",
    "Region",
    "Service",
    "Operation",
    "Outcome",
    "Principal",
    "Access key ID",
    "Source address",
    "User agent",
    "Resources",
    "Parameters",
    "Error code",
    "Error message",
    "Event ID",
];

/// One event as JSON. The page shows a summary row and the complete record.
#[derive(Deserialize)]
pub(super) struct Event(Value);

impl Event {
    pub(super) fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn time(&self) -> String {
        format!("{:.19}", self.text("/eventTime").replace('T', " "))
    }

    pub(super) fn service(&self) -> &str {
        let name = self.text("/eventSource").trim_end_matches(".amazonaws.com");
        SERVICES.iter().find(|(known, _)| *known == name).map_or(name, |(_, title)| title)
    }

    /// The caller's ARN, or else the service that acted, or else the type of the identity.
    fn identity(&self) -> &str {
        let members = ["/userIdentity/arn", "/userIdentity/invokedBy", "/userIdentity/type"];
        members.map(|it| self.text(it)).into_iter().find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// The caller's short name, or the full ARN if the caller is in another account.
    pub(super) fn principal(&self) -> Cow<'_, str> {
        format::caller(self.identity(), self.text("/recipientAccountId"))
    }

    pub(super) fn resource(&self) -> &str {
        let mut names = RESOURCE_POINTERS.into_iter().map(|pointer| self.text(pointer));
        let name = names.find(|name| !name.is_empty()).unwrap_or_default();
        let name = name.rsplit(':').next().unwrap_or(name);
        // The ids of clusters and backups already begin with their type.
        name.trim_start_matches("cluster/").trim_start_matches("backup/")
    }

    /// The word for the call's outcome, and the CSS class that colors its badge.
    pub(super) fn outcome(&self) -> (&'static str, &'static str) {
        match self.text("/errorCode") {
            "" => ("Succeeded", "good"),
            code if DENIAL_CODES.contains(&code) => ("Denied", "bad"),
            _ => ("Failed", "warn"),
        }
    }

    pub(super) fn add_to(&self, table: &mut Table<{ COLUMNS.len() }>) {
        let resources = self.0["resources"].as_array().into_iter().flatten();
        let resources = Vec::from_iter(resources.filter_map(|it| it["ARN"].as_str())).join(" ");
        let parameters = Some(&self.0["requestParameters"]).filter(|it| !it.is_null());

        table.push([
            self.text("/eventTime"),
            self.text("/awsRegion"),
            self.service(),
            self.text("/eventName"),
            self.outcome().0,
            self.identity(),
            self.text("/userIdentity/accessKeyId"),
            self.text("/sourceIPAddress"),
            self.text("/userAgent"),
            &resources,
            &parameters.map(Value::to_string).unwrap_or_default(),
            self.text("/errorCode"),
            self.text("/errorMessage"),
            self.text("/eventID"),
        ]);
    }

    pub(super) fn record(&self) -> String {
        format!("{:#}", self.0)
    }
}
