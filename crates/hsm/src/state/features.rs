//! Feature levels: how HSMs of version N and N+1 work in one cluster.
//!
//! An HSM stops at a change or a state that it cannot read. So whatever gives these a new form is a [`Feature`], and waits until every HSM
//! has said that it runs a version which knows its level, and an admin raised the cluster's level by a command. A new cluster
//! begins with the newest.
//!
//! To add a feature: give it a line in [`Feature`] with its level, and say in [`crate::commands::required_feature::needed_by`] which change needs it. That is asked before a change is
//! proposed, and again when it is applied. What is new in the state is a part in `parts.rs`. A new level (one for each release) is a
//! row of [`LEVELS`]. In tests a cluster has the newest level, so nothing else is needed.

use casemate_protocol::Error;

use super::State;

/// What gives a change, or the state, a form that older versions cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// The masking key is made anew.
    NewMaskingKey,
    /// A witness is let in.
    Witness,
    /// What the module does by itself is known again if it comes twice.
    InternalDeduplication,
    /// Keys may need the majority of the HSMs, all of them or one by one.
    Majority,
    /// A key says that it was trusted.
    FormerTrust,
    /// Backups have recipients.
    Backups,
    /// Wrong passwords are counted by all HSMs together, and the last admin is not locked.
    Guesses,
    /// The rest of an answer goes with the command that it answers, so that the window of retries has all of it ([`crate::commands::Request`]).
    WholeAnswers,
    /// A change that another one overtook is decided anew when it is asked for again.
    Overtaken,
    /// Whoever is let in has the id of its keys.
    IdOfKeys,
    /// No certificate that is for something else lets an HSM in.
    CustomersKeys,
    /// The customer signs who may join.
    SignedPolicy,
    /// Changes are in the audit log.
    AuditLog,
    /// Whoever changes its own password stays logged in.
    KeptLogIns,
    /// A refusal is written into the log, if the change may still hang somewhere.
    WrittenRefusals,
    /// The cluster remembers who activated it.
    Activation,
    /// What each HSM counts is known to all: uses of keys, for their log, and encryptions by AES-GCM.
    UsageCounters,
    /// A ticket says when its log-in began.
    BeginningOfLogIns,
    /// Objects are written down in fewer bytes.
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
    /// Objects can have the key type `CKK_DES3`.
    TripleDes,
    /// The value of a data object can change.
    MutableData,
    /// A backup can be continued by increments.
    IncrementalBackups,
    /// The provider can rotate its backup recipient and the escrow key.
    ProviderKeyRotation,
}

impl Feature {
    /// The level from which on it may be used.
    pub(crate) const fn level(self) -> u32 {
        match self {
            Self::NewMaskingKey
            | Self::Witness
            | Self::InternalDeduplication
            | Self::Majority
            | Self::FormerTrust
            | Self::Backups
            | Self::Guesses
            | Self::WholeAnswers
            | Self::Overtaken
            | Self::IdOfKeys
            | Self::CustomersKeys
            | Self::SignedPolicy
            | Self::AuditLog
            | Self::KeptLogIns
            | Self::WrittenRefusals
            | Self::Activation
            | Self::UsageCounters
            | Self::BeginningOfLogIns
            | Self::ShortObjects => 1,
            Self::Provider | Self::HostNames | Self::Quorum | Self::ClusterControls => 2,
            Self::NoVeto | Self::Permits => 3,
            Self::CertificateChains | Self::AuditRetention => 2,
            Self::FreeFormZones | Self::TripleDes | Self::MutableData => 2,
            Self::IncrementalBackups | Self::ProviderKeyRotation => 3,
        }
    }
}

/// The newest level that this build knows.
pub const NEWEST: u32 = 3;

/// Each level, and the first version (major, minor) that knows it. What came before knows level 0.
const LEVELS: [(u32, (u64, u64)); 3] = [(1, (0, 2)), (2, (0, 3)), (NEWEST, (0, 4))];

/// Returns the newest level that a version of the software knows.
pub(crate) fn known_by(version: &str) -> u32 {
    let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    let known = LEVELS.iter().rev().find(|(_, since)| version >= *since);
    known.map_or(0, |(level, _)| *level)
}

impl State {
    /// Whether every HSM of the cluster can read what a feature makes.
    pub(crate) const fn knows(&self, feature: Feature) -> bool {
        self.expect(feature).is_ok()
    }

    /// Checks that a feature may be used.
    ///
    /// # Errors
    /// [`Error::FeatureLevel`] until the level is raised.
    pub(crate) const fn expect(&self, feature: Feature) -> Result<(), Error> {
        if self.level >= feature.level() { Ok(()) } else { Err(Error::FeatureLevel) }
    }

    /// Returns the newest level that every HSM knows, by what each said of itself.
    pub(crate) fn possible_level(&self) -> u32 {
        // A witness applies no commands, and cannot report that it was upgraded.
        let known = self.members.hsms().map(|hsm| known_by(&hsm.said.version));
        known.min().unwrap_or(0).min(NEWEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_version_knows_the_newest_level() {
        assert_eq!(known_by(env!("CARGO_PKG_VERSION")), NEWEST);
        assert!(LEVELS.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1));
    }

    #[test]
    fn a_version_knows_the_levels_before_it() {
        for (version, level) in [
            ("0.1.0", 0),
            ("0.1.99", 0),
            ("0.2.0", 1),
            ("0.2.0-rc.1", 1),
            ("0.3.0", 2),
            ("0.4.0", 3),
            ("1.0", 3),
            ("", 0),
        ] {
            assert_eq!(known_by(version), level, "{version}");
        }
    }
}
