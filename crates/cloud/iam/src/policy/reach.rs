//! Decides whether a caller's own policies allow an action on all, some or none of the resources of
//! one type, such as aliases. Access reviews use this where a request chooses the resource's name.

use std::sync::Arc;

use super::document::Statement;
use super::{Certainty, Policy};
use crate::Caller;

impl Policy {
    /// Whether any Allow statement covers `action`, regardless of its resources and conditions.
    pub(crate) fn may_allow(&self, action: &str) -> bool {
        let action = action.to_ascii_lowercase();
        self.statements.iter().any(|it| !it.denies && it.has_action(&action))
    }
}

/// How surely the Deny statements of `policies`, or else their Allow statements, apply to `action`
/// on a resource whose ARN starts with `prefix`. `Allowed` means that one always applies.
fn coverage(policies: &[Arc<Policy>], denies: bool, action: &str, prefix: &str) -> Certainty {
    let covers = |statement: &Statement| {
        let listed = statement.resources.as_ref().filter(|it| !it.negated);
        let Some(listed) = listed.map(|it| &it.values) else { return Certainty::Conditional };
        if listed.iter().all(|it| it.matches_none_with(prefix)) {
            return Certainty::Denied;
        }

        let covers_all = listed.iter().any(|it| it.matches_all_with(prefix));
        if covers_all && statement.conditions.is_empty() {
            Certainty::Allowed
        } else {
            Certainty::Conditional
        }
    };

    let statements = policies.iter().flat_map(|it| &it.statements);
    let relevant = statements.filter(|it| it.denies == denies && it.has_action(action));
    relevant.map(covers).max().unwrap_or_default()
}

/// Evaluates the identity policies and the boundary of `caller` for `action` on the resources whose
/// ARNs start with `prefix`. The result is `Conditional` if in doubt.
pub(crate) fn foresee_on_all(caller: &Caller, action: &str, prefix: &str) -> Certainty {
    let action = &action.to_ascii_lowercase();
    let permitted_by = |policies: &[Arc<Policy>]| {
        let undenied = match coverage(policies, true, action, prefix) {
            Certainty::Allowed => Certainty::Denied,
            Certainty::Conditional => Certainty::Conditional,
            Certainty::Denied => Certainty::Allowed,
        };
        undenied.min(coverage(policies, false, action, prefix))
    };

    if caller.has_root_permissions() {
        return Certainty::Allowed;
    }
    let within_boundary = caller.boundary.as_deref().map_or(Certainty::Allowed, permitted_by);
    permitted_by(&caller.policies).min(within_boundary)
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::AccountId;
    use serde_json::{Value, json};

    use super::*;
    use crate::CallerKind;
    use crate::policy::PolicyKind;

    fn on_aliases(statements: &[(&str, &str)]) -> Certainty {
        let statement = |(effect, resource): &(&str, &str)| json!({ "Effect": effect, "Action": "kms:*", "Resource": resource });
        let document = json!({ "Statement": statements.iter().map(statement).collect::<Value>() });
        let policy = Policy::parse(&document.to_string(), PolicyKind::Identity).unwrap();
        let root = Caller::root(&AccountId::new("111122223333"));
        let user = Caller { kind: CallerKind::User, policies: vec![policy.into()], ..root };
        foresee_on_all(&user, "kms:CreateAlias", "arn:aws:kms:us-east-1:111122223333:alias/")
    }

    #[test]
    fn an_action_is_allowed_on_all_some_or_no_aliases() {
        let keys = "arn:aws:kms:us-east-1:111122223333:key/*";
        let some = "arn:aws:kms:*:*:alias/team-*";

        assert_eq!(on_aliases(&[("Allow", "*"), ("Deny", keys)]), Certainty::Allowed);
        assert_eq!(on_aliases(&[("Allow", "arn:aws:kms:*:*:alias/*")]), Certainty::Allowed);
        assert_eq!(on_aliases(&[("Allow", some)]), Certainty::Conditional);
        assert_eq!(on_aliases(&[("Allow", "*"), ("Deny", some)]), Certainty::Conditional);
        assert_eq!(on_aliases(&[("Allow", keys)]), Certainty::Denied);
        assert_eq!(on_aliases(&[("Allow", "*"), ("Deny", "*")]), Certainty::Denied);
    }
}
