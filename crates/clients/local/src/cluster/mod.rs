//! A development cluster on loopback addresses.

mod create;
mod directory;
mod replace;
mod restore;
mod upgrade;

pub use create::{ClusterOptions, default_network};
pub use directory::{LocalCluster, Progress};
pub use replace::Replaced;
pub use upgrade::Upgraded;
