//! Builds and records the events of API calls and console sign-ins. A write commits its event in
//! its own transaction ([`Call::commit`]). All other calls are appended to the event log
//! ([`CallLog`]).

use std::borrow::Cow;
use std::sync::Arc;

use casemate_aws_wire::sigv4::Signature;
use casemate_aws_wire::{Code, Error, Result, Timestamp, ids};
use casemate_database::Transaction;
use casemate_events::{EventLog, PendingEvent};
use serde_json::json;

use super::details::{Commit, Details};
use super::record::{
    AdditionalData, Event, FederationData, Identity, ResourceList, SessionAttributes,
    SessionContext, SessionIssuer,
};
use super::revoked::KeyOwner;
use super::{error_codes, shorten};
use crate::call::{Call, Origin};
use crate::caller::{Caller, CallerKind};
use crate::limits::{EVENT_CHANGE_BYTES, EVENT_FAILURE_BYTES, EVENT_READ_BYTES, EVENT_TEXT_BYTES};
use crate::{Effect, Iam};

const SIGN_IN: &str = "signin";
/// The parameters that are never shortened in the event of a successful call. Otherwise a caller
/// could pad a request to hide what a key was used for. KMS already limits their size.
const CONTEXTS: [&str; 3] =
    ["encryptionContext", "sourceEncryptionContext", "destinationEncryptionContext"];
const THROTTLING: [Code; 4] = [
    Code::ThrottlingException,
    Code::ThrottledException,
    Code::Throttling,
    Code::RequestLimitExceeded,
];
const MFA_KEY: &str = "aws:multifactorauthpresent";

fn event<'a>(
    service: &str,
    name: &'a str,
    origin: &'a Origin<'a>,
    error: Option<&'a Error>,
) -> Event<'a> {
    Event {
        source_ip: Some(origin.source_ip),
        user_agent: shorten::text(origin.user_agent, EVENT_TEXT_BYTES),
        error_code: error.map(|error| error_codes::recorded(service, error)),
        error_message: error.map(|error| shorten::text(&error.message, EVENT_TEXT_BYTES)),
        event_type: if service == SIGN_IN { "AwsConsoleSignIn" } else { "AwsApiCall" },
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
            CallerKind::FederatedUser => "FederatedUser",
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
        session_context: session_context(caller),
    }
}

fn session_context(caller: &Caller) -> Option<SessionContext<'_>> {
    let session = caller.session.as_ref()?;
    let issuer_kind = match caller.kind {
        CallerKind::AssumedRole => Some("Role"),
        CallerKind::FederatedUser if caller.has_root_permissions() => Some("Root"),
        CallerKind::FederatedUser => Some("IAMUser"),
        _ => None,
    };
    let issuer = |kind| SessionIssuer {
        kind,
        principal_id: caller.principal_id(),
        arn: &caller.principal_arn,
        account_id: &caller.account,
        user_name: caller.principal_arn.rsplit_once('/').map(|(_, name)| name),
    };
    let provider = session.web_identity_keys.get("aws:federatedprovider").and_then(|it| it.first());
    let source = session.source.as_ref().filter(|_| caller.kind == CallerKind::AssumedRole);
    Some(SessionContext {
        session_issuer: issuer_kind.map(issuer),
        web_id_federation_data: provider.map(|arn| FederationData { federated_provider: arn }),
        attributes: SessionAttributes {
            creation_date: Timestamp(session.issued).small_iso8601(),
            mfa_authenticated: if session.mfa.is_some() { "true" } else { "false" },
        },
        source_identity: session.source_identity.as_deref(),
        source_principal_id: source.map(|it| it.owner.as_str()),
    })
}

/// Converts the caller's event into the copy for `owner`, another account whose resource the call
/// used. The copy leaves out the caller's credentials, other accounts' resources, and whatever the
/// service has hidden from owners.
fn for_owner<'a>(mut event: Event<'a>, owner: &'a str, details: &'a Details) -> Event<'a> {
    event.user_identity = Identity {
        kind: Some("AWSAccount"),
        access_key_id: "",
        session_context: None,
        ..event.user_identity
    };
    event.resources.owner = Some(owner);
    if let Some(visible) = &details.response_for_owners {
        event.response_elements = Some(shorten::json(visible.get(), EVENT_READ_BYTES));
    }
    if let Some(visible) = details.visible_parameters.get(owner) {
        event.request_parameters = Some(fitted_parameters(visible.get(), &event));
        event.error_message = None;
    }
    Event { recipient_account_id: owner, ..event }
}

fn fitted_parameters<'a>(json: &'a str, event: &Event<'_>) -> Cow<'a, str> {
    match (&event.error_code, event.read_only) {
        (Some(_), _) => shorten::json(json, EVENT_FAILURE_BYTES),
        (None, true) => shorten::json_except(json, EVENT_READ_BYTES, &CONTEXTS),
        (None, false) => shorten::json_except(json, EVENT_CHANGE_BYTES, &CONTEXTS),
    }
}

/// Builds a call's events and passes each to `store`. The caller's account always gets one. Unless
/// the call was denied, so does each other account whose resource it used.
fn each_event(
    service: &str,
    call: &Call<'_>,
    details: &Details,
    error: Option<&Error>,
    mut store: impl FnMut(&Event<'_>),
) {
    let mut event = event(service, call.operation, call.origin, error);
    let effect = details.operation.and_then(|(_, effect)| effect);
    event.read_only = effect.is_some_and(Effect::is_read_only);

    let parameters = details.parameters.as_deref();
    let response = details.response.as_deref().filter(|_| error.is_none());
    let denial = details.denial.as_ref().filter(|_| error.is_some());
    let others = &details.additional;
    let has_additions = denial.is_some() || !others.is_empty();
    let mut event = Event {
        user_identity: identity(call.caller),
        aws_region: call.region,
        request_parameters: parameters.map(|it| fitted_parameters(it, &event)),
        response_elements: response.map(|it| shorten::json(it.get(), EVENT_READ_BYTES)),
        additional_event_data: has_additions.then_some(AdditionalData { denial, others }),
        resources: ResourceList { names: details.resources.as_slice(), owner: None },
        recipient_account_id: &call.caller.account,
        ..event
    };

    // A commit that reported failure may still have stored an event with the request's id, so this
    // event needs a new id.
    if details.commit == Commit::Attempted {
        event.event_id = ids::uuid().into();
    }

    // The owner's copy comes first, so that its event id is the request id. `GetKeyLastUsage` gives
    // that id to the key's owner.
    for owner in details.owners.iter().filter(|_| denial.is_none()) {
        event.shared_event_id = Some(event.request_id);
        store(&for_owner(event.clone(), owner, details));
        event.event_id = ids::uuid().into();
    }
    store(&event);
}

impl Call<'_> {
    /// Commits the call's transaction together with its event. Call [`Self::record_result`] first
    /// if the event should include the result.
    pub async fn commit(&self, mut transaction: Transaction) -> Result<()> {
        debug_assert!(self.details().locked.is_some(), "a write must start with `Call::begin`");
        let written = transaction.written_bytes();
        Box::pin(self.charge_storage(&mut transaction)).await?;
        self.charge_records(written)?;

        let mut events = Vec::new();
        {
            let mut details = self.details();
            let service = details.operation.map_or("", |(service, _)| service);
            each_event(service, self, &details, None, |event| events.push(event.pending()));
            details.event_bytes = events.iter().map(PendingEvent::bytes).sum();
            details.commit = Commit::Attempted;
            // The commit below also waits for the shared transaction, so the gateway need not wait
            // again.
            details.basis = None;
        }

        PendingEvent::commit(transaction, &events).await?;
        self.details().commit = Commit::Done;
        Ok(())
    }
}

/// Whether a failed call counts toward the account's usage. A throttled call does not. Neither does
/// a refused OIDC token, because anyone can present one.
fn counts_as_usage(caller: &Caller, error: &Error) -> bool {
    !THROTTLING.contains(&error.code) && !matches!(caller.kind, CallerKind::WebIdentity)
}

/// Records the calls that did not commit their own event.
pub struct CallLog(pub(crate) Arc<EventLog>);

impl CallLog {
    /// Records a call. The gateway does so for every call of a service.
    pub fn record(&self, service: &str, call: &Call<'_>, error: Option<&Error>) {
        let details = call.details();
        let mut bytes = 0;
        if details.commit == Commit::Done {
            bytes = details.record_bytes + details.event_bytes;
        } else {
            each_event(service, call, &details, error, |it| bytes += it.append_to(&self.0));
        }

        if service != SIGN_IN && error.is_none_or(|it| counts_as_usage(call.caller, it)) {
            self.0.requests().add(&call.caller.account, call.origin.time, bytes);
        }
    }

    /// Records a sign-in to the console.
    pub fn record_sign_in(&self, call: &Call<'_>) {
        let used_mfa = call.caller.condition_value(MFA_KEY).is_some_and(|it| it == "true");
        call.record_response(&json!({ "ConsoleLogin": "Success" }));
        call.record_additional("MFAUsed", if used_mfa { "Yes" } else { "No" });
        self.record(SIGN_IN, call, None);
    }

    /// Records a request that failed authentication. If it used a revoked or expired access key,
    /// the key's account receives the event.
    pub async fn record_rejection(
        &self,
        iam: &Iam,
        (signature, request, body): (&Signature<'_>, &http::request::Parts, &[u8]),
        (operation, effect): (&str, Option<Effect>),
        origin: &Origin<'_>,
        error: &Error,
    ) {
        // An access key id has 20 characters. A much longer value may be a secret key that was
        // configured as the id by mistake, so it is not recorded.
        let access_key_id = Some(signature.access_key_id()).filter(|id| id.len() < 32);
        let access_key_id = access_key_id.unwrap_or_default();

        let signed = Some((signature, request, body));
        let owner = KeyOwner::of_rejected(iam, access_key_id, signed, error).await;
        let event = Event {
            user_identity: owner.identity(access_key_id),
            aws_region: signature.region(),
            read_only: effect.is_some_and(Effect::is_read_only),
            recipient_account_id: &owner.account,
            ..event(signature.service(), operation, origin, Some(error))
        };
        event.append_to(&self.0);
    }

    /// Records a failed sign-in to the console. The access key's account receives the event.
    pub async fn record_failed_sign_in(
        &self,
        iam: &Iam,
        access_key_id: &str,
        origin: &Origin<'_>,
        error: &Error,
    ) {
        let owner = KeyOwner::of_rejected(iam, access_key_id, None, error).await;
        let event = Event {
            user_identity: owner.identity(access_key_id),
            // Detection rules match this text.
            error_message: Some("Failed authentication".into()),
            response_elements: Some(r#"{"ConsoleLogin":"Failure"}"#.into()),
            recipient_account_id: &owner.account,
            ..event(SIGN_IN, "ConsoleLogin", origin, Some(error))
        };
        event.append_to(&self.0);
    }
}
