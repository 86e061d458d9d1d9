//! An installation as one machine has it: `cloud.toml`, the [`Backend`] that it opens, and what
//! connects the services to that. The front end and the operator's commands both start here.
//!
//! The only `unsafe` is the call of `capset` in `service_user.rs`, and of `pre_exec` in `parent_death.rs`.
//!
//! The crates of `casemate-cloud` log under targets that begin with `casemate_cloud`, because
//! operators' filters name those. So each module that logs has a `LOG_TARGET`.
#![deny(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod backend;
pub mod backup;
pub mod config;
pub mod error;
mod event_gaps;
pub mod events;
pub mod files;
pub mod front_ends;
pub mod keys;
pub mod kms_clusters;
pub mod local_events;
mod parent_death;
pub mod progress;
pub mod recovery_key;
pub mod report;
pub mod scratch_directories;
pub mod service_user;
mod shared_settings;
mod store_interface;
pub mod usage_quotas;

pub use self::backend::{Backend, START_TIMEOUT};
