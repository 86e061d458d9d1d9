//! Verifies an exported audit log: a hash chain whose head the cluster signs.

use std::time::Duration;

use casemate_crypto::{Hash, digest, verify_spki};
use casemate_protocol::messages::{AuditEntry, AuditHead};
use casemate_protocol::statements;

use crate::config::Trust;
use crate::trust::signer;

/// Why a log fails verification.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// Entries are missing or reordered.
    #[error("entry {wanted} is missing: found entry {found} instead")]
    Missing {
        /// The expected entry number.
        wanted: u64,
        /// The number that was found.
        found: u64,
    },
    /// The signed head does not match the entries.
    #[error("the entries up to {0} do not match the cluster's signature: at least one was changed")]
    Changed(u64),
    /// The head is not signed by this cluster.
    #[error("the head of the log is not signed by this cluster: {0}")]
    OtherCluster(String),
}

/// The hash chain over the entries read so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    /// The number of the last entry.
    pub number: u64,
    /// The chain's hash after that entry.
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
        // Validated at the time of signing, because a log outlives certificates.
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
