//! What one running HSM holds besides the replicated state, and the context and outcome of a request.
//!
//! [`shared`] holds the published state and this HSM's local memory, and a [`reader::Reader`] is a
//! handle to both. A handler sees one request through a [`context::Context`], and returns an
//! [`outcome::Outcome`]. For a write, [`authority`] seals the command.

pub(crate) mod activity;
pub(crate) mod attester;
pub(crate) mod authority;
pub(crate) mod backup_link;
pub(crate) mod backups;
pub(crate) mod contact;
pub(crate) mod context;
pub(crate) mod daemon_status;
pub(crate) mod identity;
pub(crate) mod key_use_counts;
pub(crate) mod login_attempts;
pub(crate) mod outcome;
pub(crate) mod pending_hsms;
pub(crate) mod pending_revocations;
pub(crate) mod reader;
pub(crate) mod recent_logins;
pub(crate) mod self_tests;
pub(crate) mod session_ids;
pub(crate) mod shared;
pub(crate) mod state_hash;
pub(crate) mod usage_reports;
