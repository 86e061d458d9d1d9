//! Derives a command's audit entry.

use casemate_crypto::digest;
use casemate_protocol::identity::{HsmId, ObjectNumber, UserId};
use casemate_protocol::messages::{
    Answer, AuditEntry, AuditOperation as Operation, ChangeSettings, JoinPolicy, JoinRequest,
    MadeObject, Majority, RenewCertificate,
};
use casemate_protocol::{AttributeType, Error};

use super::Change;
use super::author::Author;
use super::lifecycle::LifecycleChange;
use super::masking::MaskingChange;
use super::members::MemberChange;
use super::objects::ObjectCommand;
use super::users::UserChange;
use crate::commands::provider;
use crate::state::State;
use crate::state::login::source::Prefix;
use crate::state::users::User;
use crate::x509;

/// The part of an entry that is captured before the command is applied, while a deleted user or object still has a
/// name.
pub(crate) struct Draft {
    operation: Operation,
    user: String,
    role: u32,
    target: String,
    source: String,
}

impl Draft {
    /// Starts a change's entry; `None` for a change that is not audited.
    pub(crate) fn of(change: &Change, author: Option<&Author>, state: &State) -> Option<Self> {
        let (operation, target) = describe(change, state)?;
        let mut user = String::new();
        let mut role = 0;
        if let Some(author) = author {
            let known = state.users.get(author.user);
            user = known.map_or_else(String::new, |user| user.name.to_string());
            role = author.role.number();
        }

        let source = if matches!(change, Change::Provider(_)) {
            "provider".to_owned()
        } else {
            source(change).map_or_else(String::new, |source| source.to_string())
        };
        Some(Self { operation, user, role, target, source })
    }

    /// Completes the entry with the change's result.
    pub(crate) fn end(
        self,
        result: &Result<Answer, Error>,
        state: &State,
        proposer: HsmId,
    ) -> AuditEntry {
        let target = match result {
            Ok(Answer::Made(made)) => made_object(state, made),
            Ok(Answer::PairMade(pair)) => {
                let halves = [&pair.public, &pair.private].into_iter().flatten();
                halves.map(|made| made_object(state, made)).collect::<Vec<_>>().join(", ")
            }
            _ => self.target,
        };

        AuditEntry {
            time_ms: state.time.0,
            hsm: proposer.as_bytes().to_vec(),
            user: self.user,
            role: self.role,
            operation: self.operation.number(),
            target,
            source: self.source,
            error: result.as_ref().err().map_or(0, |error| error.to_wire().0),
            ..AuditEntry::default()
        }
    }
}

/// Returns the origin of a login attempt.
const fn source(change: &Change) -> Option<Prefix> {
    let Change::User(change) = change else { return None };
    match change {
        UserChange::LoginSucceeded { source, .. } => Some(*source),
        UserChange::LoginFailed { source, .. } => Some(source.prefix),
        UserChange::Create { .. }
        | UserChange::Password { .. }
        | UserChange::EndOverlap { .. }
        | UserChange::Delete { .. }
        | UserChange::Restrict { .. }
        | UserChange::Lock { .. } => None,
    }
}

/// Returns a change's operation and target; `None` if it is not audited.
pub(super) fn describe(change: &Change, state: &State) -> Option<(Operation, String)> {
    let user = |id: &UserId| state.users.get(*id).map_or_else(String::new, |user| name(user));
    Some(match change {
        Change::Lifecycle(change) => match change {
            LifecycleChange::Create { id, .. } => (Operation::CreateCluster, id.to_string()),
            LifecycleChange::Initialize { .. } => (Operation::InitializeCluster, String::new()),
            LifecycleChange::Activate { .. } => (Operation::ActivateCluster, String::new()),
            LifecycleChange::Settings(change) => (Operation::ChangeSettings, settings(change)),
            LifecycleChange::Raise { level } => (Operation::RaiseFeatureLevel, level.to_string()),
        },
        Change::User(change) => match change {
            UserChange::Create { name, role, .. } => {
                (Operation::CreateUser, format!("{}:{name}", role.name()))
            }
            UserChange::Password { user: id, overlap, .. } => {
                let overlap = overlap.as_ref().map(|it| format!(", overlap {} s", it.seconds));
                (Operation::ChangePassword, format!("{}{}", user(id), overlap.unwrap_or_default()))
            }
            UserChange::EndOverlap { user: id } => (Operation::EndPasswordOverlap, user(id)),
            UserChange::Delete { user: id } => (Operation::DeleteUser, user(id)),
            UserChange::Restrict { user: id } => (Operation::RestrictUser, user(id)),
            UserChange::Lock { user: id, .. } => (Operation::LockUser, user(id)),
            UserChange::LoginSucceeded { user: id, .. } => (Operation::AcceptPassword, user(id)),
            UserChange::LoginFailed { source, .. } => {
                // Failures without a certificate or for unknown users are omitted, or anyone could flood the log.
                let Prefix::Certificate(_) = source.prefix else { return None };
                let user = state.users.named(&source.user, source.role)?;
                (Operation::RefusePassword, name(user))
            }
        },
        Change::Provider(change) => provider::describe(change, state),
        Change::Quorum(change) => change.describe(state),
        Change::Custody(change) => change.describe(state),
        Change::LogOut { .. } => (Operation::LogOut, String::new()),
        Change::Objects(command) => match command {
            ObjectCommand::Create(_) | ObjectCommand::CreatePair(..) => {
                (Operation::CreateObject, String::new())
            }
            ObjectCommand::Replace { number, .. } => {
                (Operation::ChangeObject, object(state, *number))
            }
            ObjectCommand::Destroy { number } => (Operation::DeleteObject, object(state, *number)),
            ObjectCommand::SessionFloor { .. } | ObjectCommand::KeepSessionFloors => return None,
        },
        Change::Certificate(request) => (Operation::RenewCertificate, renewal(request)),
        // Otherwise every export would leave an unexported entry.
        Change::AuditExported(_) => return None,
        // The rejected change was never applied.
        Change::Refused(_) => return None,
        // Session objects are not audited.
        Change::Discarded(_) => return None,
        // Key use has a log of its own.
        Change::UsageCounters(_) => return None,
        Change::Member(change) => match change {
            MemberChange::Admit(admission) => {
                (Operation::AddHsm, admission.request.as_ref().map_or_else(String::new, hsm))
            }
            MemberChange::Remove(id) => (Operation::RemoveHsm, id.to_string()),
            MemberChange::Update(descriptor) => (Operation::UpdateHsm, hsm(descriptor)),
        },
        Change::Mtls(change) => super::mtls::describe(change),
        Change::Replica(change) => change.describe(state),
        Change::Zeroize => (Operation::ZeroizeCluster, String::new()),
        Change::Masking(MaskingChange::Want) => (Operation::RotateMaskingKey, String::new()),
        Change::Masking(MaskingChange::Renew(renewal)) => {
            (Operation::RenewMaskingKey, format!("version {}", renewal.version))
        }
        Change::Recipients(request) => {
            let names = request.recipients.iter().map(|recipient| recipient.name.as_str());
            (Operation::NameRecipients, names.collect::<Vec<_>>().join(", "))
        }
    })
}

fn name(user: &User) -> String {
    format!("{}:{}", user.role.name(), user.name)
}

/// An object's reference, and its label if it has one.
pub(crate) fn object(state: &State, number: ObjectNumber) -> String {
    let reference = format!("0x{:016x}", number.0);
    let header = state.objects.get(number).map(|object| object.header());
    match header.as_ref().and_then(|header| header.value(AttributeType::Label)) {
        None | Some([]) => reference,
        Some(label) => format!("{reference} {}", String::from_utf8_lossy(label)),
    }
}

fn made_object(state: &State, made: &MadeObject) -> String {
    let number = made.object.as_ref().map_or(0, |object| object.number);
    object(state, ObjectNumber(number))
}

pub(super) fn hsm(descriptor: &JoinRequest) -> String {
    let id = descriptor.hsm.as_slice().try_into().map(HsmId::from_bytes);
    let id = id.map_or_else(|_| String::new(), |id| id.to_string());
    let kind = if descriptor.witness { "witness " } else { "" };
    format!(
        "{kind}{id}, {}, zone {}, version {}",
        descriptor.peer_address, descriptor.zone, descriptor.version
    )
}

/// Lists the settings that a change sets.
fn settings(change: &ChangeSettings) -> String {
    let policy = change
        .join_policy
        .map(|number| JoinPolicy::from_number(number).map_or("unknown", JoinPolicy::name));
    let majority = change
        .majority
        .map(|number| Majority::from_number(number).map_or("unknown", Majority::name));
    let switch = |name: &str, on: Option<bool>| {
        on.map(|on| format!("{name} {}", if on { "on" } else { "off" }))
    };

    let named = [
        policy.map(|policy| format!("join policy {policy}")),
        change.measurements.as_ref().map(|good| format!("{} good machines", good.good.len())),
        majority.map(|majority| format!("majority {majority}")),
        change.isolation_limit_seconds.map(|seconds| format!("isolation limit {seconds} s")),
        switch("audit of key use", change.audit_key_use),
        switch("public objects", change.public_objects),
        switch("only certificates public", change.only_certificates_public),
        switch("public users", change.public_users),
        switch("wrapped keys only", change.wrapped_keys_only),
        switch("approved digests only", change.approved_digests_only),
        switch("FIPS allow-list", change.fips_allow_list),
        switch("enforcement of key dates", change.dates_for_reference.map(|it| !it)),
        switch("last bytes of ECDH secrets", change.ecdh_last_bytes),
    ];
    named.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Identifies the submitted certificates and the signer by SHA-256.
fn renewal(request: &RenewCertificate) -> String {
    let signer = request.authorization.as_ref().and_then(|it| x509::read_pem(&it.certificate));
    let named = [
        ("certificate", &request.certificate),
        ("trust anchor", &request.trust_anchor),
        ("signer", &signer.unwrap_or_default()),
    ];
    let parts = named
        .iter()
        .filter(|(_, der)| !der.is_empty())
        .map(|(name, der)| format!("{name} {}", hex::encode(digest::sha256(&[der]))));
    parts
        .chain(request.end_overlap.then(|| "end overlap".to_owned()))
        .collect::<Vec<_>>()
        .join(", ")
}
