//! `casemate.toml`: the cluster's addresses, how it is authenticated, and the client's settings.

mod error;
mod file;
mod search;
mod settings;

pub use error::ConfigError;
pub use file::{ConfigFile, Profile};
pub use settings::{ClientIdentity, Config, Trust};
