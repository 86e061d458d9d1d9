//! Connects an installation to its backup store.
//!
//! The `casemate-backup` crate knows the store's format and does the uploading, but does not depend
//! on the control plane. `shipper` starts that crate's uploader and gives it the installation's
//! clusters and files. `stored_copies` and `histories` read the store back. The other modules
//! record drills and detect lost state.
//!
//! A *stream* is the backups of one source: the files, the database or one cluster. A *chain* is a
//! full backup in a stream and its increments. docs/internals/backup-and-restore.md explains the
//! other terms.

pub mod continuity;
pub mod drills;
pub mod empty_database;
pub mod histories;
pub mod installation_files;
pub mod shipper;
pub mod store_config;
pub mod stored_copies;
