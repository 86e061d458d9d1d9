//! A deterministic simulation of HSMs and clients, with a simulated network, disk and clock.
//!
//! ```text
//!   seed ──▶ random ──▶ scheduler: task order, timers, fsync latency
//!                 ├───▶ network: delay, loss, duplication, reordering, partitions
//!                 ├───▶ disk: crash points, and what a power loss leaves
//!                 └───▶ faults: kind, target and time
//!
//!   clients ──▶ HSMs (the real crates) ──▶ history ──▶ linearizability
//!                                  └─────▶ invariants after each step
//! ```
//!
//! Correctness is defined by the short models in `linearizability`, independently of the code under test.
//! docs/internals/simulation.md explains how to read a seed's log.
#![forbid(unsafe_code)]

pub mod application;
mod backup;
pub mod client;
mod connections;
pub mod customer;
#[cfg(test)]
mod deferred_revocations;
pub mod disk;
pub mod faults;
mod founding;
pub mod history;
pub mod invariants;
pub mod linearizability;
pub mod machine;
mod masking;
mod membership;
pub mod network;
mod observe;
mod peers;
#[cfg(feature = "planted")]
pub mod planted;
pub mod random;
pub mod scheduler;
pub mod seed;
pub mod server;
pub mod wire;
mod witness;
pub mod workload;
pub mod world;
