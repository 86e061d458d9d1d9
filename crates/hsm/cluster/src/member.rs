//! A member as Raft and the transport see it.

use serde::{Deserialize, Serialize};

/// A member's address and identity. It is stored in Raft's membership, so that the transport can authenticate peers
/// without the replicated state, which a new member lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its peer address, `host:port`.
    pub address: String,
    /// SHA-256 of the SubjectPublicKeyInfo of its identity key.
    pub identity: [u8; 32],
    /// Whether it is a witness, which serves no client and leads only to bring an HSM up to date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}
