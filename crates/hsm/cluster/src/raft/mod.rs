//! The openraft adapter: log storage, state machine, network and elections.

pub(crate) mod divergence;
pub(crate) mod election_pacing;
pub(crate) mod elections;
mod in_flight;
pub(crate) mod leadership;
pub(crate) mod log_storage;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod startup;
pub(crate) mod state_machine;
pub(crate) mod witness;
pub(crate) mod witness_delay;
