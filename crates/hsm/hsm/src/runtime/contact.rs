//! Contact with the majority, and what it means for revocation.
//!
//! An HSM is *in contact* while it holds a read lease from the leader. Invariant: an HSM in contact has applied every
//! acknowledged revocation, meaning a write for which [`Change::revokes`](crate::commands::Change::revokes) is true.
//! The daemon delays the reply to such a write until every lease holder has applied it
//! ([`Leaves::Settled`](super::outcome::Leaves::Settled)), and a request samples its contact *before* it loads the
//! state.
//!
//! An HSM without contact may still hold a key that was destroyed. If the cluster or the key is strict, the key is not
//! used. Otherwise existing logins may use it up to the isolation limit, because such use stops when the HSM catches
//! up. Requests whose result would outlive the key, such as copying it or wrapping a token key, need the leader's
//! confirmation first.

/// Whether an HSM is in contact with the majority of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It holds a read lease: a state loaded afterwards includes every acknowledged revocation.
    Held,
    /// It has no lease.
    Lost {
        /// Milliseconds since contact was lost.
        ms: u64,
    },
}

impl Contact {
    /// Whether the HSM is in contact.
    #[must_use]
    pub const fn is_held(self) -> bool {
        matches!(self, Self::Held)
    }
}

/// The daemon's callback that reports the current contact.
pub(crate) type AskContact = dyn Fn() -> Contact + Send + Sync;
