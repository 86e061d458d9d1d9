//! The `cloudtrail` API: its table of operations, each of which has a module here.

mod console;
mod counts;
mod filter;
mod lookup;
mod public_keys;

use std::num::NonZeroU16;
use std::sync::Arc;

use casemate_aws_wire::{Output, Protocol, Result};
use casemate_database::Database;
use casemate_events::EventHistory;
use casemate_iam::{Call, Effect, Operation, Reply, Service, ServiceInfo};

type Handler = for<'a> fn(&'a CloudTrail, &'a Call<'a>) -> Reply<'a>;

const OPERATIONS: &[Operation<Handler>] = &[
    Operation {
        name: "CountEvents",
        effect: Effect::Read,
        handler: |service, call| Box::pin(counts::events(&service.history, call)),
    },
    Operation {
        name: "ListPublicKeys",
        effect: Effect::Read,
        handler: |service, call| Box::pin(public_keys::list(&service.database, call)),
    },
    Operation {
        name: "LookupEvents",
        effect: Effect::Read,
        handler: |service, call| Box::pin(service.look_up(call)),
    },
];

/// Serves the history and the trail's public keys.
pub struct CloudTrail {
    database: Database,
    history: Arc<EventHistory>,
    history_days: NonZeroU16,
}

impl CloudTrail {
    /// The rate limit per account. It bounds how much reading of the history one tenant can cause.
    pub const CALLS_PER_SECOND: u32 = 10;

    /// Creates the service. The database must have [`crate::SCHEMA`]. `history_days` is the age
    /// at which events leave the history.
    #[must_use]
    pub fn new(database: Database, history: Arc<EventHistory>, history_days: NonZeroU16) -> Self {
        Self { database, history, history_days }
    }

    /// Serves `LookupEvents`. Calls from the console take different filters than calls to the API.
    async fn look_up(&self, call: &Call<'_>) -> Result<Output> {
        if call.origin.console {
            console::events(&self.history, self.history_days, call).await
        } else {
            lookup::events(&self.history, call).await
        }
    }
}

impl Service for CloudTrail {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "cloudtrail",
            protocol: Protocol::Json,
            target: "CloudTrail_20131101",
            message_member: "Message",
            error_codes: &[],
        }
    }

    fn effect(&self, operation: &str) -> Option<Effect> {
        Operation::effect_of(OPERATIONS, operation)
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(
            async move { (Operation::find(OPERATIONS, call.operation)?.handler)(self, call).await },
        )
    }
}
