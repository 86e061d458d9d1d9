//! Decides whether a resource's policy leaves anybody in its account who can perform an action.

use std::collections::BTreeSet;

use casemate_aws_wire::Arn;

use super::document::Statement;
use super::pattern::{self, Template};
use super::{Budget, Policy, Principal, PrincipalIds};

/// Whether a `Principal` element with `named` covers every caller that `allowed` does, in one account.
fn includes(named: &Principal, allowed: &Principal) -> bool {
    named == allowed || !matches!(named, Principal::Arn(_))
}

/// Whether a `NotPrincipal` element with `named` can spare a caller that `allowed` covers.
fn may_exempt(named: &Principal, allowed: &Principal) -> bool {
    match (named, allowed) {
        // There, an account stands only for its root user.
        (Principal::Account(_), Principal::Arn(_)) => false,
        // A session can belong to the other one.
        (Principal::Arn(one), Principal::Arn(other)) => {
            one == other || [one, other].iter().any(|it| it.starts_with("arn:aws:sts:"))
        }
        _ => true,
    }
}

impl Policy {
    /// Whether no principal of the resource's account can ever perform `action`. `existing` has the
    /// unique ids of its users and roles. A caller is assumed to meet the conditions of every Allow,
    /// and to avoid those of every Deny.
    #[must_use]
    pub fn locks_out(
        &self,
        action: &str,
        resource: &str,
        ids: &PrincipalIds,
        existing: &BTreeSet<String>,
    ) -> bool {
        let (action, account) =
            (action.to_ascii_lowercase(), Arn::parse(resource).map(|it| it.account));
        let can_call = |principal: &Principal| match principal {
            Principal::Everyone => true,
            Principal::Account(id) => account == Some(id),
            Principal::Arn(arn) => {
                Arn::parse(arn).map(|it| it.account) == account
                    && ids.0.get(arn).is_none_or(|id| existing.contains(id))
            }
            Principal::External(_) => false,
        };
        let names_resource =
            |it: &Template| pattern::matches(&it.outline(), resource.chars(), &Budget::default());
        let applies = |it: &&Statement| {
            it.has_action(&action) && it.resources.iter().all(|it| it.selects(names_resource))
        };
        let (denies, allows): (Vec<_>, Vec<_>) =
            self.statements.iter().filter(applies).partition(|it| it.denies);
        let is_denied = |principal: &Principal| {
            let certain = denies.iter().filter(|it| it.conditions.is_empty());
            certain.flat_map(|it| &it.principals).any(|named| {
                let relation = if named.negated { may_exempt } else { includes };
                named.selects(|it| can_call(it) && relation(it, principal))
            })
        };
        let mut allowed = allows.iter().flat_map(|it| &it.principals).flat_map(|it| &it.values);
        !allowed.any(|it| can_call(it) && !is_denied(it))
    }
}
