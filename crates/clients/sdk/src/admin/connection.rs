//! The connection that administrative operations run on.

use std::sync::Arc;
use std::time::Duration;

use casemate_client::{Client, Config, Trust};
use casemate_protocol::messages::{Answer, Ask, Empty, Status};

use super::error::AdminError;
use crate::Credentials;
use crate::quorum::second_factor;

/// An administrative connection to a cluster. Dropping it logs out.
pub struct Admin {
    pub(super) client: Arc<Client>,
    /// Kept because some operations log in to each HSM separately.
    pub(super) credentials: Option<Credentials>,
    /// Whether the login is another connection's, and so outlasts this one.
    borrowed: bool,
}

impl crate::Client {
    /// Returns an [`Admin`] on this client's login, which `credentials` made. Dropping it does not log out.
    #[must_use]
    pub fn admin(&self, credentials: Credentials) -> Admin {
        Admin {
            client: Arc::clone(&self.transport),
            credentials: Some(credentials),
            borrowed: true,
        }
    }
}

impl Admin {
    /// Connects on first use, without a login: enough for status, initialization and activation.
    #[must_use]
    pub fn connect(config: Config) -> Self {
        Self { client: Arc::new(Client::new(config)), credentials: None, borrowed: false }
    }

    /// Connects and logs in.
    ///
    /// # Errors
    /// If the cluster is unreachable or rejects the credentials.
    pub fn log_in(config: Config, credentials: Credentials) -> Result<Self, AdminError> {
        let client = Arc::new(Client::new(config));
        second_factor::log_in(&client, &credentials).map_err(AdminError::Invalid)??;
        Ok(Self { client, credentials: Some(credentials), borrowed: false })
    }

    /// Logs out and, unlike dropping, reports a failure.
    ///
    /// # Errors
    /// If the cluster could not be told.
    pub fn log_out(self) -> Result<(), AdminError> {
        Ok(self.client.log_out()?)
    }

    /// Returns the configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.client.config()
    }

    /// Checks that an HSM answers.
    ///
    /// # Errors
    /// If none does within `timeout`.
    pub fn ping(&self, timeout: Duration) -> Result<(), AdminError> {
        self.client.call_within(Ask::Ping(Empty {}), timeout)?;
        Ok(())
    }

    /// Opens another connection as the same user.
    pub(super) fn reconnect(&self, config: Config) -> Result<Self, AdminError> {
        match &self.credentials {
            Some(credentials) => Self::log_in(config, credentials.clone()),
            None => Ok(Self::connect(config)),
        }
    }

    pub(super) fn call(&self, ask: Ask) -> Result<Answer, AdminError> {
        Ok(self.client.call(ask)?)
    }

    pub(super) fn raw_status(&self) -> Result<Status, AdminError> {
        match self.call(Ask::Status(Empty {}))? {
            Answer::Status(status) => Ok(*status),
            _ => Err(AdminError::UNEXPECTED),
        }
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        // The ticket is stored nowhere, so the login ends even if the cluster cannot be told.
        let _told = !self.borrowed && self.client.is_logged_in() && self.client.log_out().is_ok();
    }
}

/// Returns the cluster identity that a configuration pins.
///
/// # Errors
/// For the configuration of an uninitialized cluster.
pub fn trust_of(config: &Config) -> Result<&Trust, AdminError> {
    let missing =
        || AdminError::Invalid("the configuration does not identify a cluster".to_owned());
    config.trust.as_ref().ok_or_else(missing)
}
