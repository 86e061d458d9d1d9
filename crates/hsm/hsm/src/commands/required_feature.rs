//! Which feature, and so which feature level, each command requires.

use casemate_protocol::messages::ChangeSettings;
use casemate_protocol::{AttributeType, Error, Role};

use super::lifecycle::LifecycleChange;
use super::members::MemberChange;
use super::objects::{ObjectCommand, Sealed};
use super::replica::ReplicaChange;
use super::users::UserChange;
use super::{Change, provider};
use crate::state::State;
use crate::state::features::{Feature, NEWEST};

/// Returns the feature that a change needs; `None` if the first release supports it. A new kind of change does not
/// compile until it is listed here.
fn needed_by(change: &Change) -> Option<Feature> {
    let flags = [
        (AttributeType::NeedsMajority, Feature::Majority),
        (AttributeType::WasTrusted, Feature::FormerTrust),
        (AttributeType::WithoutMajority, Feature::Majority),
    ];
    let by_flags = |objects: &[&Sealed]| {
        let has = |flag| objects.iter().any(|object| object.has(flag));
        flags.into_iter().find_map(|(flag, feature)| has(flag).then_some(feature))
    };

    match change {
        Change::Masking(_) => Some(Feature::NewMaskingKey),
        Change::Recipients(_) => Some(Feature::Backups),
        Change::User(UserChange::Restrict { .. }) => Some(Feature::RestrictedUsers),
        Change::Replica(ReplicaChange::ImportUser(replica)) if replica.restricted => {
            Some(Feature::RestrictedUsers)
        }
        Change::Mtls(_) | Change::Zeroize | Change::Replica(_) => Some(Feature::ClusterControls),
        Change::User(UserChange::Create { role: Role::Auditor, .. }) => {
            Some(Feature::ClusterControls)
        }
        Change::Provider(change) => Some(provider::feature(change)),
        Change::Custody(change) => Some(change.feature()),
        Change::Certificate(_) => Some(Feature::CertificateChains),
        Change::AuditExported(_) => Some(Feature::AuditRetention),
        Change::Refused(_) => Some(Feature::ReplicatedRejections),
        Change::UsageCounters(_) => Some(Feature::UsageCounters),
        Change::Discarded(_) => Some(Feature::DeferredRevocations),
        Change::Quorum(change) => Some(change.feature()),
        Change::User(UserChange::LoginFailed { .. } | UserChange::LoginSucceeded { .. }) => {
            Some(Feature::Guesses)
        }
        Change::User(
            UserChange::Password { overlap: Some(_), .. } | UserChange::EndOverlap { .. },
        ) => Some(Feature::PasswordOverlaps),
        Change::User(UserChange::Password { from, .. }) => from.map(|_| Feature::Guesses),
        Change::Lifecycle(LifecycleChange::Activate { by, .. }) => by.map(|_| Feature::Activation),
        Change::Lifecycle(LifecycleChange::Settings(settings)) => needed_by_settings(settings),
        Change::Member(MemberChange::Admit(admission)) => {
            let witness = admission.request.as_ref().is_some_and(|request| request.witness);
            witness.then_some(Feature::Witness)
        }
        Change::Objects(ObjectCommand::Create(object) | ObjectCommand::Replace { object, .. }) => {
            by_flags(&[object])
        }
        Change::Objects(ObjectCommand::CreatePair(public, private)) => by_flags(&[public, private]),
        Change::Objects(
            ObjectCommand::Destroy { .. }
            | ObjectCommand::SessionFloor { .. }
            | ObjectCommand::KeepSessionFloors,
        )
        | Change::Lifecycle(
            LifecycleChange::Create { .. }
            | LifecycleChange::Initialize { .. }
            | LifecycleChange::Raise { .. },
        )
        | Change::Member(MemberChange::Remove(_) | MemberChange::Update(_))
        | Change::User(
            UserChange::Create { .. } | UserChange::Delete { .. } | UserChange::Lock { .. },
        )
        | Change::LogOut { .. } => None,
    }
}

fn needed_by_settings(change: &ChangeSettings) -> Option<Feature> {
    let needed = [
        change.majority.map(|_| Feature::Majority),
        change.isolation_limit_seconds.map(|_| Feature::Majority),
        change.audit_key_use.map(|_| Feature::UsageCounters),
        change.public_users.map(|_| Feature::ClusterControls),
        change.public_objects.map(|_| Feature::MutablePublicObjects),
        change.wrapped_keys_only.map(|_| Feature::WrappedKeysOnly),
        change.approved_digests_only.map(|_| Feature::ApprovedDigestsOnly),
        change.fips_allow_list.map(|_| Feature::FipsAllowList),
        change.dates_for_reference.map(|_| Feature::DatesForReference),
        change.only_certificates_public.map(|_| Feature::PrivateData),
        change.ecdh_last_bytes.map(|_| Feature::EcdhLastBytes),
    ];
    needed.into_iter().flatten().max_by_key(|feature| feature.level())
}

impl State {
    /// Checks that the cluster's feature level allows a change.
    pub(crate) fn expect_supported(&self, change: &Change) -> Result<(), Error> {
        if self.level == NEWEST {
            return Ok(());
        }
        needed_by(change).map_or(Ok(()), |feature| self.expect(feature))
    }
}
