//! The installation that a cluster is bound to, in the replicated state.
//!
//! The daemon authenticates the provider by TLS, against a file that the host controls. So every
//! operation that leads to keys (admission, escrow) is decided by this state instead: by the pinned
//! installation CA and by the join policy, which only the customer can change.

use casemate_crypto::{Hash, verify_spki};
use casemate_protocol::Error;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::messages::provider::ESCROW_RECIPIENT;
use casemate_protocol::messages::{JoinPolicy, Recipient};
use zeroize::Zeroizing;

use crate::state::State;

#[derive(Clone)]
pub(crate) struct Binding {
    /// The installation CA's SubjectPublicKeyInfo.
    pub(crate) authority: Vec<u8>,
    /// The provider's recipient of this cluster's backups.
    pub(crate) escrow_key: Vec<u8>,
    /// In a service cluster: the seed of each rotated escrow key, oldest first.
    pub(crate) escrow_seeds: Vec<Zeroizing<[u8; 32]>>,
    pub(crate) service: bool,
    /// Set before the final backup; users can no longer write.
    pub(crate) closed: bool,
    /// Set during a hand-over. Users cannot write, as with `closed`, but a hand-over can be
    /// cancelled.
    pub(crate) paused: bool,
}

impl Binding {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        let flags = [u8::from(self.service), u8::from(self.closed) | (u8::from(self.paused) << 1)];
        writer.bytes(&self.authority).bytes(&self.escrow_key).fixed(&flags);
        for seed in &self.escrow_seeds {
            writer.fixed(seed);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let authority = reader.bytes()?.to_vec();
        let escrow_key = reader.bytes()?.to_vec();
        let [service, writes]: [u8; 2] = reader.fixed()?;
        let service = service == 1;
        let closed = writes & 1 != 0;
        let paused = writes & 2 != 0;
        let mut escrow_seeds = Vec::new();
        while !reader.is_at_end() {
            escrow_seeds.push(Zeroizing::new(reader.fixed()?));
        }
        Ok(Self { authority, escrow_key, escrow_seeds, service, closed, paused })
    }

    pub(crate) fn escrow_generation(&self) -> u32 {
        u32::try_from(self.escrow_seeds.len()).unwrap_or(u32::MAX)
    }

    /// Returns the binding as a backup stores it, so that a restored cluster accepts writes again.
    pub(crate) fn for_backup(&self) -> Self {
        Self { closed: false, paused: false, ..self.clone() }
    }
}

pub(crate) fn is_managed(state: &State) -> bool {
    let cluster = state.cluster.as_ref();
    cluster.is_some_and(|cluster| cluster.settings.join_policy == JoinPolicy::Managed)
}

pub(crate) fn is_service(state: &State) -> bool {
    state.provider.as_ref().is_some_and(|binding| binding.service)
}

/// Returns the customer's backup recipients and, under managed custody, the escrow key.
pub(crate) fn backup_recipients(state: &State) -> Vec<Recipient> {
    let customers = state.cluster.iter().flat_map(|cluster| cluster.recipients.iter().cloned());
    let escrow = state.provider.as_ref().filter(|_| is_managed(state)).map(|binding| Recipient {
        name: ESCROW_RECIPIENT.to_owned(),
        key: binding.escrow_key.clone(),
    });
    customers.chain(escrow).collect()
}

/// Checks a signature by the pinned installation CA.
pub(crate) fn check_signature(
    state: &State,
    statement: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let binding = state.provider.as_ref().ok_or(Error::ProviderMissing)?;
    verify_spki(&binding.authority, Hash::Sha256, statement, signature)
        .map_err(|_error| Error::ProviderSignatureInvalid)
}
