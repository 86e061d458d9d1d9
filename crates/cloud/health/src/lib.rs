//! Judges the health of a cloud. It has no I/O, clock or threads.
//!
//! ```text
//! observation ─▶ table ─▶ findings ─▶ claims ─▶ text, JSON, gauges
//!                  └────▶ alert rules, reference page
//! ```
//!
//! A new finding is a row and its rule in one section of `table/`. If it needs a new fact, that is
//! a member in `observation.rs`, and a probe in `casemate-monitor`.
#![forbid(unsafe_code)]

mod acknowledgements;
mod calls;
mod claims;
pub mod evidence;
mod finding;
mod folding;
#[cfg(test)]
mod generated;
mod machines;
#[cfg(test)]
mod network_tests;
pub mod observation;
mod order;
mod partition;
mod readiness;
mod readings;
mod redundancy;
mod report;
mod roster;
mod row;
pub mod secrets;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod units;
mod usage;
mod zones;

pub use calls::{CallCounts, CallWindow, RecentCalls};
pub use claims::Verdict;
pub use finding::Finding;
pub use machines::DatabaseMachines;
pub use partition::PartitionWatch;
pub use report::Report;
pub use roster::Roster;
pub use row::{Alert, Answer, Claim, Row, Severity, Step};
pub use table::rows;
pub use text::{Prompt, text};
pub use usage::{Usage, User};
