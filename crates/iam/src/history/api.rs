//! The `cloudtrail` service, whose only operation is `LookupEvents`.

use std::sync::Arc;

use casemate_aws_wire::{Error, Protocol};

use super::{History, cloudtrail, console};
use crate::call::Call;
use crate::gateway::{Reply, Service, ServiceInfo};

/// Serves the history to AWS clients and to the console.
pub struct EventHistory(pub Arc<History>);

impl EventHistory {
    /// The rate limit per account, which bounds how much of the history a tenant can have read.
    pub const SEARCHES_PER_SECOND: u32 = 10;
}

impl Service for EventHistory {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "cloudtrail",
            protocol: Protocol::Json,
            target: "CloudTrail_20131101",
            message_member: "Message",
            error_codes: &[],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            match call.operation {
                "LookupEvents" if call.origin.console => console::lookup(&self.0, call).await,
                "LookupEvents" => cloudtrail::lookup_events(&self.0, call).await,
                other => Err(Error::unknown_operation(other)),
            }
        })
    }
}
