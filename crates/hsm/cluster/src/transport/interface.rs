//! The transport that the daemon or a simulation provides.

use std::time::Duration;

use crate::member::Member;
use crate::runtime::BoxFuture;

/// How long a small request may take.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The lowest throughput that timeouts allow for: 256 kbit/s to each member.
const BYTES_PER_MS_MIN: u64 = 32;

/// Returns the extra time that a request of this size gets.
pub(crate) const fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN)
}

/// Why a member did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TransportError(pub String);

/// Carries requests to other members. They may be lost, duplicated or reordered.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request, which the member's [`crate::Cluster::serve`] answers.
    fn call(
        &self,
        to: u64,
        member: &Member,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>>;
}

/// The transport of a single-member cluster. Every call fails.
pub struct Alone;

impl Transport for Alone {
    fn call(
        &self,
        to: u64,
        _member: &Member,
        _request: Vec<u8>,
        _within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        Box::pin(async move { Err(TransportError(format!("there is no member {to}"))) })
    }
}
