//! What the provider port of a pool host adds to [`provider`](super::provider).
//!
//! A frame to such a host is a [`provider::Request`](super::provider::Request) followed by a
//! [`Request`]. Their field numbers are disjoint, so each is decoded from the whole frame.

use prost::{Message, Oneof};

use super::{Custody, Empty};

/// The name under which a host reports data whose claim is missing or corrupt.
pub const UNIDENTIFIED: &str = "unidentified";

/// Bytes of the largest claim.
pub const CLAIM_BYTES_MAX: usize = 256 << 10;

/// Where the service that unseals a machine keeps its last test of the bindings, for the machine's
/// hosts. It is overwritten in place, because a host opens it before entering its sandbox.
pub const SEAL_REPORT_FILE: &str = "/run/casemate-secrets/.report-for-hosts.json";

/// The part of a frame that asks about the machine's seal.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SealRequest {
    /// Asks for the content of [`SEAL_REPORT_FILE`], which is empty on a machine without a seal.
    #[prost(bool, tag = "130")]
    pub report: bool,
}

/// The part of a frame that concerns the host.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The name of the claim that the frame is meant for, so that a late request cannot reach the
    /// host's next cluster. Of the host's operations, only [`Operation::Stop`] needs it.
    #[prost(string, tag = "100")]
    pub claim: String,
    /// Absent if the frame has a provider's operation.
    #[prost(oneof = "Operation", tags = "101, 102, 103, 104")]
    pub operation: Option<Operation>,
}

/// What a provider can ask of a host.
#[derive(Clone, PartialEq, Oneof)]
pub enum Operation {
    /// Answered by [`Host`].
    #[prost(message, tag = "101")]
    Describe(Empty),
    /// Claims a free host, or starts the daemon of the same claim.
    #[prost(message, boxed, tag = "102")]
    Claim(Box<Claim>),
    /// Stops the daemon until the claim is repeated. Its data is kept.
    #[prost(message, tag = "103")]
    Stop(Empty),
    /// Tests a claim, and changes nothing. The test fails if a free host would refuse the claim.
    #[prost(message, boxed, tag = "104")]
    Check(Box<Claim>),
}

/// Assigns a host to a cluster, until it is zeroized.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Claim {
    /// A DNS label that is never reused.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The provider's id of the cluster, also a DNS label.
    #[prost(string, tag = "2")]
    pub cluster: String,
    /// The owning account; empty for a service cluster.
    #[prost(string, tag = "3")]
    pub account: String,
    /// The failure domain.
    #[prost(string, tag = "4")]
    pub zone: String,
    /// Whether the daemon is a witness.
    #[prost(bool, tag = "5")]
    pub witness: bool,
    /// Seals the secrets at rest, and is never stored. Empty for a host that seals them itself.
    #[prost(bytes = "vec", tag = "6")]
    pub passphrase: Vec<u8>,
    /// What the daemon does without data. A free host requires it.
    #[prost(oneof = "Start", tags = "7, 8, 9")]
    pub start: Option<Start>,
    /// Present for a cluster under attested custody. A free host refuses an accept list that does
    /// not cover the host. The list may be empty, except with [`Start::Create`].
    #[prost(message, optional, tag = "20")]
    pub custody: Option<Custody>,
}

impl std::fmt::Debug for Claim {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Claim({:?} of {:?})", self.name, self.cluster)
    }
}

/// How a daemon gets its cluster.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Start {
    /// The daemon creates a cluster.
    #[prost(message, tag = "7")]
    Create(Create),
    /// The daemon asks a cluster's members to admit it.
    #[prost(message, tag = "8")]
    Join(Join),
    /// The daemon waits for a backup.
    #[prost(message, tag = "9")]
    Restore(Empty),
}

/// The settings of a new cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Create {
    /// Whether only approved mechanisms are allowed.
    #[prost(bool, tag = "1")]
    pub fips_mode: bool,
    /// Whether activation needs no signature by the customer.
    #[prost(bool, tag = "2")]
    pub activation_open: bool,
}

/// The cluster to join.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Join {
    /// The peer addresses of its HSMs.
    #[prost(string, repeated, tag = "1")]
    pub addresses: Vec<String>,
}

/// What a host reports about itself.
#[derive(Clone, PartialEq, Message)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the message")]
pub struct Host {
    /// Its claim, without the passphrase; absent in standby.
    #[prost(message, optional, tag = "1")]
    pub claim: Option<Claim>,
    /// Whether the claim's daemon runs.
    #[prost(bool, tag = "2")]
    pub running: bool,
    /// Whether its disk holds a cluster's secrets.
    #[prost(bool, tag = "3")]
    pub has_keys: bool,
    /// Why the claim's daemon failed or declines an accept list; empty if neither holds.
    #[prost(string, tag = "4")]
    pub failure: String,
    /// Whether it serves attested clusters, and no others.
    #[prost(bool, tag = "5")]
    pub attested: bool,
    /// Whether claims must bring a passphrase. If not, they must bring none.
    #[prost(bool, tag = "6")]
    pub needs_passphrase: bool,
    /// The daemon's release.
    #[prost(string, tag = "7")]
    pub version: String,
    /// SHA-256 of its pool key's SubjectPublicKeyInfo; empty without a pool key.
    #[prost(bytes = "vec", tag = "8")]
    pub pool_key_sha256: Vec<u8>,
    /// SHA-256 of each public key that its root has named as a recipient of backups.
    #[prost(bytes = "vec", repeated, tag = "9")]
    pub recipients_sha256: Vec<Vec<u8>>,
}
