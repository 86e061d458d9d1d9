//! Events that do not come from an API call: the operator's commands, and the steps that a service
//! takes by itself.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use casemate_aws_wire::{AccountId, Region, Timestamp, ids};
use casemate_database::Transaction;
use casemate_events::{EventLog, PendingEvent};
use serde_json::Value;

use super::record::{Event, Identity, ResourceList, ResourceName};
use super::shorten;
use crate::limits::{EVENT_READ_BYTES, EVENT_RESOURCES, EVENT_TEXT_BYTES};

/// The log in which activities are recorded. It is global, like the destination of log messages,
/// because a process serves only one installation.
static LOG: RwLock<Option<Arc<EventLog>>> = RwLock::new(None);
/// The name of the person who started this process, and the address of their SSH client.
static OPERATOR: OnceLock<(String, Option<IpAddr>)> = OnceLock::new();
/// Set while [`Activity::unrecorded`] runs.
static IS_PAUSED: AtomicBool = AtomicBool::new(false);

/// A builder for the event of something that the operator or a service did.
#[derive(Clone, Default)]
#[must_use = "an activity leaves no event until it is recorded"]
pub struct Activity {
    by_operator: bool,
    service: &'static str,
    name: String,
    request_id: String,
    account: AccountId,
    region: Region,
    resources: Vec<ResourceName>,
    details: Value,
    error: Option<String>,
}

impl Activity {
    /// Sets where this process records activities from now on.
    pub fn record_to(log: Arc<EventLog>) {
        *LOG.write().unwrap_or_else(PoisonError::into_inner) = Some(log);
    }

    /// Sets the `userName` and the `sourceIPAddress` in the events of the operator's acts.
    pub fn name_operator(name: String, source: Option<IpAddr>) {
        OPERATOR.get_or_init(|| (name, source));
    }

    /// Describes that operator for a message.
    #[must_use]
    pub fn describe_operator() -> String {
        match OPERATOR.get() {
            Some((name, Some(source))) => format!("{name} from {source}"),
            Some((name, None)) => name.clone(),
            None => "an unknown operator".into(),
        }
    }

    /// Runs `work`, during which [`Self::record`] does nothing anywhere in this process. Use it for
    /// work on a scratch installation.
    pub fn unrecorded<T>(work: impl FnOnce() -> T) -> T {
        let was_paused = IS_PAUSED.swap(true, Ordering::SeqCst);
        let result = work();
        IS_PAUSED.store(was_paused, Ordering::SeqCst);
        result
    }

    /// Starts the event for a step that `service`, such as `kms`, takes by itself.
    pub fn service(service: &'static str, name: &str) -> Self {
        let name = name.into();
        let region = Region::new("us-east-1");
        Self { service, name, region, request_id: ids::uuid(), ..Self::default() }
    }

    /// Starts the event for a command of the operator. Clones of the result share one request id.
    pub fn operator(name: &str) -> Self {
        Self { by_operator: true, ..Self::service("casemate", name) }
    }

    /// Delivers the event to this account too, and not only to the operator.
    pub fn account(self, account: &AccountId) -> Self {
        Self { account: account.clone(), ..self }
    }

    /// Sets the event's region, which is `us-east-1` by default.
    pub fn region(self, region: &Region) -> Self {
        Self { region: region.clone(), ..self }
    }

    /// Adds a resource.
    pub fn resource(mut self, arn: &str) -> Self {
        self.resources.push(arn.into());
        self
    }

    /// Sets the event's `requestParameters`. Never pass a secret.
    pub fn details(self, details: Value) -> Self {
        Self { details, ..self }
    }

    /// Marks the activity as failed.
    pub fn failed(self, error: &impl Display) -> Self {
        Self { error: Some(error.to_string()), ..self }
    }

    /// Appends the event to the log, and syncs the log before returning. Use this for an action
    /// outside the database. For a change in the database, use [`Self::commit`].
    pub fn record(self) {
        // The error can be ignored: the log reports its own failures, and keeps the event until it
        // can write again.
        drop(self.try_record());
    }

    /// Like [`Self::record`], for an action that must not happen without its event.
    ///
    /// # Errors
    /// If the event has not reached the disk.
    pub fn try_record(self) -> io::Result<()> {
        if IS_PAUSED.load(Ordering::SeqCst) {
            return Ok(());
        }

        let log = LOG.read().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(log) = log else {
            tracing::warn!(event = self.name, "there is no event log to record this in");
            return Err(io::Error::other("it is not open"));
        };

        self.with_event(|event| event.append_to(&log));
        log.sync()
    }

    /// Commits a transaction together with the event.
    pub async fn commit(self, transaction: Transaction) -> casemate_database::Result<()> {
        PendingEvent::commit(transaction, &[self.pending()]).await
    }

    /// Returns the event as a database record, for a transaction that commits several events.
    #[must_use]
    pub fn pending(&self) -> PendingEvent {
        self.with_event(|event| event.pending())
    }

    fn with_event<T>(&self, store: impl FnOnce(&Event<'_>) -> T) -> T {
        let details = self.details.to_string();
        let details = Some(shorten::json(&details, EVENT_READ_BYTES));
        let names = self.resources.get(..EVENT_RESOURCES).unwrap_or(&self.resources);

        // A tenant does not learn the operator's address, and would take the name `root` for its
        // own root user.
        let (operator, is_private) =
            (OPERATOR.get().filter(|_| self.by_operator), self.account.is_empty());
        let name = operator.map(|(name, _)| name.as_str());

        let event = Event {
            user_identity: Identity {
                kind: Some(if self.by_operator { "Operator" } else { "AWSService" }),
                user_name: name.filter(|it| is_private || *it != "root"),
                invoked_by: (!self.by_operator).then(|| format!("{}.amazonaws.com", self.service)),
                ..Identity::default()
            },
            aws_region: &self.region,
            source_ip: operator.and_then(|(_, source)| *source).filter(|_| is_private),
            error_code: self.error.as_ref().map(|_| "Failed".into()),
            error_message: self.error.as_ref().map(|text| shorten::text(text, EVENT_TEXT_BYTES)),
            service_event_details: details.clone().filter(|_| !self.by_operator),
            request_parameters: details,
            resources: ResourceList { names, owner: None },
            event_id: ids::uuid().into(),
            event_type: "AwsServiceEvent",
            recipient_account_id: &self.account,
            ..Event::new(self.service, &self.name, Timestamp::now(), &self.request_id)
        };
        store(&event)
    }
}
