//! `casemate.toml`: the cluster's addresses, how it is authenticated, and the client's settings.

pub mod cloudhsm;
mod error;
mod file;
mod search;
mod settings;
mod slots;
mod text;

pub use cloudhsm::CloudHsmClient;
pub use error::ConfigError;
pub use file::{ConfigFile, Profile};
pub use search::check_default_directory;
pub use settings::{ClientIdentity, Config, Trust};
