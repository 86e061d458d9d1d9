//! The resources on which KMS's actions are authorized.

use casemate_iam::policy::{ActionScope, ResourceType};

use super::{OPERATIONS, Target, actions};

const KEYS: ResourceType = ResourceType { name: "keys", form: "arn:aws:kms:R:DDDDDDDDDDDD:key/N" };
const ALIASES: ResourceType =
    ResourceType { name: "aliases", form: "arn:aws:kms:R:DDDDDDDDDDDD:alias/N" };

/// Every action of KMS, IAM and STS, with the types of resource to which it applies. Policy
/// validation uses this to warn of statements that can never match.
#[must_use]
pub fn action_scopes() -> Vec<ActionScope> {
    let scope = |action: &str| {
        let row = OPERATIONS.iter().find(|it| it.action == action);
        let resources = match row.map_or(Target::Key, |it| it.target) {
            Target::Key => vec![KEYS],
            Target::Alias => vec![ALIASES, KEYS],
            Target::Grantee => vec![ResourceType::ANY],
            Target::Nothing => vec![ResourceType::NONE],
        };
        ActionScope { action: action.into(), resources }
    };
    actions().into_iter().map(scope).chain(casemate_iam::action_scopes()).collect()
}

#[cfg(test)]
mod tests {
    use casemate_iam::policy::{Policy, PolicyKind};
    use serde_json::{Value, json};

    use super::*;

    const KEY: &str = "arn:aws:kms:eu-west-1:111122223333:key/a";
    const ALIAS: &str = "arn:aws:kms:*:*:alias/a";

    fn warnings(mut statement: Value, attached: Option<&str>) -> Vec<String> {
        statement["Effect"] = "Deny".into();
        let kind = attached.map_or(PolicyKind::Identity, |_| PolicyKind::Resource);
        attached.inspect(|_| statement["Principal"] = "*".into());
        let policy = Policy::parse(&json!({ "Statement": statement }).to_string(), kind).unwrap();
        policy.scope_warnings(&action_scopes(), attached)
    }

    #[test]
    fn each_action_gets_a_warning_exactly_on_the_resources_that_it_lacks() {
        for row in OPERATIONS.iter().filter(|it| it.name != "ReEncrypt") {
            let warns = |resource: &str, attached| {
                !warnings(json!({ "Action": row.action, "Resource": resource }), attached)
                    .is_empty()
            };
            let expected = match row.target {
                Target::Key => [false, true, true, false],
                Target::Alias => [false, false, true, false],
                Target::Grantee => [false; 4],
                Target::Nothing => [true; 4],
            };
            let found = [
                warns(KEY, None),
                warns(ALIAS, None),
                warns("arn:aws:s3:::b", None),
                warns("*", Some(KEY)),
            ];
            assert!(found == expected && !warns("*", None), "{}: {found:?}", row.name);
        }
    }

    #[test]
    fn only_a_statement_that_never_applies_gets_a_warning() {
        for (statement, attached, expected) in [
            (json!({ "Action": "kms:De*", "Resource": ALIAS }), None, ""),
            (json!({ "Action": ["kms:Decrypt", "s3:GetObject"], "Resource": ALIAS }), None, ""),
            (json!({ "Action": ["kms:Decrypt", "*:Get*"], "Resource": ALIAS }), None, ""),
            (json!({ "NotAction": "kms:Decrypt", "Resource": ALIAS }), None, ""),
            (json!({ "Action": "kms:Decrypt", "NotResource": ALIAS }), None, ""),
            (json!({ "Action": "iam:PassRole", "Resource": KEY }), None, ""),
            (json!({ "Action": "kms:*crypt", "Resource": ALIAS }), None, "apply only to keys."),
            (
                json!({ "Action": "sts:AssumeRole", "Resource": "arn:aws:iam::*:user/a" }),
                None,
                "to roles.",
            ),
            (json!({ "Action": "iam:GetRole", "Resource": KEY }), None, "to roles."),
            (json!({ "Action": "kms:*", "Resource": format!("{KEY}b") }), Some(KEY), "key/a."),
        ] {
            let found = warnings(statement.clone(), attached).concat();
            assert!(
                found.ends_with(expected) && found.is_empty() == expected.is_empty(),
                "{statement}: {found}"
            );
        }
    }
}
