//! Connects continuous backup to an installation.

pub mod continuity;
pub mod drills;
pub mod empty_database;
pub mod histories;
pub mod installation_files;
pub mod shipper;
pub mod store_config;
pub mod stored_copies;
