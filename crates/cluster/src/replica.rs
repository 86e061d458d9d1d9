//! What Raft drives: the module's state, as far as the log is concerned.

use std::io;
use std::sync::Arc;

use crate::hooks;
use crate::storage::record;

/// The chunks of a snapshot.
pub type Chunks = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// A snapshot: begins its chunks anew each time that it is called.
pub type Snapshot = Box<dyn Fn() -> Chunks + Send + Sync>;

/// A state that is changed by the entries of a log, in order. Entries and chunks are opaque to the cluster.
pub trait Replica: Send + 'static {
    /// Whether it is a witness, which has no state and opens nothing.
    fn is_witness(&self) -> bool {
        false
    }
    /// Applies one entry, and returns the reply for the one who proposed it. The same entries give the same state.
    ///
    /// # Errors
    /// [`ReplicaError`] if the entry cannot be read: to go on without it would be to lose it.
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Vec<u8>, ReplicaError>;
    /// Returns the index of the last entry that was applied; 0 for none. Entries are counted without gaps.
    fn index(&self) -> u64;
    /// Returns a hash over all entries that were applied, in their order; always the same where nobody compares.
    fn head(&self) -> [u8; 32] {
        [0; 32]
    }
    /// Whether the entry that could not be read last is of a newer version.
    fn met_newer(&self) -> bool {
        false
    }
    /// Returns the version of what its snapshots hold, from 1 on: it is in the header of their files, so that an older build refuses them by
    /// name.
    fn format(&self) -> u32 {
        record::VERSION
    }
    /// Shows the state to readers; called after each batch.
    fn publish(&mut self);
    /// Takes a snapshot: cheap to take, written chunk by chunk while entries are applied, and again if a disk is full.
    fn snapshot(&self) -> Snapshot;
    /// Puts a snapshot in place of the state.
    ///
    /// # Errors
    /// [`ReplicaError`]; the state is then as before.
    fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), ReplicaError>;
    /// Returns what looks at things of other members before they are taken.
    fn examiner(&self) -> Arc<dyn Validator> {
        Arc::new(AcceptAll)
    }
}

/// Looks at what another member sent, while the replica goes on: what cannot be read must get neither into the log nor onto the disk. A
/// witness that lies can lead, and what nobody opens would stop every HSM that has it in its log, for good.
pub trait Validator: Send + Sync {
    /// Whether an entry opens.
    fn opens(&self, entry: &[u8]) -> bool;
    /// Whether a member of this number and identity was ever let in, as far as the state has come.
    fn knows(&self, node: u64, identity: &[u8; 32]) -> bool;
    /// Returns the identity of the member that an entry lets in, if it does.
    fn lets_in(&self, entry: &[u8]) -> Option<[u8; 32]>;
    /// Checks that a snapshot could be installed, and that whoever is a member by it was let in.
    ///
    /// # Errors
    /// [`ReplicaError`].
    fn check(
        &self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
        members: &[(u64, [u8; 32])],
    ) -> Result<(), ReplicaError>;
}

/// For a replica whose entries are nobody's secret, or that cannot tell.
struct AcceptAll;

impl Validator for AcceptAll {
    fn opens(&self, _entry: &[u8]) -> bool {
        true
    }

    fn knows(&self, _node: u64, _identity: &[u8; 32]) -> bool {
        true
    }

    fn lets_in(&self, _entry: &[u8]) -> Option<[u8; 32]> {
        None
    }

    fn check(
        &self,
        _chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
        _members: &[(u64, [u8; 32])],
    ) -> Result<(), ReplicaError> {
        Ok(())
    }
}

impl Validator for casemate_hsm::Validator {
    fn opens(&self, entry: &[u8]) -> bool {
        Self::opens(self, entry)
    }

    fn knows(&self, node: u64, identity: &[u8; 32]) -> bool {
        Self::knows(self, &(node, *identity))
    }

    fn lets_in(&self, entry: &[u8]) -> Option<[u8; 32]> {
        Self::admitted_identity(self, entry)
    }

    fn check(
        &self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
        members: &[(u64, [u8; 32])],
    ) -> Result<(), ReplicaError> {
        Self::check(self, chunks, members).map_err(|error| ReplicaError(error.to_string()))
    }
}

/// Why a snapshot cannot be installed, or an entry not be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaError(pub String);

impl Replica for casemate_hsm::Applier {
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Vec<u8>, ReplicaError> {
        let before = self.unreadable();
        let reply = Self::apply(self, index, entry);
        if self.wants_masking_key() {
            hooks::pass("masking-key-wanted");
        }
        if self.has_new_masking_key() {
            hooks::pass("masking-key-opened");
        }
        if self.unreadable() == before {
            Ok(reply)
        } else if Self::met_newer(self) {
            Err(ReplicaError(format!(
                "command {index} was written by a newer version: upgrade this HSM"
            )))
        } else {
            Err(ReplicaError(format!(
                "command {index} cannot be decrypted with this HSM's secrets"
            )))
        }
    }

    fn index(&self) -> u64 {
        Self::index(self)
    }

    fn head(&self) -> [u8; 32] {
        Self::head(self)
    }

    fn met_newer(&self) -> bool {
        Self::met_newer(self)
    }

    fn format(&self) -> u32 {
        record::VERSION.saturating_add(self.feature_level())
    }

    fn publish(&mut self) {
        let renewed = self.has_new_masking_key();
        Self::publish(self);
        if renewed {
            hooks::pass("masking-key-used");
        }
    }

    fn snapshot(&self) -> Snapshot {
        Self::snapshot(self)
    }

    fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), ReplicaError> {
        Self::install(self, chunks).map_err(|error| ReplicaError(error.to_string()))
    }
    fn examiner(&self) -> Arc<dyn Validator> {
        Arc::new(Self::validator(self))
    }
}
