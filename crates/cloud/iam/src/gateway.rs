//! The gateway is the single entry point to all services, both for the HTTP listener and for
//! callers in this process, such as the console. It applies the health check and the account's
//! limits, calls the service, and records the call's event.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Code, Error, Output, Protocol, Region, Result};
use casemate_database::{Database, as_one_call, count_round_trips, note_round_trips};
use casemate_events::EventLog;

use crate::attempts::is_repeatable;
use crate::call::Call;
use crate::events::CallLog;
use crate::operation::Effect;
use crate::pacing::Pacer;
use crate::rate::AccountLimiter;

/// The delay before a throttling error is returned. It slows down a client that retries
/// immediately.
const THROTTLING_DELAY: Duration = Duration::from_millis(50);

/// The log target that shows how many round trips to the database each call has waited for.
const ROUND_TRIPS: &str = "round_trips";

/// The region recorded for all IAM and STS calls, regardless of the region that the client signed
/// for.
const GLOBAL_REGION: &Region = &Region::from_static("us-east-1");

/// How a service appears on the wire.
pub struct ServiceInfo {
    /// The SigV4 signing name, which is also the prefix of its actions.
    pub name: &'static str,
    /// The service's wire protocol. A JSON service also accepts CBOR.
    pub protocol: Protocol,
    /// The prefix of `X-Amz-Target`. Empty for a Query service.
    pub target: &'static str,
    /// `message` or `Message`: the member of a JSON error that holds the text.
    pub message_member: &'static str,
    /// Pairs of a common error code and the code that this service uses instead.
    pub error_codes: &'static [(Code, Code)],
}

impl ServiceInfo {
    /// Gives a common error the code that this service's clients expect.
    #[must_use]
    pub fn translate(&self, error: Error) -> Error {
        match self.error_codes.iter().find(|(common, _)| *common == error.code) {
            Some(&(_, code)) => Error { code, ..error },
            None => self.protocol.translate(error),
        }
    }
}

/// The pending result of a call.
pub type Reply<'a> = Pin<Box<dyn Future<Output = Result<Output>> + Send + 'a>>;

/// An AWS API.
pub trait Service: Send + Sync {
    /// How the service appears on the wire.
    fn info(&self) -> &'static ServiceInfo;

    /// Returns whether an operation reads or writes, or `None` if the service has no such
    /// operation.
    fn effect(&self, operation: &str) -> Option<Effect>;

    /// Authorizes and performs a call.
    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a>;
}

/// Applies rate limits, calls a service and records the event.
pub struct Gateway {
    services: Vec<(Arc<dyn Service>, AccountLimiter)>,
    database: Database,
    events: CallLog,
    max_staleness: Duration,
    pacer: Pacer,
}

impl Gateway {
    /// Creates a gateway without services. It refuses calls once the database has not confirmed
    /// this process's caches for `max_staleness`.
    #[must_use]
    pub fn new(database: Database, events: Arc<EventLog>, max_staleness: Duration) -> Self {
        let events = CallLog(events);
        Self { services: Vec::new(), database, events, max_staleness, pacer: Pacer::new(0) }
    }

    /// Limits each account's expensive calls to this share of all processors. Zero means no limit.
    pub fn limit_cpu(&mut self, percent: u8) {
        self.pacer = Pacer::new(percent);
    }

    /// Adds a service with its limit of calls per second and account.
    pub fn register(&mut self, service: Arc<dyn Service>, limiter: AccountLimiter) {
        self.services.push((service, limiter));
    }

    /// The registered services.
    pub fn services(&self) -> impl Iterator<Item = &'static ServiceInfo> {
        self.services.iter().map(|(service, _)| service.info())
    }

    /// The effect of an operation of the service with this signing name.
    #[must_use]
    pub fn effect(&self, name: &str, operation: &str) -> Option<Effect> {
        self.services.iter().find(|(service, _)| service.info().name == name)?.0.effect(operation)
    }

    /// The event log.
    #[must_use]
    pub fn events(&self) -> &CallLog {
        &self.events
    }

    /// Fails if a call could be authorized by outdated policies, or could go unrecorded.
    pub fn check_health(&self) -> Result<()> {
        if self.database.staleness() > self.max_staleness {
            return Err(Error::unavailable("The service cannot reach its database."));
        }
        if self.events.0.is_failing() {
            return Err(Error::unavailable("The service cannot write its event log."));
        }
        Ok(())
    }

    /// Calls the service whose SigV4 signing name is `name`.
    ///
    /// A call that the rate limit refuses leaves no event, so that the limit also bounds the growth
    /// of the log.
    pub async fn call(&self, name: &str, call: &Call<'_>) -> Result<Output> {
        let found = self.services.iter().find(|(service, _)| service.info().name == name);
        let (service, limiter) = found.ok_or_else(|| Error::unknown_operation(call.operation))?;

        let caller = call.caller;
        let result = match self.check_health().and_then(|()| limiter.admit(caller)) {
            Ok(()) => {
                // Pinned here, so that the large future is not copied into the pacer's.
                let performed = pin!(self.perform(&**service, call));
                self.pacer.run(caller, call.operation, performed).await
            }
            Err(error) => Err(error),
        };

        if result.as_ref().is_err_and(|error| error.code == Code::ThrottlingException) {
            Box::pin(tokio::time::sleep(THROTTLING_DELAY)).await;
        }
        result.map_err(|error| service.info().translate(error))
    }

    async fn perform(&self, service: &dyn Service, call: &Call<'_>) -> Result<Output> {
        let name = service.info().name;
        let effect = service.effect(call.operation);
        let admission = match effect {
            Some(Effect::Write | Effect::Prepare) => {
                Some(self.database.admit_write(&call.caller.account)?)
            }
            Some(Effect::Read) | None => None,
        };

        let is_global = matches!(name, "iam" | "sts");
        let call = if is_global { &call.in_region(GLOBAL_REGION) } else { call };
        call.details().operation = Some((name, effect));
        let mut recorder = Recorder { events: &self.events, service: name, call, outcome: None };

        let mut reply =
            if admission.is_some() { self.write(service, call) } else { service.call(call) };
        if tracing::enabled!(target: ROUND_TRIPS, tracing::Level::DEBUG) {
            reply = counting_round_trips(name, call, reply);
        }

        let result = reply.await;
        debug_assert!(
            result.is_err() || !call.details().is_commit_missing(),
            "{} must commit its event with `Call::commit`",
            call.operation
        );

        let translate = |error: &Error| service.info().translate(error.clone());
        recorder.outcome = Some(result.as_ref().map(drop).map_err(translate));
        result
    }

    /// Performs a write. All of the call's lock waits share one deadline. If the call has seen
    /// uncommitted writes of other calls, the reply waits until those have committed.
    fn write<'a>(&'a self, service: &'a dyn Service, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(as_one_call(async move {
            let result = if is_repeatable(service.info().name, call.operation) {
                call.attempt(&self.database, || service.call(call)).await
            } else {
                service.call(call).await
            };
            call.await_basis().await.and(result)
        }))
    }
}

fn counting_round_trips<'a>(service: &'a str, call: &'a Call<'a>, reply: Reply<'a>) -> Reply<'a> {
    Box::pin(async move {
        let (result, count) = count_round_trips(reply).await;
        // If this call was made by another call, add the round trips to that call's count too.
        note_round_trips(count);

        let operation = call.operation;
        let request_id = call.origin.request_id.to_string();
        tracing::debug!(target: ROUND_TRIPS, service, operation, request_id, count, "answered a call");
        result
    })
}

/// Records a call's event when it is dropped, so that a cancelled call is recorded too.
struct Recorder<'a> {
    events: &'a CallLog,
    service: &'a str,
    call: &'a Call<'a>,
    outcome: Option<Result<()>>,
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        let aborted = || Err(Error::new(Code::RequestAborted, "The call may have taken effect."));
        let outcome = self.outcome.take().unwrap_or_else(aborted);
        self.events.record(self.service, self.call, outcome.as_ref().err());
    }
}
