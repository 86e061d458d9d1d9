//! Attested custody. Offers, challenges, evidence and accept lists are in the encodings of `casemate-evidence`.

use prost::Message;

use super::JoinRequest;

/// The public terms of a cluster under attested custody.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Custody {
    /// The customer's root CA, DER.
    #[prost(bytes = "vec", tag = "1")]
    pub trust_anchor: Vec<u8>,
    /// The signed list of accepted images and hosts.
    #[prost(bytes = "vec", tag = "2")]
    pub accept_list: Vec<u8>,
    /// SHA-256 of the cluster key's SubjectPublicKeyInfo; empty before that key exists.
    #[prost(bytes = "vec", tag = "3")]
    pub cluster_key_sha256: Vec<u8>,
}

/// The first HSM's statement that it generated the cluster key, and on what terms.
#[derive(Clone, PartialEq, Eq, Message)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Creation {
    /// The cluster key's SubjectPublicKeyInfo, DER.
    #[prost(bytes = "vec", tag = "1")]
    pub cluster_key: Vec<u8>,
    /// The only root CA that can initialize the cluster, DER.
    #[prost(bytes = "vec", tag = "2")]
    pub trust_anchor: Vec<u8>,
    /// The digest of the first accept list.
    #[prost(bytes = "vec", tag = "3")]
    pub accept_list_sha256: Vec<u8>,
    /// Whether the cluster is in FIPS mode.
    #[prost(bool, tag = "4")]
    pub fips_mode: bool,
    /// Whether it is a development cluster.
    #[prost(bool, tag = "5")]
    pub dev: bool,
    /// Whether public objects are visible without a login.
    #[prost(bool, tag = "6")]
    pub public_objects: bool,
    /// Whether activation needs no signature.
    #[prost(bool, tag = "7")]
    pub activation_open: bool,
    /// PBKDF2 rounds of passwords.
    #[prost(uint32, tag = "8")]
    pub password_rounds: u32,
    /// By the HSM's identity key, over [`crate::statements::creation`].
    #[prost(bytes = "vec", tag = "9")]
    pub signature: Vec<u8>,
}

/// A host's side of remote attestation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HostEvidence {
    /// What a verifier needs to challenge this host.
    #[prost(bytes = "vec", tag = "1")]
    pub offer: Vec<u8>,
    /// The response to the challenge; empty before there is one.
    #[prost(bytes = "vec", tag = "2")]
    pub evidence: Vec<u8>,
}

/// Asks a first HSM or an empty HSM for evidence.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Attest {
    /// The verifier's challenge; empty to get only the offer.
    #[prost(bytes = "vec", tag = "1")]
    pub challenge: Vec<u8>,
}

/// An HSM's evidence. It binds [`crate::statements::first_hsm`] or [`crate::statements::empty_hsm`].
#[derive(Clone, PartialEq, Message)]
pub struct Attested {
    /// The offer and the evidence.
    #[prost(message, optional, tag = "1")]
    pub host: Option<HostEvidence>,
    /// The HSM's id and public keys.
    #[prost(message, optional, tag = "2")]
    pub module: Option<JoinRequest>,
    /// Absent for an empty HSM.
    #[prost(message, optional, tag = "3")]
    pub creation: Option<Creation>,
}
