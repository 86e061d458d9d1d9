//! The decisions of a cloud's restore, drill, merge and recovery, as pure functions with no I/O.
//!
//! In `docs/internals/backup-and-restore.md`, this crate holds the rules behind "Invariants" and
//! the decisions in "The path of a restore" and "The path of a merge". `casemate-backup` and
//! `casemate-restore` gather the inputs and act on the results.
//!
//! - [`histories`] decides which writes in the backup store the database lacks, and keeps track of
//!   former stores.
//! - [`restore`] has the decisions of a restore.
//! - [`merge`] decides which backups of a cluster a merge must open.
//!
//! A procedure, such as a restore or a rotation, reports each [`Fact`] that it establishes. The
//! facts are its output. They add up to one [`Outcome`], which determines its last lines and its
//! exit code.
#![forbid(unsafe_code)]

mod credentials;
mod fact;
pub mod histories;
pub mod merge;
mod outcome;
pub mod restore;
pub mod steps;

pub use credentials::CredentialsVersion;
pub use fact::{Difference, Fact, UncheckedReason};
pub use outcome::{Ending, Operation, Outcome, Shortfall};
