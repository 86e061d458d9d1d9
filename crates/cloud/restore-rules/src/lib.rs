//! What a cloud's restore, drill, merge, recovery and rotation decide. It does no I/O.
//!
//! A procedure reports each [`Fact`] that it establishes. The facts are its output, and they add up to
//! one [`Outcome`], from which its last lines and its exit code follow.
#![forbid(unsafe_code)]

mod credentials;
mod fact;
pub mod histories;
pub mod merge;
mod outcome;
pub mod restore;

pub use credentials::CredentialsVersion;
pub use fact::{Difference, Fact, UncheckedReason};
pub use outcome::{Ending, Operation, Outcome, Shortfall};
