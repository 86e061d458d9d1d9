//! The other accounts that a resource may admit. Their own policies are unknown, so each counts as
//! allowing everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use casemate_aws_wire::{AccountId, Arn, validate};

use super::Named;
use super::subject::{Candidate, PRINCIPAL_TAG, Subject, SubjectKind};
use crate::policy::{Policy, PolicyKind, Principal};
use crate::{Caller, CallerKind};

const ACCOUNT_KEYS: [&str; 2] = ["aws:principalaccount", "kms:calleraccount"];
const ARN_KEY: &str = "aws:principalarn";
/// No account has this id.
const ANY_OTHER_ACCOUNT: &str = "any other account";

fn allow_all() -> Vec<Arc<Policy>> {
    static POLICY: LazyLock<Vec<Arc<Policy>>> = LazyLock::new(|| {
        let document = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
        let policy = Policy::parse(document, PolicyKind::Identity).into_iter();
        policy.map(|it| Arc::new(it.named(String::new()))).collect()
    });
    POLICY.clone()
}

/// The patterns of account ids in the conditions on each key that names the caller's account.
fn tested_accounts(policy: &Policy) -> Vec<(&'static str, String)> {
    let of_arn = |arn: String| arn.split(':').nth(4).unwrap_or("*").to_owned();
    let in_arns = policy.tested_values(ARN_KEY).map(|it| (ARN_KEY, of_arn(it)));
    let alone = ACCOUNT_KEYS.iter().flat_map(|key| policy.tested_values(key).map(|it| (*key, it)));
    // As a variable, the key can be compared with anything.
    let variables = ACCOUNT_KEYS.into_iter().chain([ARN_KEY]).filter(|it| policy.has_variable(it));
    in_arns.chain(alone).chain(variables.map(|it| (it, "*".into()))).collect()
}

/// `arn` is that of a user, role or session, and `id` the unique id that it is bound to.
fn candidate(
    account: &AccountId,
    arn: String,
    id: &str,
    tested: &[(&'static str, String)],
) -> Candidate {
    let caller = Caller {
        kind: CallerKind::User,
        principal_arn: arn.clone(),
        arn,
        user_id: id.into(),
        policies: allow_all(),
        ..Caller::root(account)
    };

    // A value that names another account decides a condition, whoever calls.
    let is_open = |(key, pattern): &&(&str, String)| match validate::is_account(pattern) {
        true => *key == ARN_KEY && *pattern == **account,
        false => *key == ARN_KEY || **account == *ANY_OTHER_ACCOUNT,
    };
    let mut open =
        BTreeSet::from([PRINCIPAL_TAG, "aws:principaltype", "aws:userid", "aws:username"]);
    open.extend(tested.iter().filter(is_open).map(|(key, _)| *key));
    Candidate { caller, open }
}

/// One subject for each account that the resource mentions, and one for all others.
pub(super) fn of(own: &AccountId, policy: &Policy, named: &[Named<'_>]) -> Vec<Subject> {
    let tested = tested_accounts(policy);
    let mentioned = tested.iter().map(|(_, it)| it.as_str()).filter(|it| validate::is_account(it));
    let mut accounts =
        BTreeMap::from_iter(mentioned.chain([ANY_OTHER_ACCOUNT]).map(|it| (it, BTreeSet::new())));
    for (principal, ids) in named {
        match principal {
            Principal::Account(id) => drop(accounts.entry(id).or_default()),
            Principal::Arn(arn) => {
                let account = Arn::parse(arn).map_or(ANY_OTHER_ACCOUNT, |it| it.account);
                accounts.entry(account).or_default().insert((arn, ids.0.get(arn)));
            }
            Principal::Everyone | Principal::External(_) => {}
        }
    }
    accounts.remove(own.as_str());

    let subject = |(id, principals): (&str, BTreeSet<(&String, Option<&String>)>)| {
        let account = AccountId::new(id);
        let one = |arn: String, id: &str| candidate(&account, arn, id, &tested);
        let named =
            principals.into_iter().map(|(arn, id)| one(arn.clone(), id.map_or("", |it| it)));
        let root = Candidate { caller: Caller::root(&account), ..one(String::new(), "") };
        let anybody = one(format!("arn:aws:iam::{id}:user/*"), "");

        let kind = if id == ANY_OTHER_ACCOUNT { SubjectKind::Public } else { SubjectKind::Account };
        Subject::new(kind, id.into(), named.chain([root, anybody]).collect())
    };
    accounts.into_iter().map(subject).collect()
}
