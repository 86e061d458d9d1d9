//! The structure of a CloudTrail event, and its serialization as one line of JSON.

use std::borrow::Cow;
use std::net::IpAddr;

use casemate_aws_wire::{AccountId, Arn, SmallString, Timestamp};
use casemate_events::{EventLog, Kind, PendingEvent};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use super::json::{self, Object};
use super::shorten;
use crate::limits::EVENT_TEXT_BYTES;
use crate::policy::Denial;

/// An ARN, or whatever a denied request gave in its place.
pub(super) type ResourceName = SmallString<96>;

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
    /// The source identity that was set for the role chain, if any.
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
    /// For a role's session, the unique id of the principal at the start of the role chain. AWS has
    /// no such member. Without it, a search for a user's calls would miss those made in a role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source_principal_id: Option<&'a str>,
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
    pub(super) creation_date: SmallString<20>,
    /// `true` or `false`, as a string.
    pub(super) mfa_authenticated: &'static str,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ResourceList<'a> {
    pub(super) names: &'a [ResourceName],
    /// If set, the resources of other accounts are left out.
    pub(super) owner: Option<&'a str>,
}

impl Serialize for ResourceList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let all = self.names.iter().map(|name| Resource::new(name));
        serializer.collect_seq(all.filter(|it| self.owner.is_none() || it.account == self.owner))
    }
}

#[derive(Serialize)]
struct Resource<'a> {
    #[serde(rename = "accountId")]
    account: Option<&'a str>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(rename = "ARN")]
    arn: Cow<'a, str>,
}

impl<'a> Resource<'a> {
    fn new(text: &'a str) -> Self {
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

#[derive(Clone, Default)]
pub(super) struct Event<'a> {
    pub(super) user_identity: Identity<'a>,
    pub(super) event_time: SmallString<20>,
    pub(super) event_source: SmallString<32>,
    pub(super) event_name: Cow<'a, str>,
    pub(super) aws_region: &'a str,
    pub(super) source_ip: Option<IpAddr>,
    pub(super) user_agent: Cow<'a, str>,
    pub(super) error_code: Option<Cow<'a, str>>,
    pub(super) error_message: Option<Cow<'a, str>>,
    /// Already serialized JSON. The same holds for `response_elements` and `service_event_details`.
    pub(super) request_parameters: Option<Cow<'a, str>>,
    pub(super) response_elements: Option<Cow<'a, str>>,
    pub(super) additional_event_data: Option<AdditionalData<'a>>,
    pub(super) request_id: &'a str,
    pub(super) event_id: Cow<'a, str>,
    /// Links the copies of one call's event that different accounts receive.
    pub(super) shared_event_id: Option<&'a str>,
    pub(super) read_only: bool,
    pub(super) resources: ResourceList<'a>,
    pub(super) event_type: &'a str,
    pub(super) service_event_details: Option<Cow<'a, str>>,
    pub(super) session_credential_from_console: Option<&'a str>,
    pub(super) recipient_account_id: &'a str,
}

impl<'a> Event<'a> {
    pub(super) fn new(service: &str, name: &'a str, time: Timestamp, request_id: &'a str) -> Self {
        let service = service.char_indices().nth(64).map_or(service, |(end, _)| &service[..end]);
        Self {
            event_time: time.small_iso8601(),
            event_source: SmallString::from_iter([service, ".amazonaws.com"]),
            event_name: shorten::text(name, 128),
            request_id,
            event_id: request_id.into(),
            ..Self::default()
        }
    }

    /// Appends the event's JSON to `line`. Do not reorder the members: the event history and the
    /// trail read lines without parsing them, and rely on this order.
    fn write(&self, line: &mut Vec<u8>) {
        let mut object = Object::new(line);
        object.serialized("eventVersion", Some(r#""1.08""#));
        object.member("userIdentity", &self.user_identity);
        object.member("eventTime", &self.event_time);
        object.member("eventSource", &self.event_source);
        object.member("eventName", &self.event_name);
        object.member("awsRegion", &self.aws_region);
        object.member("sourceIPAddress", &self.source_ip);
        object.member("userAgent", &self.user_agent);
        object.optional("errorCode", self.error_code.as_ref());
        object.optional("errorMessage", self.error_message.as_ref());
        object.serialized("requestParameters", self.request_parameters.as_deref());
        object.serialized("responseElements", self.response_elements.as_deref());
        object.optional("additionalEventData", self.additional_event_data.as_ref());
        object.member("requestID", &self.request_id);
        object.member("eventID", &self.event_id);
        object.optional("sharedEventID", self.shared_event_id.as_ref());
        object.member("readOnly", &self.read_only);
        object.member("resources", &self.resources);
        object.member("eventType", &self.event_type);
        object.serialized("managementEvent", Some("true"));
        object.serialized("eventCategory", Some(r#""Management""#));
        if let Some(details) = &self.service_event_details {
            object.serialized("serviceEventDetails", Some(details));
        }
        let console = self.session_credential_from_console.as_ref();
        object.optional("sessionCredentialFromConsole", console);
        // `recipientAccountId` must stay the last member.
        object.member("recipientAccountId", &self.recipient_account_id);
        object.end();
    }

    /// Appends the event to `log`, and returns its size in bytes.
    pub(super) fn append_to(&self, log: &EventLog) -> usize {
        json::with_buffer(|line| {
            self.write(line);
            log.store(&AccountId::new(self.recipient_account_id), self.kind(), line);
            line.len()
        })
    }

    fn line(&self) -> String {
        json::with_buffer(|line| {
            self.write(line);
            str::from_utf8(line).unwrap_or_default().into()
        })
    }

    /// Returns the event as a database record, to be committed together with the change that it
    /// describes.
    pub(super) fn pending(&self) -> PendingEvent {
        PendingEvent::new(&AccountId::new(self.recipient_account_id), self.kind(), self.line())
    }

    fn kind(&self) -> Kind {
        Kind::of(&self.event_source, &self.event_name, self.read_only, self.error_code.is_some())
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::UnixMillis;

    use super::*;

    const IDENTITY: &str = r#"{"eventVersion":"1.08","userIdentity":{"type":null,"principalId":"","arn":"","accountId":"","accessKeyId":""},"#;

    #[test]
    fn an_event_without_optional_members_keeps_its_nulls() {
        let expected = [
            IDENTITY,
            r#""eventTime":"1970-01-01T00:00:01Z","eventSource":"kms.amazonaws.com","eventName":"Encrypt","#,
            r#""awsRegion":"","sourceIPAddress":null,"userAgent":"","requestParameters":null,"#,
            r#""responseElements":null,"requestID":"r","eventID":"r","readOnly":false,"resources":[],"#,
            r#""eventType":"","managementEvent":true,"eventCategory":"Management","recipientAccountId":""}"#,
        ];
        assert_eq!(
            Event::new("kms", "Encrypt", Timestamp(UnixMillis(1999)), "r").line(),
            expected.concat()
        );
    }

    #[test]
    fn every_member_has_its_place_and_a_clients_text_is_escaped() {
        let names = ["arn:aws:kms:r:1:key/\"", "arn:aws:kms:r:2:key/b"].map(ResourceName::from);
        let denial = Some(&Denial::TooComplex);
        let others = &Map::new();
        let event = Event {
            aws_region: "r",
            source_ip: Some([127, 0, 0, 1].into()),
            user_agent: "\n".into(),
            error_code: Some("Code".into()),
            error_message: Some("\\".into()),
            request_parameters: Some(r#"{"a":1}"#.into()),
            response_elements: Some("[2]".into()),
            additional_event_data: Some(AdditionalData { denial, others }),
            shared_event_id: Some("s"),
            read_only: true,
            resources: ResourceList { names: &names, owner: Some("1") },
            event_type: "t",
            service_event_details: Some("3".into()),
            session_credential_from_console: Some("true"),
            recipient_account_id: "1",
            ..Event::new("\"", "\"", Timestamp(UnixMillis::EPOCH), "r")
        };
        let expected = [
            IDENTITY,
            r#""eventTime":"1970-01-01T00:00:00Z","eventSource":"\".amazonaws.com","eventName":"\"","#,
            r#""awsRegion":"r","sourceIPAddress":"127.0.0.1","userAgent":"\n","errorCode":"Code","#,
            r#""errorMessage":"\\","requestParameters":{"a":1},"responseElements":[2],"#,
            r#""additionalEventData":{"denial":{"reason":"tooComplex"}},"requestID":"r","eventID":"r","#,
            r#""sharedEventID":"s","readOnly":true,"#,
            r#""resources":[{"accountId":"1","type":"AWS::KMS::Key","ARN":"arn:aws:kms:r:1:key/\""}],"#,
            r#""eventType":"t","managementEvent":true,"eventCategory":"Management","serviceEventDetails":3,"#,
            r#""sessionCredentialFromConsole":"true","recipientAccountId":"1"}"#,
        ];
        assert_eq!(event.line(), expected.concat());
    }
}
