//! The events of API calls and sign-ins.

use casemate_aws_wire::sigv4::Signature;
use casemate_aws_wire::{Error, ids};
use serde_json::value::RawValue;

use super::record::{AdditionalData, Event, Identity, Resource};
use super::shorten;
use crate::EventLog;
use crate::call::{Call, Origin};
use crate::caller::{Caller, CallerKind};
use crate::limits::{EVENT_CHANGE_BYTES, EVENT_FAILURE_BYTES, EVENT_READ_BYTES, EVENT_TEXT_BYTES};

/// How the names of operations that change nothing begin.
const READS: [&str; 16] = [
    "Decapsulate",
    "Decrypt",
    "Derive",
    "Describe",
    "Encapsulate",
    "Encrypt",
    "Generate",
    "Get",
    "List",
    "Lookup",
    "ReEncrypt",
    "Search",
    "Sign",
    "Simulate",
    "Validate",
    "Verify",
];

fn event<'a>(
    service: &str,
    name: &'a str,
    origin: &'a Origin<'a>,
    error: Option<&'a Error>,
) -> Event<'a> {
    Event {
        source_ip: Some(origin.source_ip),
        user_agent: shorten::text(origin.user_agent, EVENT_TEXT_BYTES),
        error_code: error.map(|error| error.code),
        error_message: error.map(|error| shorten::text(&error.message, EVENT_TEXT_BYTES)),
        read_only: READS.iter().any(|verb| name.starts_with(verb)),
        event_type: "AwsApiCall",
        session_credential_from_console: origin.console.then_some("true"),
        ..Event::new(service, name, origin.time, &origin.request_id)
    }
}

fn identity(caller: &Caller) -> Identity<'_> {
    Identity {
        kind: Some(match caller.kind {
            CallerKind::Root => "Root",
            CallerKind::User => "IAMUser",
            CallerKind::AssumedRole => "AssumedRole",
            CallerKind::WebIdentity => "WebIdentityUser",
        }),
        principal_id: &caller.user_id,
        arn: &caller.arn,
        account_id: &caller.account,
        access_key_id: &caller.access_key_id,
        user_name: caller.user_name.as_deref(),
        identity_provider: caller.web_identity.as_ref().map(|_| caller.arn.as_str()),
        invoked_by: caller.condition_value("aws:calledvia"),
        source_identity: caller.session.as_ref().and_then(|it| it.source_identity.as_deref()),
    }
}

/// The caller's event as the `owner` of a resource receives it, with the `visible` parameters.
fn for_owner<'a>(mut event: Event<'a>, owner: &'a str, visible: Option<&'a RawValue>) -> Event<'a> {
    event.user_identity =
        Identity { kind: Some("AWSAccount"), access_key_id: "", ..event.user_identity };
    event.resources.retain(|resource| resource.account == Some(owner));
    if let Some(visible) = visible {
        event.request_parameters = Some(shorten::json(visible, parameter_bytes(&event)));
        event.error_message = None;
    }
    Event { recipient_account_id: owner, ..event }
}

fn parameter_bytes(event: &Event<'_>) -> usize {
    match (event.error_code, event.read_only) {
        (Some(_), _) => EVENT_FAILURE_BYTES,
        (None, true) => EVENT_READ_BYTES,
        (None, false) => EVENT_CHANGE_BYTES,
    }
}

impl EventLog {
    /// Records a call for the caller's account and, unless it was denied, for each other account
    /// whose resource it used. The gateway does so for every call of a service.
    pub fn record(&self, service: &str, call: &Call<'_>, error: Option<&Error>) {
        let (caller, details) = (call.caller, call.details());
        let event = event(service, call.operation, call.origin, error);
        let (parameters, response) = (details.parameters.as_deref(), details.response.as_deref());
        let denial = details.denial.as_ref().filter(|_| error.is_some());
        let mut event = Event {
            user_identity: identity(caller),
            aws_region: call.region,
            request_parameters: parameters.map(|it| shorten::json(it, parameter_bytes(&event))),
            response_elements: response.map(|it| shorten::json(it, EVENT_READ_BYTES)),
            additional_event_data: denial.map(|denial| AdditionalData { denial }),
            resources: details.resources.iter().map(|arn| Resource::new(arn)).collect(),
            recipient_account_id: &caller.account,
            ..event
        };
        // The first record has the request's id, which `GetKeyLastUsage` gives a key's owner.
        for owner in details.owners.iter().filter(|_| denial.is_none()) {
            let visible = details.visible_parameters.get(owner).map(Box::as_ref);
            event.shared_event_id = Some(event.request_id);
            for_owner(event.clone(), owner, visible).append_to(self);
            event.event_id = ids::uuid().into();
        }
        event.append_to(self);
    }

    /// Records a request whose signature was rejected.
    pub fn record_rejection(
        &self,
        signature: &Signature<'_>,
        operation: &str,
        origin: &Origin<'_>,
        error: &Error,
    ) {
        // An id has 20 characters. A longer text may be a secret key, configured in its place.
        let access_key_id = Some(signature.access_key_id()).filter(|id| id.len() < 32);
        let access_key_id = access_key_id.unwrap_or_default();
        let event = Event {
            user_identity: Identity { access_key_id, ..Identity::default() },
            aws_region: signature.region(),
            ..event(signature.service(), operation, origin, Some(error))
        };
        event.append_to(self);
    }

    /// Records a failed sign-in to the console.
    pub fn record_failed_sign_in(&self, access_key_id: &str, origin: &Origin<'_>, error: &Error) {
        let event = Event {
            user_identity: Identity { access_key_id, ..Identity::default() },
            ..event("signin", "ConsoleLogin", origin, Some(error))
        };
        event.append_to(self);
    }
}
