//! Validates entries and snapshots from peers before they reach the log or the disk, concurrently with `apply`.
//!
//! Invariant: a leader without the cluster's secrets, such as a compromised witness, cannot make this HSM store a
//! forged command, install an older state, or accept a member that was never admitted. The first would halt the HSM
//! ([`crate::apply::Applier::unreadable`]), the second would undo acknowledged writes, and the third would add a vote.
//! It holds as long as the daemon stores only what passes here: commands and snapshots must unseal under the cluster's
//! keys, a snapshot's index must be at least the published one, and each member must appear in the state or in a sealed
//! admission.

use std::io;
use std::sync::Arc;

use casemate_crypto::digest;
use casemate_protocol::messages::provider::Change as ProviderChange;

use crate::commands::custody::CustodyChange;
use crate::commands::masking::MaskingChange;
use crate::commands::members::MemberChange;
use crate::commands::provider::may_admit;
use crate::commands::{Change, Command};
use crate::runtime::shared::Shared;
use crate::state::State;
use crate::state::masking::Renewed;
use crate::state::snapshot::{InstallError, read_snapshot};

/// Checks data from peers without changing the replicated state.
pub struct Validator(Arc<Shared>);

/// A member's Raft node id, and the SHA-256 of its identity key.
pub type NumberedIdentity = (u64, [u8; 32]);

/// Whether a member was ever admitted. True while the state is empty, because there is nothing to check against.
fn was_ever_admitted(state: &State, (node, identity): &NumberedIdentity) -> bool {
    state.cluster.is_none() || state.members.was_ever_admitted(*node, identity)
}

impl Validator {
    pub(crate) const fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    /// Whether a command unseals and decodes. A command that does not would halt every HSM that
    /// applies it.
    #[must_use]
    pub fn opens(&self, entry: &[u8]) -> bool {
        self.open(entry).is_some()
    }

    /// Unseals a command. A key rotation can arrive in the same batch as commands sealed under the new key, so that key
    /// is kept for validating them.
    fn open(&self, entry: &[u8]) -> Option<Command> {
        let unapplied_keys = self.0.unapplied_keys.load_full();
        let opened = Command::open(&self.0.keyring(), entry).ok();
        let opened = opened
            .or_else(|| Command::open(&unapplied_keys.as_ref()?.keyring, entry).ok())
            .map(|opened| opened.command)?;

        if let Change::Masking(MaskingChange::Renew(renewal)) = &opened.change {
            let known =
                unapplied_keys.map_or_else(|| self.0.secrets(), |it| Arc::clone(&it.secrets));
            if known.masking_version() < renewal.version {
                self.0.unapplied_keys.store(Renewed::by(renewal, &known).map(Arc::new));
            }
        }
        Some(opened)
    }

    /// Whether a member was ever admitted, according to the published state.
    #[must_use]
    pub fn knows(&self, member: &NumberedIdentity) -> bool {
        was_ever_admitted(&self.0.state.load().state, member)
    }

    /// If the entry admits a member, returns the SHA-256 of that member's identity key.
    #[must_use]
    pub fn admitted_identity(&self, entry: &[u8]) -> Option<[u8; 32]> {
        let request = match self.open(entry)?.change {
            Change::Member(MemberChange::Admit(admission)) => admission.request?,
            Change::Provider(change) => {
                let ProviderChange::AddHsm(admission) = *change else { return None };
                // Earlier releases also logged the admissions that the custody forbids.
                may_admit(&self.0.state.load().state).ok()?;
                admission.request?
            }
            Change::Custody(change) => {
                let CustodyChange::Admit(request, _) = *change else { return None };
                *request
            }
            Change::Lifecycle(_)
            | Change::User(_)
            | Change::LogOut { .. }
            | Change::Objects(_)
            | Change::Member(_)
            | Change::Masking(_)
            | Change::Mtls(_)
            | Change::Zeroize
            | Change::Replica(_)
            | Change::Recipients(_)
            | Change::Certificate(_)
            | Change::AuditExported(_)
            | Change::Refused(_)
            | Change::UsageCounters(_)
            | Change::Discarded(_)
            | Change::Quorum(_) => return None,
        };
        Some(digest::sha256(&[&request.identity]))
    }

    /// Checks that a snapshot is complete, belongs to this cluster, is no older than the published state, and has
    /// admitted all of `members`.
    ///
    /// # Errors
    /// [`InstallError`] names the check that failed.
    pub fn check(
        &self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
        members: &[NumberedIdentity],
    ) -> Result<(), InstallError> {
        let (state, _) = read_snapshot(self.0.keyring(), &self.0.secrets(), chunks)?;

        let found = state.index;
        let known = self.0.state.load().state.index;
        if found < known {
            return Err(InstallError::Older { found: found.0, known: known.0 });
        }

        if members.iter().all(|member| was_ever_admitted(&state, member)) {
            Ok(())
        } else {
            Err(InstallError::Strangers)
        }
    }
}
