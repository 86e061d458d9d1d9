//! Connects continuous backup to this installation.

pub(crate) mod continuity;
pub(crate) mod empty_database;
pub(crate) mod histories;
pub(crate) mod installation_files;
pub(crate) mod new_key;
pub(crate) mod passphrases;
pub(crate) mod recovery_key;
pub(crate) mod shipping;
pub(crate) mod stored_copies;
pub(crate) mod table;
