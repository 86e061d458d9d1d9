//! What every part of the control plane shares: the configuration, the credentials, the database
//! and the driver.

pub(crate) mod credentials;
pub(crate) mod error;
pub(crate) mod pki;
mod suspension;

use std::net::Ipv4Addr;
use std::sync::Arc;

use casemate_database::Database;
use casemate_sdk::provider::Connection;
use tokio::runtime::Handle;

use crate::config::HostingConfig;
use crate::driver::{Driver, PROVIDER_PORT};

pub(crate) struct Context {
    pub(crate) config: HostingConfig,
    pub(crate) credentials: Arc<credentials::LiveCredentials>,
    pub(crate) database: Database,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) runtime: Handle,
}

impl Context {
    /// Prepares a connection to the provider port of a daemon that was started under version
    /// `ca_version` of the installation CA. The pool driver finds out the version by itself.
    pub(crate) fn connect(
        &self,
        name: &str,
        address: Ipv4Addr,
        ca_version: usize,
    ) -> error::Result<Connection> {
        match self.driver.inventory() {
            Some(pool) => Ok(pool.connect(name, address)?),
            None => self.credentials.ca(ca_version)?.connect(name, (address, PROVIDER_PORT).into()),
        }
    }

    /// Runs database work from a blocking thread.
    pub(crate) fn run<T>(
        &self,
        work: impl Future<Output = casemate_database::Result<T>>,
    ) -> error::Result<T> {
        Ok(self.runtime.block_on(work)?)
    }
}
