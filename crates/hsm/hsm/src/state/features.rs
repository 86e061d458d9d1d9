//! Feature levels: how HSMs of versions N and N+1 work in one cluster.
//!
//! Invariant: no HSM receives a command or snapshot that it cannot decode, which would halt it. Every new format is a
//! [`Feature`], which is refused until the cluster reaches its level. The level is raised by a command, and only once
//! every HSM has reported a version that supports it. A new cluster starts at the newest level.
//!
//! To add a feature, give it a variant of [`Feature`] and a level, and name the changes that need it in
//! [`crate::commands::required_feature::needed_by`]. That is checked before a proposal and again in `apply`. New state
//! becomes a part in `parts.rs`. A new level (one per release) is a row in [`casemate_protocol::feature_levels`].
//! Test clusters have the newest level, so nothing else is needed.

use casemate_protocol::Error;
pub(crate) use casemate_protocol::feature_levels::NEWEST;
use casemate_protocol::feature_levels::level_of_version;

use super::State;

/// A format or behavior that older versions do not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Rotation of the masking key.
    NewMaskingKey,
    /// Admission of a witness.
    Witness,
    /// Deduplication of internal commands.
    InternalDeduplication,
    /// The cluster, or a single key, can require contact with the majority.
    Majority,
    /// A key records that it was once trusted.
    FormerTrust,
    /// Backups have recipients.
    Backups,
    /// Failed logins are counted cluster-wide, and the last admin is never locked.
    Guesses,
    /// A command carries the part of its reply that the proposer computed, so that the retry window holds the complete
    /// reply ([`crate::commands::Request`]).
    CompleteReplies,
    /// A write that lost to a concurrent one is not remembered, so its retry is evaluated afresh.
    RetryableConflicts,
    /// A new HSM's id must be the digest of its keys.
    KeyDerivedIds,
    /// A certificate issued for another purpose cannot authorize an admission.
    SignerPurpose,
    /// The join policy needs the customer's signature.
    SignedPolicy,
    /// Writes are recorded in the audit log.
    AuditLog,
    /// A login survives a change of its own password.
    KeptLogIns,
    /// The rejection of a retried write is replicated, because an earlier attempt may still be in flight.
    ReplicatedRejections,
    /// The cluster records who activated it.
    Activation,
    /// Key uses and AES-GCM invocation counts are replicated.
    UsageCounters,
    /// A ticket records when its login began.
    LoginStartTime,
    /// The compact encoding of objects.
    ShortObjects,
    /// Zone labels may contain spaces and non-ASCII characters.
    FreeFormZones,
    /// A member's addresses may be host names.
    HostNames,
    /// Trust anchors for clients, auditors, zeroization, replication between clones, and the `public_users` setting.
    ClusterControls,
    /// A provider hosts the cluster.
    Provider,
    /// Certificate renewal, intermediate CAs, and more signature algorithms.
    CertificateChains,
    /// Logins have their own audit log, and exports are tracked.
    AuditRetention,
    /// Quorum authentication, second factors and key sharing.
    Quorum,
    /// While a quorum is on, no single admin can gain a veto or lock the others out.
    NoVeto,
    /// One approval can open a key, or cover a command of several steps.
    Permits,
    /// A member can be admitted by an RSA-2048 or P-384 endorsement key.
    EndorsementKeyTypes,
    /// Objects can have the key type `CKK_DES3`.
    TripleDes,
    /// The value of a data object can change.
    MutableData,
    /// A backup can be continued by increments.
    IncrementalBackups,
    /// The provider can rotate its backup recipient and the escrow key.
    ProviderKeyRotation,
    /// A cluster can be created under attested custody.
    AttestedCustody,
    /// A crypto user can be limited to what a KMS key store needs.
    RestrictedUsers,
    /// An admin can change the `public_objects` setting, and a hosted cluster starts with it on.
    MutablePublicObjects,
    /// A login whose ticket has expired continues after a password check ([`super::login::idle`]).
    IdleLogIns,
    /// An old password can stay valid for a time ([`super::users::overlap`]).
    PasswordOverlaps,
    /// The provider can pause the writes of users.
    PausedWrites,
    /// The `wrapped_keys_only` setting.
    WrappedKeysOnly,
    /// The `approved_digests_only` setting, which a new cluster in FIPS mode starts with.
    ApprovedDigestsOnly,
    /// The `fips_allow_list` setting, which a new cluster in FIPS mode starts with.
    FipsAllowList,
    /// The `dates_for_reference` setting, which a new cluster starts with.
    DatesForReference,
    /// Keys can be on Brainpool curves.
    BrainpoolCurves,
    /// Data objects are private by default, and a tenant's cluster shows only certificates and public keys
    /// ([`super::public_scope`]).
    PrivateData,
    /// The `ecdh_last_bytes` setting, which a new cluster starts with.
    EcdhLastBytes,
    /// A token key does not encrypt with an all-zero GCM IV.
    NoZeroIv,
    /// A ticket records its password's verifier ([`crate::handlers::login::former_password`]).
    TicketVerifiers,
    /// An HSM revokes session objects and suspended logins after it has replied
    /// ([`crate::handlers::deferred_revocations`]).
    DeferredRevocations,
    /// One floor covers a range of destroyed session objects ([`super::objects::session_floors`]).
    DestroyedRanges,
}

impl Feature {
    /// The lowest level that enables the feature.
    pub(crate) const fn level(self) -> u32 {
        match self {
            Self::NewMaskingKey
            | Self::Witness
            | Self::InternalDeduplication
            | Self::Majority
            | Self::FormerTrust
            | Self::Backups
            | Self::Guesses
            | Self::CompleteReplies
            | Self::RetryableConflicts
            | Self::KeyDerivedIds
            | Self::SignerPurpose
            | Self::SignedPolicy
            | Self::AuditLog
            | Self::KeptLogIns
            | Self::ReplicatedRejections
            | Self::Activation
            | Self::UsageCounters
            | Self::LoginStartTime
            | Self::ShortObjects => 1,
            Self::Provider | Self::HostNames | Self::Quorum | Self::ClusterControls => 2,
            Self::NoVeto | Self::Permits => 3,
            Self::EndorsementKeyTypes => 4,
            Self::CertificateChains | Self::AuditRetention => 2,
            Self::FreeFormZones | Self::TripleDes | Self::MutableData => 2,
            Self::IncrementalBackups | Self::ProviderKeyRotation | Self::AttestedCustody => 3,
            Self::RestrictedUsers | Self::MutablePublicObjects | Self::IdleLogIns => 4,
            Self::PasswordOverlaps | Self::PausedWrites => 5,
            Self::WrappedKeysOnly => 5,
            Self::ApprovedDigestsOnly => 6,
            Self::FipsAllowList | Self::DatesForReference | Self::BrainpoolCurves => 7,
            Self::PrivateData | Self::EcdhLastBytes | Self::NoZeroIv => 8,
            Self::TicketVerifiers | Self::DeferredRevocations | Self::DestroyedRanges => 8,
        }
    }
}

impl State {
    /// Whether the cluster's level enables a feature.
    pub(crate) const fn supports(&self, feature: Feature) -> bool {
        self.expect(feature).is_ok()
    }

    /// Checks that a feature may be used.
    ///
    /// # Errors
    /// [`Error::FeatureLevel`] until the level is raised.
    pub(crate) const fn expect(&self, feature: Feature) -> Result<(), Error> {
        if self.level >= feature.level() { Ok(()) } else { Err(Error::FeatureLevel) }
    }

    /// Returns the newest level that all HSMs support, according to their reported versions.
    pub(crate) fn possible_level(&self) -> u32 {
        // A witness applies no commands, and cannot report that it was upgraded.
        let known = self.members.hsms().map(|hsm| level_of_version(&hsm.descriptor.version));
        known.min().unwrap_or(0).min(NEWEST)
    }
}
