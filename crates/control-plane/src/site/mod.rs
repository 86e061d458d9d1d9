//! What maintenance works with: configuration, credentials, the database and the driver.

pub(crate) mod credentials;
pub(crate) mod error;
pub(crate) mod pki;
mod suspension;

use std::sync::Arc;

use casemate_database::Database;
use tokio::runtime::Handle;

use crate::config::HostingConfig;
use crate::driver::Driver;

pub(crate) struct Site {
    pub(crate) config: HostingConfig,
    pub(crate) credentials: credentials::Credentials,
    pub(crate) database: Database,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) runtime: Handle,
}

impl Site {
    /// Runs database work from a blocking thread.
    pub(crate) fn run<T>(
        &self,
        work: impl Future<Output = casemate_database::Result<T>>,
    ) -> error::Result<T> {
        Ok(self.runtime.block_on(work)?)
    }
}
