//! An installation as one machine sees it: the configuration `cloud.toml`, the [`Backend`] that is
//! opened from it, and the code that connects the services to that backend.
//!
//! In docs/internals/backup-and-restore.md, this crate is the start of "The path of a write":
//! `backup/` starts the shipper and gives it the installation's files, database and clusters. It
//! also has what a restore and a merge build on: `recovery_key/` writes and reads the files of the
//! key that decrypts backups, `keys` compares the database's KMS keys with the clusters, and
//! `report` collects the outcome.
//!
//! An *installation* is one deployment of the cloud: a database, a credentials file and the HSM
//! clusters. A *front end* is a `casemate-cloud serve` process, and several can serve one
//! installation. The *service clusters* are the installation's own HSM clusters, which hold KMS's
//! key material. Front ends and the operator's commands both begin by opening a [`Backend`].
//!
//! The only `unsafe` is the call of `capset` in `service_user.rs`, and of `pre_exec` in
//! `parent_death.rs`.
//!
//! The crates of `casemate-cloud` log under targets that begin with `casemate_cloud`, because
//! operators' log filters use that prefix. Each module that logs therefore has a `LOG_TARGET`.
#![deny(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod backend;
pub mod backup;
pub mod config;
mod config_search;
pub mod deletions;
pub mod error;
mod event_gaps;
pub mod events;
pub mod files;
pub mod front_ends;
pub mod keys;
pub mod kms_clusters;
pub mod local_events;
pub mod new_installation;
mod parent_death;
pub mod pool_key;
pub mod progress;
pub mod recovery_key;
pub mod report;
pub mod risks;
pub mod scratch_directories;
pub mod service_user;
mod shared_settings;
mod store_interface;
pub mod usage_quotas;

pub use self::backend::{Backend, START_TIMEOUT};
