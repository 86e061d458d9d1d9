//! The `pool` driver: each daemon claims a host from the operator's inventory. It uses only the
//! hosts' provider ports, and runs no command on them.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod config;
pub(crate) mod drains;
mod driver;
mod hosts;
mod inventory;
mod listings;
mod orders;

use std::io;

use casemate_database::Database;
pub use config::{HostEntry, PoolConfig};
pub use hosts::Hosts;
pub(crate) use hosts::takes_passphrase_lists;
pub use listings::FRONT_END_LEASES;
use tokio::runtime::Handle;

/// Runs daemons on hosts that are in standby.
pub struct PoolDriver {
    hosts: Hosts,
    database: Database,
    runtime: Handle,
}

impl PoolDriver {
    /// The database must have [`crate::model::SCHEMA`].
    #[must_use]
    pub const fn new(hosts: Hosts, database: Database, runtime: Handle) -> Self {
        Self { hosts, database, runtime }
    }

    fn run<T>(&self, work: impl Future<Output = casemate_database::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(work).map_err(io::Error::other)
    }
}
