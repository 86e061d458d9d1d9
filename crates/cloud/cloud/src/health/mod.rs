//! Collects the evidence that `casemate-health` judges.
//!
//! ```text
//! polls, serving, listener, clients, stores ─▶ monitor ─▶ observation ─▶ /healthz, /readyz, gauges, socket
//! ```
//!
//! Background threads do everything that can wait, so the endpoints answer from memory.

pub(crate) mod calls;
pub(crate) mod certificates;
pub(crate) mod clients;
pub(crate) mod drills;
pub(crate) mod gauges;
mod handshake;
pub(crate) mod listener;
pub(crate) mod machines;
pub(crate) mod monitor;
pub(crate) mod offline;
pub(crate) mod peers;
pub(crate) mod polls;
pub(crate) mod restorable;
mod secrets;
pub(crate) mod serving;
pub(crate) mod socket;
mod sources;
pub(crate) mod standbys;
mod stores;
mod usage;
