//! The provider port (2225). Its requests are a separate type, so they cannot name a key or a user.

use prost::{Message, Oneof};

use super::{AddHsm, Custody, Empty, Initialize, JoinRequest, RemoveHsm, Restore, Status};

/// The name under which backups list the installation's escrow key.
pub const ESCROW_RECIPIENT: &str = "provider escrow";

/// SHA-256 of a recipient's public key for which no private key has ever been known. It replaces
/// unwanted recipients, because a cluster's list cannot be emptied.
pub const NO_RECIPIENT_SHA256: [u8; 32] = [
    0x01, 0x0e, 0xd2, 0x94, 0xf5, 0xba, 0x0d, 0x7b, 0x73, 0x47, 0x7b, 0x60, 0xe7, 0x19, 0x33, 0xb2,
    0x4c, 0xad, 0x2a, 0x20, 0x34, 0x44, 0xe9, 0xe9, 0xba, 0x81, 0xb7, 0xd4, 0x94, 0xd4, 0x52, 0x64,
];

/// The context under which exported escrow seeds are sealed.
pub const ESCROW_SEEDS_CONTEXT: &[u8] = b"casemate/escrow-seeds/v1";

/// Bytes of one wrapped escrow seed.
pub const WRAPPED_SEED_BYTES: usize = 40;

/// Bytes of the largest request or reply: one backup record and its envelope.
pub const MESSAGE_BYTES_MAX: usize = 9 << 20;

/// One request. It is answered by a [`Reply`](super::Reply).
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The operation.
    #[prost(oneof = "Operation", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub operation: Option<Operation>,
}

/// Everything that a provider can ask of an HSM.
#[derive(Clone, PartialEq, Oneof)]
pub enum Operation {
    /// Answered by [`Health`].
    #[prost(message, tag = "1")]
    Health(Empty),
    /// Answered by the cluster's CSR.
    #[prost(message, tag = "2")]
    Csr(Empty),
    /// Installs the certificate that the customer issued.
    #[prost(message, tag = "3")]
    Initialize(Initialize),
    /// A replicated write.
    #[prost(message, boxed, tag = "4")]
    Write(Box<Write>),
    /// Answered by one record of an encrypted backup.
    #[prost(message, tag = "5")]
    BackUp(BackUp),
    /// Shows an empty HSM the header record of a backup that only the customer can unlock.
    #[prost(bytes, tag = "6")]
    OfferBackup(Vec<u8>),
    /// Sends one backup record to an empty HSM.
    #[prost(message, tag = "7")]
    Restore(Restore),
    /// Erases the HSM's data directory and ends its process.
    #[prost(message, tag = "8")]
    Zeroize(Empty),
    /// Answered by the next [`DrilledKeys`] of the drill that an empty HSM finished last.
    #[prost(message, tag = "9")]
    ListDrilled(ListDrilled),
    /// Carries a backup's header record. Answered by the number of an [`Ancestry`].
    #[prost(bytes, tag = "10")]
    CompareBackup(Vec<u8>),
    /// Exports a service cluster's escrow seeds for the clone with this incarnation. Each seed is
    /// wrapped for that clone. Together they are sealed for the recipient of the cluster's backups,
    /// which contain the seeds anyway.
    #[prost(bytes, tag = "11")]
    ExportEscrowSeeds(Vec<u8>),
    /// Like [`Change::RotateEscrowKey`], with a wrapped seed from [`Self::ExportEscrowSeeds`].
    /// Answered by a number if the cluster has that seed already.
    #[prost(message, tag = "12")]
    ImportEscrowSeed(RotateEscrowKey),
}

/// The part of a frame that concerns the pool key. Its field numbers are disjoint from those of
/// [`Request`]. It is no part of a [`Write`], because it never enters the log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PoolRequest {
    /// The pool key's signature for the frame's write. An admission and a rewrap need the
    /// [`Health::pool_signature`] of their HSM, and a new escrow key needs an approval.
    #[prost(bytes = "vec", tag = "140")]
    pub signature: Vec<u8>,
    /// In a frame without an operation: one of this service cluster's escrow keys. Answered by the
    /// pool key's signature over [`crate::statements::escrow_succession`] from there to the newest.
    #[prost(bytes = "vec", tag = "141")]
    pub approve_successor_of: Vec<u8>,
}

/// Whether a cluster has every write of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ancestry {
    /// The backup is of another incarnation, or too old to tell.
    Unknown = 0,
    /// The cluster was once in the backup's state.
    Ancestor = 1,
    /// The cluster never was in the backup's state: the cluster has been rolled back, or the backup
    /// is of a copy.
    Diverged = 2,
}

/// A replicated write. Each is entered in the cluster's audit log.
#[derive(Clone, PartialEq, Message)]
pub struct Write {
    /// The change.
    #[prost(oneof = "Change", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10")]
    pub change: Option<Change>,
}

/// What a provider can change.
#[derive(Clone, PartialEq, Oneof)]
pub enum Change {
    /// Pins the installation. Accepted once, before the cluster is initialized.
    #[prost(message, tag = "1")]
    Bind(Bind),
    /// Replaces the pinned installation CA.
    #[prost(message, tag = "2")]
    RotateAuthority(RotateAuthority),
    /// Admits an HSM by the installation CA's signature. Managed custody only.
    #[prost(message, tag = "3")]
    AddHsm(AddHsm),
    /// Removes an HSM.
    #[prost(message, tag = "4")]
    RemoveHsm(RemoveHsm),
    /// Raises the feature level to the given one.
    #[prost(uint32, tag = "5")]
    RaiseFeatureLevel(u32),
    /// Ends all writes by users, so that a final backup misses none.
    #[prost(message, tag = "6")]
    Close(Empty),
    /// Answered by a backup's key, encrypted for the target HSM. Service clusters only.
    #[prost(message, tag = "7")]
    Rewrap(Rewrap),
    /// Replaces the recipient that [`Bind::escrow_key`] named.
    #[prost(message, tag = "8")]
    RotateRecipient(RotateRecipient),
    /// Generates the next escrow key. Service clusters only.
    #[prost(message, tag = "9")]
    RotateEscrowKey(RotateEscrowKey),
    /// Like [`Self::Close`], until it is sent with `false`.
    #[prost(bool, tag = "10")]
    PauseWrites(bool),
}

/// Ties a new cluster to its installation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Bind {
    /// The installation CA's SubjectPublicKeyInfo, DER.
    #[prost(bytes = "vec", tag = "1")]
    pub authority: Vec<u8>,
    /// The backup recipient that is in effect under managed custody.
    #[prost(bytes = "vec", tag = "2")]
    pub escrow_key: Vec<u8>,
    /// Whether the cluster starts under managed custody.
    #[prost(bool, tag = "3")]
    pub managed: bool,
    /// Whether this is a service cluster, which holds the escrow key of other clusters.
    #[prost(bool, tag = "4")]
    pub service: bool,
}

/// The next installation CA.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RotateAuthority {
    /// Its SubjectPublicKeyInfo, DER.
    #[prost(bytes = "vec", tag = "1")]
    pub authority: Vec<u8>,
    /// The pinned CA's signature over [`crate::statements::authority_rotation`].
    #[prost(bytes = "vec", tag = "2")]
    pub signature: Vec<u8>,
}

/// The provider's next recipient of a cluster's backups.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RotateRecipient {
    /// The public key: ML-KEM-768, then X25519.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// The installation CA's signature over [`crate::statements::recipient_rotation`].
    #[prost(bytes = "vec", tag = "2")]
    pub signature: Vec<u8>,
}

/// Asks a service cluster for its next escrow key.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct RotateEscrowKey {
    /// One more than [`Health::escrow_generation`].
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The installation CA's signature over [`crate::statements::escrow_rotation`].
    #[prost(bytes = "vec", tag = "2")]
    pub signature: Vec<u8>,
    /// Generated by the HSM for its log. A value in a [`Write`] is discarded.
    #[prost(bytes = "vec", tag = "3")]
    pub seed: Vec<u8>,
}

impl std::fmt::Debug for RotateEscrowKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "RotateEscrowKey({})", self.generation)
    }
}

/// Asks for a page of the keys that a drill tested.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListDrilled {
    /// The drill's [`Restore::restoration`].
    #[prost(bytes = "vec", tag = "1")]
    pub restoration: Vec<u8>,
    /// The number of the last key on the previous page.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}

/// A page of keys in order of their numbers. An empty page ends the list.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DrilledKeys {
    /// Always empty for a cluster under customer custody.
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<DrilledKey>,
}

/// A key that a drill tested.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DrilledKey {
    /// The key's reference.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// `CKA_LABEL`.
    #[prost(bytes = "vec", tag = "2")]
    pub label: Vec<u8>,
    /// `CKA_ID`.
    #[prost(bytes = "vec", tag = "3")]
    pub id: Vec<u8>,
    /// Whether it passed the test.
    #[prost(bool, tag = "4")]
    pub works: bool,
}

/// Asks for the key of an escrowed backup on behalf of an empty HSM.
#[derive(Clone, PartialEq, Message)]
pub struct Rewrap {
    /// The backup's header record.
    #[prost(bytes = "vec", tag = "1")]
    pub header: Vec<u8>,
    /// The HSM that will restore the backup.
    #[prost(message, optional, tag = "2")]
    pub target: Option<JoinRequest>,
    /// The installation CA's signature over [`crate::statements::restore`].
    #[prost(bytes = "vec", tag = "3")]
    pub signature: Vec<u8>,
}

/// Asks for one record of a backup.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackUp {
    /// The id from the first record; empty to start a backup.
    #[prost(bytes = "vec", tag = "1")]
    pub backup: Vec<u8>,
    /// The record's number, from 0.
    #[prost(uint64, tag = "2")]
    pub piece: u64,
    /// Backs up this HSM's replica without asking the majority.
    #[prost(bool, tag = "3")]
    pub local: bool,
    /// See [`super::BackUp::after`].
    #[prost(bytes = "vec", tag = "4")]
    pub after: Vec<u8>,
}

/// A daemon's startup stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// The daemon is loading its state.
    Starting = 0,
    /// The daemon waits for admission or for the cluster's state.
    Joining = 1,
    /// The daemon waits for a backup.
    Empty = 2,
    /// The daemon is an HSM or the witness of a cluster.
    Member = 3,
}

/// What a daemon reports to its provider.
#[derive(Clone, PartialEq, Message)]
pub struct Health {
    /// The daemon's stage.
    #[prost(enumeration = "Stage", tag = "1")]
    pub stage: i32,
    /// The daemon's id and public keys; absent while it is starting.
    #[prost(message, optional, tag = "2")]
    pub identity: Option<JoinRequest>,
    /// The cluster's status; absent for a witness.
    #[prost(message, optional, tag = "3")]
    pub status: Option<Status>,
    /// The pinned installation CA's SubjectPublicKeyInfo; empty before [`Bind`].
    #[prost(bytes = "vec", tag = "4")]
    pub authority: Vec<u8>,
    /// Whether the cluster is under managed custody.
    #[prost(bool, tag = "5")]
    pub managed: bool,
    /// Whether [`Change::Close`] took effect.
    #[prost(bool, tag = "6")]
    pub closed: bool,
    /// Whether this HSM is in contact with the majority.
    #[prost(bool, tag = "7")]
    pub has_majority: bool,
    /// The cluster key's SubjectPublicKeyInfo, which verifies backups.
    #[prost(bytes = "vec", tag = "8")]
    pub cluster_key: Vec<u8>,
    /// The public half of the escrow key that a service cluster holds.
    #[prost(bytes = "vec", tag = "9")]
    pub escrow_key: Vec<u8>,
    /// How often a service cluster's escrow key was rotated.
    #[prost(uint32, tag = "10")]
    pub escrow_generation: u32,
    /// The public key of the provider's recipient of this cluster's backups.
    #[prost(bytes = "vec", tag = "11")]
    pub recipient_key: Vec<u8>,
    /// The system clock that most HSMs agree on, in milliseconds since 1970.
    #[prost(uint64, tag = "12")]
    pub clock_ms: u64,
    /// The time that this HSM gives to writes. It never runs back, so it can be ahead of `clock_ms`.
    #[prost(uint64, tag = "13")]
    pub monotonic_ms: u64,
    /// Present under attested custody.
    #[prost(message, optional, tag = "14")]
    pub custody: Option<Custody>,
    /// How its secrets are protected on disk; empty for a witness, and while it starts or joins.
    #[prost(string, tag = "15")]
    pub protection: String,
    /// Its image's measurement, unverified; empty if its host is not measured.
    #[prost(bytes = "vec", tag = "16")]
    pub measurement: Vec<u8>,
    /// The SubjectPublicKeyInfo of its pool key; empty without one.
    #[prost(bytes = "vec", tag = "17")]
    pub pool_key: Vec<u8>,
    /// That key's signature over [`crate::statements::pool_host`], while it is joining or empty.
    #[prost(bytes = "vec", tag = "18")]
    pub pool_signature: Vec<u8>,
}
