//! Which commands need a quorum: of which service, and of how many approvers.
//!
//! A low value must not be a way around a higher one. So whatever could create an approver, or reach
//! keys by another route, needs the highest of the values that it would defeat. So does whatever could
//! give one admin a veto, or lock the others out ([`State::forbids_veto`]).

use casemate_protocol::Role;
use casemate_protocol::identity::{ObjectNumber, UserId};
use casemate_protocol::quorum::Service;

use super::{QuorumChange, approvers, replacement};
use crate::commands::Change;
use crate::commands::author::Author;
use crate::commands::custody::CustodyChange;
use crate::commands::lifecycle::LifecycleChange;
use crate::commands::members::MemberChange;
use crate::commands::objects::ObjectCommand;
use crate::commands::replica::ReplicaChange;
use crate::commands::users::UserChange;
use crate::state::State;

/// What a command does, as far as quorums are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Changes a user who is not an admin.
    User,
    /// Changes an admin, and so the approvers of every service.
    Approver,
    /// Raises a quorum value without giving any admin more power to block.
    RaiseValue,
    /// Could let one admin block the others: by a value that needs their approval, or by deleting the others' tokens.
    Veto,
    /// Lowers the value of this service.
    LowerValue(Service),
    /// Changes the lifetime of all services' tokens.
    Lifetime,
    /// Changes the cluster without opening a route to keys.
    Cluster,
    /// Could let key material or the masking key reach someone new.
    KeyRoute,
    /// Acts on one key.
    Key(KeyAction, ObjectNumber),
    /// Allows many uses of one key.
    OpenKey(ObjectNumber),
}

/// What is done to a key. Commands store these numbers, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyAction {
    /// Signing, encrypting, deriving and the like.
    Use = 1,
    /// Changing attributes.
    Modify = 2,
    /// Wrapping the key, wrapping or unwrapping with it, or sharing it. Each of these could take
    /// the place of a use.
    Export = 3,
}

/// Returns the rule of a change; `None` if it never needs a quorum.
pub(super) fn rule(change: &Change, author: Option<&Author>, state: &State) -> Option<Rule> {
    match change {
        Change::User(change) => match change {
            UserChange::Create { role, .. } => Some(for_role(*role)),
            // Changing one's own password requires the current password, so it impersonates nobody.
            UserChange::Password { user, .. } | UserChange::EndOverlap { user }
                if author.is_some_and(|it| it.user == *user) =>
            {
                None
            }
            UserChange::Password { user, .. }
            | UserChange::EndOverlap { user }
            | UserChange::Delete { user }
            | UserChange::Restrict { user } => for_user(state, *user),
            UserChange::Lock { .. }
            | UserChange::LoginFailed { .. }
            | UserChange::LoginSucceeded { .. } => None,
        },
        Change::Quorum(change) => quorum_rule(change, author, state),
        Change::Objects(command) => match command {
            // An admin sets `trusted`, which lets other keys be wrapped under this one.
            ObjectCommand::Replace { .. } if author.is_some_and(|it| it.role == Role::Admin) => {
                Some(Rule::KeyRoute)
            }
            ObjectCommand::Replace { number, .. } => Some(Rule::Key(KeyAction::Modify, *number)),
            ObjectCommand::Create(_)
            | ObjectCommand::CreatePair(..)
            | ObjectCommand::Destroy { .. }
            | ObjectCommand::SessionFloor { .. }
            | ObjectCommand::KeepSessionFloors => None,
        },
        Change::Member(change) if replacement::covers(state, author, change) => None,
        Change::Member(change) => match change {
            // Without an author the join policy admits the HSM, and setting that policy is guarded.
            MemberChange::Admit(_) => author.map(|_| Rule::KeyRoute),
            MemberChange::Remove(_) => Some(Rule::Cluster),
            MemberChange::Update(_) => None,
        },
        Change::Lifecycle(change) => match change {
            LifecycleChange::Settings(_) => Some(Rule::KeyRoute),
            LifecycleChange::Create { .. }
            | LifecycleChange::Initialize { .. }
            | LifecycleChange::Activate { .. }
            | LifecycleChange::Raise { .. } => None,
        },
        Change::Mtls(_) => Some(Rule::Cluster),
        // Zeroization destroys keys that any of the quorums may protect.
        Change::Zeroize => Some(Rule::KeyRoute),
        Change::Replica(change) => match change {
            ReplicaChange::ExportKey { .. } | ReplicaChange::ImportKey { .. }
                if author.is_some_and(|it| it.role == Role::Admin) =>
            {
                Some(Rule::KeyRoute)
            }
            ReplicaChange::ExportKey { number, .. } => Some(Rule::Key(KeyAction::Export, *number)),
            ReplicaChange::ImportKey { .. } => None,
            ReplicaChange::ExportUser { user, .. } => for_user(state, *user),
            ReplicaChange::ImportUser(replica) => Some(for_role(replica.user.role)),
        },
        Change::Recipients(_) => Some(Rule::KeyRoute),
        Change::Custody(change) => match **change {
            CustodyChange::SetList(_) => Some(Rule::KeyRoute),
            CustodyChange::Admit(..) => None,
        },
        // Renewal under the same CA must work without a login, and keeps the cluster's key.
        Change::Certificate(request) => {
            (!request.trust_anchor.is_empty()).then_some(Rule::KeyRoute)
        }
        Change::LogOut { .. }
        | Change::Masking(_)
        | Change::AuditExported(_)
        | Change::Refused(_)
        | Change::UsageCounters(_)
        | Change::Discarded(_)
        | Change::Provider(_) => None,
    }
}

fn quorum_rule(change: &QuorumChange, author: Option<&Author>, state: &State) -> Option<Rule> {
    match change {
        QuorumChange::UserKeys(change) => for_user(state, change.user),
        QuorumChange::SetValue(service, value) if *value < state.quorum.value(*service) => {
            Some(Rule::LowerValue(*service))
        }
        QuorumChange::SetValue(service, value) if gives_veto(state, *service, *value) => {
            Some(Rule::Veto)
        }
        QuorumChange::SetValue(..) => Some(Rule::RaiseValue),
        QuorumChange::DeleteTokens { all: true } if others_have_tokens(state, author) => {
            state.forbids_veto().then_some(Rule::Veto)
        }
        QuorumChange::OpenKey(open) => Some(Rule::OpenKey(open.key)),
        QuorumChange::CloseKey(_) => None,
        QuorumChange::ApproveReplacement(replace) => {
            (!replace.is_approved(state, author)).then_some(Rule::KeyRoute)
        }
        QuorumChange::SetLifetime(_) => Some(Rule::Lifetime),
        QuorumChange::Share(share) => Some(Rule::Key(KeyAction::Export, share.number)),
        QuorumChange::Issue(_) | QuorumChange::DeleteTokens { .. } => None,
        // The guards of a key use come from its request, which names the keys.
        QuorumChange::Use { .. } => None,
    }
}

fn for_role(role: Role) -> Rule {
    if role == Role::Admin { Rule::Approver } else { Rule::User }
}

fn for_user(state: &State, user: UserId) -> Option<Rule> {
    state.users.get(user).map(|user| for_role(user.role))
}

/// Whether raising a value could make one admin's approval necessary where it was not.
fn gives_veto(state: &State, service: Service, value: u64) -> bool {
    let quorum = &state.quorum;
    // Commands of `cluster` need the highest value anyway.
    let covered = service == Service::Cluster
        || value <= quorum.value(service).max(quorum.value(Service::User));
    let one_to_spare = approvers::admins_suffice(state, value.saturating_add(1), None);
    state.forbids_veto() && (value > quorum.highest_value() || !(covered || one_to_spare))
}

fn others_have_tokens(state: &State, author: Option<&Author>) -> bool {
    let tokens = state.quorum.tokens.usable(state.time).map(|(user, _)| user);
    let replacements = state.quorum.permits.replacements(state.time).map(|(_, it)| it.requester);
    tokens.chain(replacements).any(|user| author.is_none_or(|author| author.user != user))
}

impl Rule {
    /// Returns the service whose token the rule requires.
    pub(crate) const fn service(self) -> Service {
        match self {
            Self::User | Self::Approver => Service::User,
            Self::RaiseValue | Self::Veto | Self::LowerValue(_) | Self::Lifetime => Service::Quorum,
            Self::Cluster | Self::KeyRoute => Service::Cluster,
            Self::Key(KeyAction::Use, _) | Self::OpenKey(_) => Service::KeyUsage,
            Self::Key(KeyAction::Modify | KeyAction::Export, _) => Service::KeyManagement,
        }
    }

    /// Returns the key that the token must name; 0 for an admin service.
    pub(crate) const fn key(self) -> ObjectNumber {
        if let Self::Key(_, number) | Self::OpenKey(number) = self {
            number
        } else {
            ObjectNumber(0)
        }
    }

    /// Returns the number of approvals that the rule requires. Below 2, no token is needed.
    pub(crate) fn required(self, state: &State) -> u64 {
        let own = state.quorum.value(self.service());
        match self {
            // Removing HSMs and changing the policy for client certificates can lock admins out.
            Self::Cluster if state.forbids_veto() => state.quorum.highest_value(),
            Self::User | Self::RaiseValue | Self::Cluster => own,
            Self::LowerValue(service) => own.max(state.quorum.value(service)),
            Self::Approver | Self::Veto | Self::Lifetime | Self::KeyRoute => {
                state.quorum.highest_value()
            }
            Self::OpenKey(number) => Self::Key(KeyAction::Use, number).required(state),
            Self::Key(action, number) => {
                let quorum = state.objects.get(number).map(|key| key.quorum()).unwrap_or_default();
                match action {
                    KeyAction::Use => quorum.usage,
                    KeyAction::Modify => quorum.manage,
                    KeyAction::Export => quorum.highest(),
                }
            }
        }
    }
}
