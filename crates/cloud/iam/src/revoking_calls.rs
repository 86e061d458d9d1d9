//! Recognizes the calls that can only take access or resources away. No quota refuses them.

use serde_json::Value;

use crate::Call;

/// How their names begin. Attaching a policy or joining a group can bring a Deny, and adds only an ARN.
const NAMES: [&str; 15] = [
    "AddUserToGroup",
    "Attach",
    "Delete",
    "Detach",
    "Disable",
    "Disconnect",
    "PutRolePermissionsBoundary",
    "PutUserPermissionsBoundary",
    "Remove",
    "Retire",
    "Revoke",
    "ScheduleKeyDeletion",
    "SetDefaultPolicyVersion",
    "Untag",
    "UpdateAccessKey",
];
/// Their handlers call [`Call::note_replaced_policy`].
const REPLACEMENTS: [&str; 6] = [
    "CreatePolicyVersion",
    "PutGroupPolicy",
    "PutKeyPolicy",
    "PutRolePolicy",
    "PutUserPolicy",
    "UpdateAssumeRolePolicy",
];
/// Keys are many, so the Deny statements that each can gain for free need a bound.
const DENY_BYTES_MAX: usize = 4096;

/// The statements that are not a Deny.
fn allows(document: &str) -> Option<Vec<Value>> {
    let mut root: Value = serde_json::from_str(document.trim_start_matches('\u{feff}')).ok()?;
    let mut statements = match root.get_mut("Statement")?.take() {
        Value::Array(list) => list,
        single => vec![single],
    };
    statements.retain(|it| it["Effect"] != "Deny");
    Some(statements)
}

/// Whether `new` has no Allow beyond those of `old`, and only a few Deny statements.
fn adds_only_denies(old: &str, new: &str) -> bool {
    let (Some(mut before), Some(after)) = (allows(old), allows(new)) else { return false };
    // Indentation about doubles a policy.
    let bytes_max = DENY_BYTES_MAX + 2 * after.iter().map(|it| it.to_string().len()).sum::<usize>();
    let mut take = |wanted: &Value| {
        before.iter().position(|it| it == wanted).map(|at| before.swap_remove(at)).is_some()
    };
    new.len() <= bytes_max && after.iter().all(&mut take)
}

impl Call<'_> {
    /// Notes that the call replaces a policy, which is a revocation if it adds only denials.
    pub fn note_replaced_policy(&self, old: &str, new: &str) {
        self.mark_revocation(adds_only_denies(old, new));
    }

    pub(crate) fn may_replace_policy(&self) -> bool {
        REPLACEMENTS.contains(&self.operation)
    }

    pub(crate) fn is_revocation(&self) -> bool {
        let stores_only_denies = || {
            let params = self.input.params().ok()?;
            Some(allows(params.get("PolicyDocument")?)?.is_empty())
        };
        NAMES.iter().any(|it| self.operation.starts_with(it))
            || self.is_marked_revocation()
            || self.operation.contains("Policy") && stores_only_denies() == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_is_a_revocation_only_if_it_gains_nothing_but_a_few_denials() {
        let allow = json!({ "Effect": "Allow", "Action": "kms:*" });
        let deny = json!({ "Effect": "Deny", "Action": "kms:Decrypt" });
        let other = json!({ "Effect": "Allow", "Action": "*" });
        let old = json!({ "Statement": allow }).to_string();
        let counts = |statements: &[&Value]| {
            adds_only_denies(&old, &format!("{:#}", json!({ "Statement": statements })))
        };

        assert!(counts(&[&deny, &allow]) && counts(&[&deny]));
        assert!(!counts(&[&deny, &other]) && !counts(&[&allow, &allow]));
        assert!(!counts(&[&deny; 100]) && !adds_only_denies(&old, "{}"));
    }
}
