//! The cluster's policy for client certificates.

use prost::{Message, Oneof};

/// The CAs that may issue client certificates, and whether clients need one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MtlsPolicy {
    /// In order of registration.
    #[prost(message, repeated, tag = "1")]
    pub trust_anchors: Vec<TrustAnchor>,
    /// Whether connections without a trusted certificate are refused.
    #[prost(bool, tag = "2")]
    pub enforced: bool,
    /// The highest reference assigned so far. References are never reused.
    #[prost(uint64, tag = "3")]
    pub last_reference: u64,
}

/// One or more CA certificates that are registered and removed together.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrustAnchor {
    /// Identifies the anchor in the cluster.
    #[prost(uint64, tag = "1")]
    pub reference: u64,
    /// Concatenated DER.
    #[prost(bytes = "vec", tag = "2")]
    pub certificates: Vec<u8>,
}

/// Changes the [`MtlsPolicy`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeMtls {
    /// What changes.
    #[prost(oneof = "MtlsChange", tags = "1, 2, 3")]
    pub change: Option<MtlsChange>,
}

/// See [`ChangeMtls`].
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum MtlsChange {
    /// Adds a trust anchor with these certificates (concatenated DER).
    #[prost(bytes, tag = "1")]
    Register(Vec<u8>),
    /// Removes the trust anchor with this reference.
    #[prost(uint64, tag = "2")]
    Deregister(u64),
    /// Turns enforcement on or off.
    #[prost(bool, tag = "3")]
    Enforce(bool),
}
