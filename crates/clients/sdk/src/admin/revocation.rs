//! A partitioned HSM may accept a deleted key or an old password until it reconnects.

use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{Ask, Empty};

use super::connection::Admin;
use super::error::AdminError;

impl Admin {
    /// Returns the HSMs that did not confirm the revocations made on this connection since the last call.
    #[must_use]
    pub fn take_unconfirmed(&self) -> Vec<HsmId> {
        self.client.take_unconfirmed()
    }

    /// Asks the cluster which HSMs have still not confirmed all revocations. Needs no login.
    ///
    /// # Errors
    /// If the cluster is unreachable or has no majority.
    pub fn poll_unconfirmed(&self) -> Result<Vec<HsmId>, AdminError> {
        self.call(Ask::Settle(Empty {}))?;
        Ok(self.take_unconfirmed())
    }
}
