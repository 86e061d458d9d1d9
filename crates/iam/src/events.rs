//! What an event contains: one CloudTrail-shaped JSON object per call. `event_log` stores them.

use std::net::IpAddr;

use casemate_aws_wire::{Arn, Error};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::call::{Call, Origin};
use crate::caller::CallerKind;
use crate::event_log::EventLog;

const PARAMETERS_BYTES_MAX: usize = 48 * 1024;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Identity<'a> {
    #[serde(rename = "type")]
    kind: Option<CallerKind>,
    principal_id: &'a str,
    arn: &'a str,
    account_id: &'a str,
    access_key_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    invoked_by: Option<String>,
}

#[derive(Serialize)]
struct Resource<'a> {
    #[serde(rename = "accountId")]
    account: Option<&'a str>,
    #[serde(rename = "ARN")]
    arn: &'a str,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    event_version: &'a str,
    user_identity: Identity<'a>,
    event_time: String,
    event_source: String,
    event_name: &'a str,
    aws_region: &'a str,
    #[serde(rename = "sourceIPAddress")]
    source_ip: Option<IpAddr>,
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_message: Option<&'a str>,
    request_parameters: Option<&'a RawValue>,
    response_elements: Option<&'a RawValue>,
    #[serde(rename = "requestID")]
    request_id: &'a str,
    #[serde(rename = "eventID")]
    event_id: &'a str,
    read_only: bool,
    resources: Vec<Resource<'a>>,
    event_type: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_credential_from_console: Option<&'a str>,
    /// Must stay last: the event history recognizes an account's events by how their lines end.
    recipient_account_id: &'a str,
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(1024)]
}

impl<'a> Event<'a> {
    fn new(service: &str, name: &'a str, origin: &'a Origin<'a>, error: Option<&'a Error>) -> Self {
        let reads = [
            "Describe",
            "Get",
            "List",
            "Encrypt",
            "Decrypt",
            "ReEncrypt",
            "Generate",
            "Sign",
            "Verify",
            "Derive",
            "Lookup",
            "Search",
            "Validate",
        ];
        Self {
            event_version: "1.08",
            event_time: origin.time.iso8601(),
            event_source: [service, ".amazonaws.com"].concat(),
            event_name: truncated(name),
            source_ip: Some(origin.source_ip),
            user_agent: truncated(origin.user_agent),
            error_code: error.map(|error| error.code),
            error_message: error.map(|error| truncated(&error.message)),
            request_id: &origin.request_id,
            event_id: &origin.request_id,
            read_only: reads.iter().any(|verb| name.starts_with(verb)),
            event_type: "AwsApiCall",
            session_credential_from_console: origin.console.then_some("true"),
            ..Self::default()
        }
    }
}

impl EventLog {
    fn append(&self, event: &Event<'_>) {
        let mut line = Vec::with_capacity(2048);
        if serde_json::to_writer(&mut line, event).is_ok() {
            let notable = !event.read_only || event.error_code.is_some();
            self.store(event.recipient_account_id, notable, &line);
        }
    }

    /// Records a call. The gateway does so for every call of a service.
    pub fn record(&self, service: &str, call: &Call<'_>, error: Option<&Error>) {
        let (caller, details) = (call.caller, call.details());
        let resources = details.resources.iter().map(|arn| Resource {
            account: Arn::parse(arn).map(|arn| arn.account),
            arn: truncated(arn),
        });
        let parameters = details.parameters.as_deref();
        self.append(&Event {
            user_identity: Identity {
                kind: Some(caller.kind),
                principal_id: &caller.user_id,
                arn: &caller.arn,
                account_id: &caller.account,
                access_key_id: &caller.access_key_id,
                user_name: caller.user_name.as_deref(),
                invoked_by: caller.condition_value("aws:calledvia"),
            },
            aws_region: call.region,
            request_parameters: parameters.filter(|json| json.get().len() <= PARAMETERS_BYTES_MAX),
            response_elements: details.response.as_deref(),
            resources: resources.collect(),
            recipient_account_id: &caller.account,
            ..Event::new(service, call.operation, call.origin, error)
        });
    }

    /// Records a request whose signature was rejected.
    pub fn record_rejection(
        &self,
        signature: &casemate_aws_wire::sigv4::Signature<'_>,
        operation: &str,
        origin: &Origin<'_>,
        error: &Error,
    ) {
        let access_key_id = signature.access_key_id();
        self.append(&Event {
            user_identity: Identity { access_key_id, ..Identity::default() },
            aws_region: signature.region(),
            ..Event::new(signature.service(), operation, origin, Some(error))
        });
    }

    /// Records a failed sign-in to the console.
    pub fn record_failed_sign_in(&self, access_key_id: &str, origin: &Origin<'_>, error: &Error) {
        self.append(&Event {
            user_identity: Identity { access_key_id, ..Identity::default() },
            ..Event::new("signin", "ConsoleLogin", origin, Some(error))
        });
    }
}
