//! The audit log, for whoever holds a copy of it: an HSM is not needed to see that nothing is missing and nothing was changed.

use std::time::Duration;

use casemate_crypto::{Hash, digest, verify_spki};
use casemate_protocol::messages::{AuditEntry, AuditHead};
use casemate_protocol::statements;

use crate::config::Trust;
use crate::trust::signer;

/// Why a log is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// Entries are left out, or in another order.
    #[error("entry {wanted} is missing: found entry {found} instead")]
    Missing {
        /// The number of the next entry.
        wanted: u64,
        /// The number that is there.
        found: u64,
    },
    /// The signed head is that of other entries.
    #[error("the entries up to {0} do not match the cluster's signature: at least one was changed")]
    Changed(u64),
    /// Another cluster's key signed it, or none.
    #[error("the head of the log is not signed by this cluster: {0}")]
    OtherCluster(String),
}

/// The chain over the entries that were read so far ([`statements::audit_entry`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    /// The number of the last entry.
    pub number: u64,
    /// The head behind it.
    pub head: [u8; 32],
}

impl Chain {
    /// Adds the next entry.
    ///
    /// # Errors
    /// [`AuditError::Missing`] if it is not the next one.
    pub fn add(&mut self, entry: &AuditEntry) -> Result<(), AuditError> {
        let wanted = self.number.saturating_add(1);
        if entry.number != wanted {
            return Err(AuditError::Missing { wanted, found: entry.number });
        }
        self.head = digest::sha256(&[&statements::audit_entry(&self.head, entry)]);
        self.number = wanted;
        Ok(())
    }

    /// Checks that the cluster signed exactly the entries that were read.
    ///
    /// # Errors
    /// [`AuditError::Changed`], [`AuditError::OtherCluster`].
    pub fn confirm(&self, head: &AuditHead, trust: &Trust) -> Result<(), AuditError> {
        // By the time at which it was signed: a log outlives certificates.
        let then = Duration::from_millis(head.time_ms);
        let (cluster, key) =
            signer(trust, &head.certificate, then).map_err(AuditError::OtherCluster)?;
        let statement = statements::audit_head(cluster, head);
        verify_spki(&key, Hash::Sha256, &statement, &head.signature)
            .map_err(|_error| AuditError::OtherCluster("invalid signature".to_owned()))?;
        let same = head.number == self.number && head.sha256 == self.head;
        if same { Ok(()) } else { Err(AuditError::Changed(self.number)) }
    }
}
