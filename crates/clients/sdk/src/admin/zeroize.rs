//! Erasing a cluster.

use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::Ask;

use super::connection::Admin;
use super::error::AdminError;
use super::status::Member;

impl Admin {
    /// Makes every HSM erase its keys and exit. Only a backup can bring them back.
    ///
    /// Returns the members that keep their data: the witness, and HSMs that did not confirm.
    ///
    /// # Errors
    /// If the caller is not an admin, `cluster` is another cluster's id, or a provider hosts the cluster.
    pub fn zeroize(&self, cluster: ClusterId) -> Result<Vec<Member>, AdminError> {
        let mut members = self.status()?.members;
        self.call(Ask::Zeroize(cluster.as_bytes().to_vec()))?;
        self.client.forget_log_in();
        let unconfirmed = self.take_unconfirmed();
        members.retain(|member| member.witness || unconfirmed.contains(&member.id));
        Ok(members)
    }
}
