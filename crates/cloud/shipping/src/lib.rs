//! Connects continuous backup to an installation.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod continuity;
pub mod drills;
pub mod empty_database;
pub mod histories;
pub mod installation_files;
pub mod shipper;
pub mod stored_copies;
pub mod table;
