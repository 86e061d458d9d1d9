//! Combines identity, session, boundary and resource policies into one decision.

use std::sync::Arc;

use super::{Context, Policy, PrincipalIds, PrincipalMatch};
use crate::caller::{Caller, CallerKind};

const IDENTITY: &str = "identity-based policy";
const RESOURCE: &str = "resource-based policy";
const SESSION: &str = "session policy";
const BOUNDARY: &str = "permissions boundary";

/// The policy attached to a resource.
#[derive(Clone, Copy)]
pub enum ResourcePolicy<'a> {
    /// There is none.
    None,
    /// It adds to the owner's identity policies, as on a backup.
    Optional(&'a Policy, &'a PrincipalIds),
    /// It must allow even the owner's account, as a key policy or trust policy does.
    Required(&'a Policy, &'a PrincipalIds),
}

/// An action on a resource.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    /// For example `kms:Decrypt`.
    pub action: &'a str,
    /// An ARN, or `*`.
    pub resource: &'a str,
    /// The account that owns the resource. `None` means the caller's.
    pub owner: Option<&'a str>,
    /// The resource's policy.
    pub policy: ResourcePolicy<'a>,
    /// The closest grantee among the KMS grants that cover the request.
    pub grant: PrincipalMatch,
    /// The condition keys.
    pub context: Context<'a>,
}

impl<'a> Access<'a> {
    /// An action in the caller's account that identity policies alone decide.
    #[must_use]
    pub fn new(action: &'a str, resource: &'a str) -> Self {
        let (policy, grant) = (ResourcePolicy::None, PrincipalMatch::None);
        Self { action, resource, owner: None, policy, grant, context: &|_| Vec::new() }
    }
}

/// Why access is denied. Each variant names the type of policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// A Deny statement applies.
    Explicit(&'static str),
    /// No Allow statement applies.
    Implicit(&'static str),
}

impl Denial {
    /// The reason, as it ends an access-denied message.
    #[must_use]
    pub fn reason(self, action: &str) -> String {
        match self {
            Self::Explicit(IDENTITY) => format!("with an explicit deny in an {IDENTITY}"),
            Self::Explicit(kind) => format!("with an explicit deny in a {kind}"),
            Self::Implicit(kind) => format!("because no {kind} allows the {action} action"),
        }
    }
}

/// Decides whether `caller` may perform `access`.
pub fn decide(caller: &Caller, access: &Access<'_>) -> Result<(), Denial> {
    let evaluate = |policy: &Policy, ids, kind| {
        let allowed = policy.evaluate(caller, ids, access.action, access.resource, access.context);
        allowed.ok_or(Denial::Explicit(kind))
    };
    let any_allows = |policies: &[Arc<Policy>], kind| {
        policies.iter().try_fold(false, |allowed, policy| {
            Ok::<_, Denial>(
                evaluate(policy, PrincipalIds::NONE, kind)? != PrincipalMatch::None || allowed,
            )
        })
    };
    let within = |limit: &Option<Vec<Arc<Policy>>>, kind| {
        limit.as_ref().map_or(Ok(true), |policies| any_allows(policies, kind))
    };
    let by_identity = any_allows(&caller.policies, IDENTITY)? || caller.kind == CallerKind::Root;
    let by_session = within(&caller.session_policies, SESSION)?;
    let by_boundary = within(&caller.boundary, BOUNDARY)?;
    let (by_resource, required) = match access.policy {
        ResourcePolicy::None => (PrincipalMatch::None, false),
        ResourcePolicy::Optional(policy, ids) => (evaluate(policy, ids, RESOURCE)?, false),
        ResourcePolicy::Required(policy, ids) => (evaluate(policy, ids, RESOURCE)?, true),
    };

    let require = |allowed: bool, kind| allowed.then_some(()).ok_or(Denial::Implicit(kind));
    let same_account = access.owner.is_none_or(|owner| owner == caller.account);
    if same_account && by_resource == PrincipalMatch::Exact {
        return Ok(());
    }
    if required || !same_account {
        require(by_resource.max(access.grant) != PrincipalMatch::None, RESOURCE)?;
    }
    let direct = (same_account && by_resource == PrincipalMatch::Role)
        || access.grant >= PrincipalMatch::Role;
    require(direct || by_identity, IDENTITY)?;
    require(by_boundary, BOUNDARY)?;
    require(by_session, SESSION)
}
