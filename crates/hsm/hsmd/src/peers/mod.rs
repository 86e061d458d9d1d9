//! The peer port (2224): mutual TLS 1.3 with HSM identity keys, with its own limits.
//!
//! ```text
//! cluster ──call──▶ links (many requests in flight) ──▶ the peer's listener ──▶ its cluster
//! joining HSM ──one request──▶ a member's listener ──▶ its state machine: pending, rejected, or the secrets
//! ```
//!
//! A peer is identified by its key ([`tls`]). Members may send Raft requests; others may only send one small join
//! request per connection. Peer traffic has its own threads, so client load does not delay it.

use std::net::IpAddr;
use std::pin::Pin;
/// When a connection was opened or accepted.
pub(crate) use std::time::Instant as Began;

use casemate_cluster::daemon::Refusal;

mod clocks;
mod connection_limiter;
mod history;
mod hsm_handler;
mod joining;
mod link;
mod listener;
mod membership;
#[cfg(test)]
mod tests;
mod tls;
mod wire;
mod witness_handler;
mod write_check;

pub(crate) use clocks::compare_clocks;
pub(crate) use history::PeerHistory;
pub(crate) use hsm_handler::{HsmHandler, PeerTransport};
pub(crate) use joining::{Applicant, JoinError, join, join_as_witness};
pub(crate) use link::Links;
pub(crate) use listener::{Limits, listen};
pub(crate) use membership::follow;
pub(crate) use tls::{Identity, PeerTls, identity};
pub(crate) use witness_handler::WitnessHandler;
pub(crate) use write_check::has_majority;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// An authenticated member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Its node ID.
    pub(crate) number: u64,
    pub(crate) who: Identity,
    /// Its process ID. Older daemons send none.
    pub(crate) start: Option<Vec<u8>>,
}

/// The exchange of disk versions on an open connection, for rollback detection.
pub(crate) trait DiskVersions: Send + Sync + 'static {
    /// The local durable disk version. A change triggers an update.
    fn version(&self) -> u64;
    /// This member's encoded update.
    fn standing(&self) -> Vec<u8>;
    /// Records a member's update. Returns whether the connection may continue.
    fn observe(&self, member: u64, standing: &[u8]) -> bool;
}

/// The accepting side of the peer protocol.
pub(crate) trait Inbound: DiskVersions {
    /// This member's hello.
    fn hello(&self) -> Vec<u8>;
    /// Authenticates a peer and checks its hello, on a connection accepted at `since`.
    fn receive(&self, who: &Identity, hello: &[u8], since: Began) -> Result<Peer, Refusal>;
    /// The reply to a rejected hello.
    fn refuse(&self, refusal: &Refusal) -> Vec<u8>;
    /// Whether an authenticated member is still admitted.
    fn is_admitted(&self, member: &Peer) -> bool;
    /// Answers a member's request.
    fn serve(&self, from: u64, request: Vec<u8>) -> BoxFuture<Vec<u8>>;
    /// Answers a join request.
    fn join(&self, who: Identity, address: IpAddr, request: Vec<u8>) -> BoxFuture<Vec<u8>>;
}
