//! Collects the evidence that `casemate-health` judges.
//!
//! ```text
//! polls, serving, listener, clients, stores ─▶ monitor ─▶ observation ─▶ /healthz, /readyz, gauges, socket
//! ```
//!
//! Background threads do everything that can wait, so the endpoints answer from memory.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod announcement;
pub mod calls;
pub mod certificates;
pub mod clients;
pub mod gauges;
mod handshake;
pub mod listener;
pub mod machines;
mod monitor;
pub mod offline;
mod partition;
pub mod peers;
pub mod polls;
pub mod restorable;
mod secrets;
pub mod serving;
pub mod socket;
mod sources;
pub mod standbys;
mod stores;
mod usage;
mod zone;

pub use self::monitor::Monitor;
