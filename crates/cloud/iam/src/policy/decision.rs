//! Combines identity, session, boundary and resource policies into one decision.

use std::sync::Arc;

use casemate_aws_wire::AccountId;

use super::document::Verdict;
use super::evaluation::Evaluation;
use super::{Budget, Context, Denial, Policy, PolicyType, PrincipalIds, PrincipalMatch};
use crate::caller::Caller;

/// The policy attached to a resource.
#[derive(Clone, Copy)]
pub enum ResourcePolicy<'a> {
    /// There is none.
    None,
    /// The policy can grant access in addition to the identity policies of the owner's account, as
    /// a backup's policy does.
    Optional(&'a Policy, &'a PrincipalIds),
    /// The policy must allow the access even for the owner's own account, as a key policy or trust
    /// policy must.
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
    pub owner: Option<&'a AccountId>,
    /// The resource's policy.
    pub policy: ResourcePolicy<'a>,
    /// How closely the KMS grants that cover the request name the caller. The closest match counts.
    pub grant: PrincipalMatch,
    /// The condition keys.
    pub context: Context<'a>,
}

impl<'a> Access<'a> {
    /// Describes an action in the caller's own account, with no resource policy, grant or condition
    /// keys.
    #[must_use]
    pub fn new(action: &'a str, resource: &'a str) -> Self {
        let policy = ResourcePolicy::None;
        let grant = PrincipalMatch::None;
        Self { action, resource, owner: None, policy, grant, context: &|_| Vec::new() }
    }

    /// The resource's account, unless it is the caller's.
    pub(crate) fn other_owner(&self, caller: &Caller) -> Option<&'a AccountId> {
        self.owner.filter(|owner| *owner != caller.account)
    }
}

/// Which of the caller's own policies allow a request that no policy denies.
struct Allowed {
    identity: bool,
    session: bool,
    boundary: bool,
}

fn resource_verdict(request: &Evaluation<'_>) -> Verdict {
    match request.access.policy {
        ResourcePolicy::None => Verdict::default(),
        ResourcePolicy::Optional(policy, ids) | ResourcePolicy::Required(policy, ids) => {
            policy.evaluate(request, ids)
        }
    }
}

/// Returns whether any of `policies` allows the request, or the denial if one of them denies it.
fn any_allows(
    request: &Evaluation<'_>,
    policies: &[Arc<Policy>],
    policy_type: PolicyType,
) -> Result<bool, Denial> {
    let mut any = false;
    for policy in policies {
        let Verdict { allowed, denied_by } = policy.evaluate(request, PrincipalIds::NONE);
        if denied_by.is_some() {
            let policy = policy.name().map(Into::into);
            return Err(Denial::ExplicitDeny { policy_type, policy, statement: denied_by });
        }
        any |= allowed != PrincipalMatch::None;
    }
    Ok(any)
}

/// Evaluates the caller's identity policies, session policies and boundary. Fails if any of them or
/// the resource's policy denies the request explicitly, or if the budget runs out.
fn unless_denied(request: &Evaluation<'_>, resource: &Verdict) -> Result<Allowed, Denial> {
    let caller = request.caller;
    let within = |limit: &Option<Vec<Arc<Policy>>>, policy_type| {
        limit.as_ref().map_or(Ok(true), |policies| any_allows(request, policies, policy_type))
    };
    let allowed = Allowed {
        identity: any_allows(request, &caller.policies, PolicyType::Identity)?
            || caller.has_root_permissions(),
        session: within(&caller.session_policies, PolicyType::Session)?,
        boundary: within(&caller.boundary, PolicyType::Boundary)?,
    };

    if let Some(statement) = &resource.denied_by {
        let statement = request.access.other_owner(caller).is_none().then(|| statement.clone());
        let policy_type = PolicyType::Resource;
        return Err(Denial::ExplicitDeny { policy_type, policy: None, statement });
    }
    if request.budget.is_exhausted() {
        return Err(Denial::TooComplex);
    }
    Ok(allowed)
}

/// Fails if a Deny statement applies. Unlike [`decide`], it does not require an Allow.
pub fn check_denies(caller: &Caller, access: &Access<'_>, budget: &Budget) -> Result<(), Denial> {
    let request = &Evaluation::new(caller, access, budget);
    unless_denied(request, &resource_verdict(request)).map(drop)
}

/// Decides whether `caller` may perform `access`.
pub fn decide(caller: &Caller, access: &Access<'_>, budget: &Budget) -> Result<(), Denial> {
    decide_on(&Evaluation::new(caller, access, budget))
}

pub(super) fn decide_on(request: &Evaluation<'_>) -> Result<(), Denial> {
    let Evaluation { caller, access, .. } = request;
    let other_owner = access.other_owner(caller);
    if other_owner.is_some_and(|owner| caller.basis.suspensions.is_inactive(owner)) {
        return Err(Denial::NOT_SHARED);
    }

    let resource = resource_verdict(request);
    let same_account = other_owner.is_none();
    let shared = resource.allowed.max(access.grant) != PrincipalMatch::None;
    // Refuse a caller from another account before evaluating their own policies. Otherwise they
    // could learn the resource's tags from the conditions of their own Deny statements.
    if !same_account && !shared {
        return Err(Denial::NOT_SHARED);
    }

    let allowed = unless_denied(request, &resource)?;
    // Within one account, a resource policy that names this very user or session needs no other
    // Allow.
    if same_account && resource.allowed == PrincipalMatch::Exact {
        return Ok(());
    }

    let require = |allowed: bool, policy_type| {
        allowed.then_some(()).ok_or(Denial::ImplicitDeny { policy_type })
    };
    let required = matches!(access.policy, ResourcePolicy::Required(..));
    require(shared || !required, PolicyType::Resource)?;
    let direct = (same_account && resource.allowed == PrincipalMatch::Role)
        || access.grant >= PrincipalMatch::Role;
    require(direct || allowed.identity, PolicyType::Identity)?;
    require(allowed.boundary, PolicyType::Boundary)?;
    require(allowed.session, PolicyType::Session)
}
