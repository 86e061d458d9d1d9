//! The audit logs: what was changed in a cluster and what its keys were used for, by whom, and the signed head of the chain over each.

use prost::Message;

/// What an entry is about. Numbers are for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditOperation {
    /// The cluster was made.
    CreateCluster = 1,
    /// It got the customer's certificate.
    InitializeCluster = 2,
    /// It got its first admin.
    ActivateCluster = 3,
    /// Settings.
    ChangeSettings = 4,
    /// The feature level.
    RaiseFeatureLevel = 5,
    /// Who can open backups.
    NameRecipients = 6,
    /// An admin wants a new masking key.
    RotateMaskingKey = 7,
    /// The HSMs have one.
    RenewMaskingKey = 8,
    /// The cluster certificate was renewed, perhaps under a new CA.
    RenewCertificate = 9,
    /// An HSM was let in.
    AddHsm = 10,
    /// An HSM was taken out.
    RemoveHsm = 11,
    /// An HSM has another address, zone or version.
    UpdateHsm = 12,
    /// A quorum value, or the lifetime of quorum tokens, was set.
    SetQuorum = 13,
    /// A quorum token was issued.
    GenerateQuorumToken = 14,
    /// Quorum tokens were deleted.
    DeleteQuorumTokens = 15,
    /// A user.
    CreateUser = 20,
    /// His password.
    ChangePassword = 21,
    /// He is gone.
    DeleteUser = 22,
    /// He was locked after wrong passwords.
    LockUser = 23,
    /// The right password was given: a log-in, or one more proof for a key that asks for it.
    AcceptPassword = 24,
    /// A wrong one was given, with a client certificate. Others are not in the log: anybody could fill it.
    RefusePassword = 25,
    /// A log-in was ended.
    LogOut = 26,
    /// A user's second factor or approval key was registered or removed.
    ChangeUserKeys = 27,
    /// A key, or another object that lasts.
    CreateObject = 30,
    /// Its attributes.
    ChangeObject = 31,
    /// It is gone.
    DeleteObject = 32,
    /// An object was shared with a user.
    ShareObject = 33,
    /// A share was withdrawn.
    UnshareObject = 34,
    /// A key with a quorum was used.
    UseApprovedKey = 35,
    /// A key signed. From here on: what keys are used for, which has a log of its own.
    Sign = 40,
    /// It verified.
    Verify = 41,
    /// It encrypted.
    Encrypt = 42,
    /// It decrypted.
    Decrypt = 43,
    /// It wrapped another key.
    WrapKey = 44,
    /// It unwrapped one.
    UnwrapKey = 45,
    /// One was derived from it.
    DeriveKey = 46,
    /// It encapsulated a secret.
    Encapsulate = 47,
    /// It decapsulated one.
    Decapsulate = 48,
    /// It left the HSM, wrapped by another.
    ExportKey = 50,
    /// Its value was read in the clear.
    ReadKey = 51,
    /// It was copied.
    CopyKey = 52,
    /// All left in a backup.
    BackUp = 53,
    /// The provider pinned its installation CA and escrow key.
    BindProvider = 100,
    /// The provider replaced the pinned CA.
    RotateProviderCa = 101,
    /// The provider ended writes ahead of the final backup.
    CloseCluster = 102,
    /// A service cluster released an escrowed backup's key to an HSM.
    RewrapBackup = 103,
    /// The provider replaced its recipient of the cluster's backups.
    RotateProviderRecipient = 104,
    /// A service cluster generated a new escrow key.
    RotateEscrowKey = 105,
    /// A CA for client certificates was registered.
    RegisterTrustAnchor = 140,
    /// It was removed.
    DeregisterTrustAnchor = 141,
    /// Client certificates became required, or optional.
    SetMtlsEnforcement = 142,
    /// An admin erased the cluster.
    ZeroizeCluster = 143,
    /// A key or user was copied for a clone.
    ExportReplica = 144,
    /// A clone's key or user was imported.
    ImportReplica = 145,
    /// A key with a use quorum was opened to a user.
    OpenKey = 166,
    /// Such a key was closed early.
    CloseKey = 167,
    /// The replacement of an HSM was approved.
    ReplaceHsm = 168,
}

impl AuditOperation {
    /// All of them, with the names that people read.
    pub const ALL: [(Self, &'static str); 57] = [
        (Self::CreateCluster, "create-cluster"),
        (Self::InitializeCluster, "initialize-cluster"),
        (Self::ActivateCluster, "activate-cluster"),
        (Self::ChangeSettings, "change-settings"),
        (Self::RaiseFeatureLevel, "raise-feature-level"),
        (Self::NameRecipients, "name-recipients"),
        (Self::RotateMaskingKey, "rotate-masking-key"),
        (Self::RenewMaskingKey, "renew-masking-key"),
        (Self::RenewCertificate, "renew-certificate"),
        (Self::AddHsm, "add-hsm"),
        (Self::RemoveHsm, "remove-hsm"),
        (Self::UpdateHsm, "update-hsm"),
        (Self::RegisterTrustAnchor, "register-trust-anchor"),
        (Self::DeregisterTrustAnchor, "deregister-trust-anchor"),
        (Self::SetMtlsEnforcement, "set-mtls-enforcement"),
        (Self::ZeroizeCluster, "zeroize-cluster"),
        (Self::ExportReplica, "export-replica"),
        (Self::ImportReplica, "import-replica"),
        (Self::BindProvider, "bind-provider"),
        (Self::RotateProviderCa, "rotate-provider-ca"),
        (Self::CloseCluster, "close-cluster"),
        (Self::RewrapBackup, "rewrap-backup"),
        (Self::RotateProviderRecipient, "rotate-provider-recipient"),
        (Self::RotateEscrowKey, "rotate-escrow-key"),
        (Self::CreateUser, "create-user"),
        (Self::ChangePassword, "change-password"),
        (Self::DeleteUser, "delete-user"),
        (Self::LockUser, "lock-user"),
        (Self::AcceptPassword, "accept-password"),
        (Self::RefusePassword, "refuse-password"),
        (Self::LogOut, "log-out"),
        (Self::CreateObject, "create-object"),
        (Self::ChangeObject, "change-object"),
        (Self::DeleteObject, "delete-object"),
        (Self::SetQuorum, "set-quorum"),
        (Self::GenerateQuorumToken, "generate-quorum-token"),
        (Self::DeleteQuorumTokens, "delete-quorum-tokens"),
        (Self::ChangeUserKeys, "change-user-keys"),
        (Self::ShareObject, "share-object"),
        (Self::UnshareObject, "unshare-object"),
        (Self::UseApprovedKey, "use-approved-key"),
        (Self::OpenKey, "open-key"),
        (Self::CloseKey, "close-key"),
        (Self::ReplaceHsm, "replace-hsm"),
        (Self::Sign, "sign"),
        (Self::Verify, "verify"),
        (Self::Encrypt, "encrypt"),
        (Self::Decrypt, "decrypt"),
        (Self::WrapKey, "wrap-key"),
        (Self::UnwrapKey, "unwrap-key"),
        (Self::DeriveKey, "derive-key"),
        (Self::Encapsulate, "encapsulate"),
        (Self::Decapsulate, "decapsulate"),
        (Self::ExportKey, "export-key"),
        (Self::ReadKey, "read-key"),
        (Self::CopyKey, "copy-key"),
        (Self::BackUp, "back-up"),
    ];

    /// Returns the number on the wire.
    #[must_use]
    pub const fn number(self) -> u32 {
        self as u32
    }
}

/// One entry.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditEntry {
    /// Its number: 1, 2 and so on, in all incarnations of the cluster.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// When, by the cluster's time, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// The HSM that was asked (10 bytes).
    #[prost(bytes = "vec", tag = "3")]
    pub hsm: Vec<u8>,
    /// Who asked; empty if nobody was logged in, or the HSM did it by itself.
    #[prost(string, tag = "4")]
    pub user: String,
    /// A [`crate::Role`] number; 0 if nobody was logged in.
    #[prost(uint32, tag = "5")]
    pub role: u32,
    /// An [`AuditOperation`] number.
    #[prost(uint32, tag = "6")]
    pub operation: u32,
    /// What it was done to, in words.
    #[prost(string, tag = "7")]
    pub target: String,
    /// From where: for passwords an address, or the SHA-256 of a client certificate; for the use of keys the client's address.
    #[prost(string, tag = "8")]
    pub source: String,
    /// The number of the error if it was refused; 0 if it was done.
    #[prost(uint32, tag = "9")]
    pub error: u32,
    /// How many uses of a key the entry stands for, which were all alike; 0 for a change.
    #[prost(uint64, tag = "10")]
    pub uses: u64,
    /// When the last of them was, milliseconds since 1970.
    #[prost(uint64, tag = "11")]
    pub until_ms: u64,
    /// By which mechanism: a `CKM_*` number.
    #[prost(uint64, tag = "12")]
    pub mechanism: u64,
}

impl AuditEntry {
    /// Whether it records a password check or a logout.
    #[must_use]
    pub fn is_login(&self) -> bool {
        [AuditOperation::AcceptPassword, AuditOperation::RefusePassword, AuditOperation::LogOut]
            .map(AuditOperation::number)
            .contains(&self.operation)
    }

    /// Whether it stands for uses of keys, and so belongs to the log of these; else it is a change.
    #[must_use]
    pub const fn is_key_use(&self) -> bool {
        self.uses > 0 && self.operation >= AuditOperation::Sign.number()
    }
}

/// Entries in a row, and the head of the chain behind the last of them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditLog {
    /// The head before the first of them (32 bytes).
    #[prost(bytes = "vec", tag = "1")]
    pub before: Vec<u8>,
    /// None if there are no newer ones.
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<AuditEntry>,
    /// Where the chain stands behind them.
    #[prost(message, optional, tag = "3")]
    pub head: Option<AuditHead>,
}

/// The head of the chain, signed by the cluster's key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditHead {
    /// The number of the last entry below it.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The chain ([`crate::statements::audit_entry`]), 32 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub sha256: Vec<u8>,
    /// When it was signed, milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The incarnation (16 bytes).
    #[prost(bytes = "vec", tag = "4")]
    pub incarnation: Vec<u8>,
    /// The cluster's certificate, DER.
    #[prost(bytes = "vec", tag = "5")]
    pub certificate: Vec<u8>,
    /// The signature (ECDSA P-256, SHA-256, DER) of the cluster's key on [`crate::statements::audit_head`].
    #[prost(bytes = "vec", tag = "6")]
    pub signature: Vec<u8>,
}

/// The audit logs. Each has its own hash chain and retention, so one cannot displace another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditLogKind {
    /// Changes to keys, users, HSMs and settings.
    Management = 1,
    /// Uses of keys.
    KeyUse = 2,
    /// Logins and logouts, from feature level 2.
    Logins = 3,
}

impl AuditLogKind {
    /// Every log.
    pub const ALL: [Self; 3] = [Self::Management, Self::KeyUse, Self::Logins];

    /// Looks a log up by its number on the wire.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u32 == number)
    }

    /// Returns the name used in status and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Management => "management",
            Self::KeyUse => "key-use",
            Self::Logins => "login",
        }
    }
}

/// States that an export of a log is safely stored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuditExported {
    /// An [`AuditLogKind`] number.
    #[prost(uint32, tag = "1")]
    pub log: u32,
    /// The last exported entry.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// How full an audit log is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditLogStatus {
    /// See [`AuditLogKind::name`].
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of the newest entry.
    #[prost(uint64, tag = "2")]
    pub entries: u64,
    /// The head of the hash chain (32 bytes).
    #[prost(bytes = "vec", tag = "3")]
    pub head: Vec<u8>,
    /// Entries added since the last export. Those beyond `capacity` are lost.
    #[prost(uint64, tag = "4")]
    pub unexported: u64,
    /// How many entries the HSMs keep.
    #[prost(uint64, tag = "5")]
    pub capacity: u64,
}
