//! Detects a resource policy that locks out the resource's own account, because it leaves nobody
//! there who can perform an action.

use std::collections::BTreeSet;

use casemate_aws_wire::Arn;

use super::document::Statement;
use super::pattern::{self, Template};
use super::{Budget, Policy, Principal, PrincipalIds};

/// Whether a `Principal` element that lists `named` covers every caller that `allowed` covers. Both
/// are assumed to be in the same account.
fn includes(named: &Principal, allowed: &Principal) -> bool {
    named == allowed || !matches!(named, Principal::Arn(_))
}

/// Whether a `NotPrincipal` element that lists `named` can exempt any caller that `allowed` covers.
fn may_exempt(named: &Principal, allowed: &Principal) -> bool {
    match (named, allowed) {
        // In `NotPrincipal`, an account stands only for its root user.
        (Principal::Account(_), Principal::Arn(_)) => false,
        // If either ARN is a session, it may belong to the user or role that the other ARN names.
        (Principal::Arn(one), Principal::Arn(other)) => {
            one == other || [one, other].iter().any(|it| it.starts_with("arn:aws:sts:"))
        }
        _ => true,
    }
}

impl Policy {
    /// Whether no principal of the resource's account can ever perform `action`. `existing` holds
    /// the unique ids of that account's users and roles.
    ///
    /// The answer is optimistic: a caller is assumed to meet the conditions of every Allow, and to
    /// avoid the conditions of every Deny.
    #[must_use]
    pub fn locks_out(
        &self,
        action: &str,
        resource: &str,
        ids: &PrincipalIds,
        existing: &BTreeSet<String>,
    ) -> bool {
        let action = action.to_ascii_lowercase();
        let account = Arn::parse(resource).map(|it| it.account);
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
        let applies = |statement: &&Statement| {
            statement.has_action(&action)
                && statement.resources.iter().all(|it| it.selects(names_resource))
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
