//! Replication of keys and users between clones of a cluster.

use prost::{Message, Oneof};

use super::NamedUser;

/// Asks for an encrypted copy that only one clone of this cluster can import.
#[derive(Clone, PartialEq, Message)]
pub struct ExportReplica {
    /// The incarnation of the clone (16 bytes).
    #[prost(bytes = "vec", tag = "1")]
    pub destination: Vec<u8>,
    /// What is copied.
    #[prost(oneof = "ReplicaSubject", tags = "2, 3")]
    pub subject: Option<ReplicaSubject>,
}

/// See [`ExportReplica`].
#[derive(Clone, PartialEq, Oneof)]
pub enum ReplicaSubject {
    /// The token object with this number.
    #[prost(uint64, tag = "2")]
    Key(u64),
    /// A user, with their password verifier and public keys.
    #[prost(message, tag = "3")]
    User(NamedUser),
}
