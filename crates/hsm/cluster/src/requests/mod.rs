//! Requests on top of Raft: proposals, linearizable reads, leases and requests from peers.

pub(crate) mod lease;
pub(crate) mod peer_handler;
pub(crate) mod propagation;
pub(crate) mod proposals;
pub(crate) mod read_index;
pub(crate) mod rounds;
pub(crate) mod tasks;
