//! The members of an event.

use std::borrow::Cow;
use std::net::IpAddr;

use casemate_aws_wire::{Arn, Timestamp};
use casemate_events::{EventLog, Kind, PendingEvent};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::shorten;
use crate::limits::EVENT_TEXT_BYTES;
use crate::policy::Denial;

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity<'a> {
    #[serde(rename = "type")]
    pub(super) kind: Option<&'static str>,
    pub(super) principal_id: &'a str,
    pub(super) arn: &'a str,
    pub(super) account_id: &'a str,
    pub(super) access_key_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) identity_provider: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) invoked_by: Option<String>,
    /// Who assumed the first role of a chain, if they were named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source_identity: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) session_context: Option<SessionContext<'a>>,
}

/// Where temporary credentials came from.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SessionContext<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) session_issuer: Option<SessionIssuer<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) web_id_federation_data: Option<FederationData<'a>>,
    pub(super) attributes: SessionAttributes,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source_identity: Option<&'a str>,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SessionIssuer<'a> {
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    pub(super) principal_id: &'a str,
    pub(super) arn: &'a str,
    pub(super) account_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user_name: Option<&'a str>,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FederationData<'a> {
    pub(super) federated_provider: &'a str,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SessionAttributes {
    pub(super) creation_date: String,
    /// `true` or `false`, as a string.
    pub(super) mfa_authenticated: String,
}

#[derive(Clone, Serialize)]
pub(super) struct Resource<'a> {
    #[serde(rename = "accountId")]
    pub(super) account: Option<&'a str>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(rename = "ARN")]
    arn: Cow<'a, str>,
}

impl<'a> Resource<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let arn = Arn::parse(text);
        Self {
            account: arn.map(|arn| arn.account).filter(|account| account.len() <= 12),
            kind: arn.and_then(resource_type),
            arn: shorten::text(text, EVENT_TEXT_BYTES),
        }
    }
}

fn resource_type(arn: Arn<'_>) -> Option<&'static str> {
    Some(match (arn.service, arn.resource.split('/').next()?) {
        ("kms", "key") => "AWS::KMS::Key",
        ("kms", "alias") => "AWS::KMS::Alias",
        ("iam", "user") => "AWS::IAM::User",
        ("iam", "group") => "AWS::IAM::Group",
        ("iam", "role") => "AWS::IAM::Role",
        ("iam", "policy") => "AWS::IAM::Policy",
        ("iam", "instance-profile") => "AWS::IAM::InstanceProfile",
        ("iam", "oidc-provider") => "AWS::IAM::OIDCProvider",
        ("cloudhsm", "cluster") => "AWS::CloudHSM::Cluster",
        ("cloudhsm", "backup") => "AWS::CloudHSM::Backup",
        ("ec2", "vpc") => "AWS::EC2::VPC",
        ("ec2", "subnet") => "AWS::EC2::Subnet",
        ("ec2", "security-group") => "AWS::EC2::SecurityGroup",
        ("ec2", "network-interface") => "AWS::EC2::NetworkInterface",
        _ => return None,
    })
}

#[derive(Clone, Serialize)]
pub(super) struct AdditionalData<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) denial: Option<&'a Denial>,
    #[serde(flatten)]
    pub(super) others: &'a Map<String, Value>,
}

/// The history and the trail read lines without parsing them, and rely on the order of these members.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event<'a> {
    pub(super) event_version: &'a str,
    pub(super) user_identity: Identity<'a>,
    pub(super) event_time: String,
    pub(super) event_source: String,
    pub(super) event_name: Cow<'a, str>,
    pub(super) aws_region: &'a str,
    #[serde(rename = "sourceIPAddress")]
    pub(super) source_ip: Option<IpAddr>,
    pub(super) user_agent: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error_code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error_message: Option<Cow<'a, str>>,
    pub(super) request_parameters: Option<Cow<'a, RawValue>>,
    pub(super) response_elements: Option<Cow<'a, RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) additional_event_data: Option<AdditionalData<'a>>,
    #[serde(rename = "requestID")]
    pub(super) request_id: &'a str,
    #[serde(rename = "eventID")]
    pub(super) event_id: Cow<'a, str>,
    /// The same in each account's record of one call.
    #[serde(rename = "sharedEventID", skip_serializing_if = "Option::is_none")]
    pub(super) shared_event_id: Option<&'a str>,
    pub(super) read_only: bool,
    pub(super) resources: Vec<Resource<'a>>,
    pub(super) event_type: &'a str,
    pub(super) management_event: bool,
    pub(super) event_category: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) service_event_details: Option<Cow<'a, RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) session_credential_from_console: Option<&'a str>,
    /// Must stay last.
    pub(super) recipient_account_id: &'a str,
}

impl<'a> Event<'a> {
    pub(super) fn new(service: &str, name: &'a str, time: Timestamp, request_id: &'a str) -> Self {
        Self {
            event_version: "1.08",
            event_time: time.iso8601(),
            event_source: format!("{service:.64}.amazonaws.com"),
            event_name: shorten::text(name, 128),
            management_event: true,
            event_category: "Management",
            request_id,
            event_id: request_id.into(),
            ..Self::default()
        }
    }

    pub(super) fn append_to(&self, log: &EventLog) {
        let mut line = Vec::with_capacity(2048);
        if serde_json::to_writer(&mut line, self).is_ok() {
            log.store(self.recipient_account_id, self.kind(), &line);
        }
    }

    /// The event as a record for the transaction of its change.
    pub(super) fn pending(&self) -> PendingEvent {
        // No member has a type that JSON cannot express.
        let line = serde_json::to_string(self).unwrap_or_default();
        PendingEvent::new(self.recipient_account_id, self.kind(), line)
    }

    fn kind(&self) -> Kind {
        Kind::of(&self.event_source, &self.event_name, self.read_only, self.error_code.is_some())
    }
}
