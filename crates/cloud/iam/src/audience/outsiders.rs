//! Builds the subjects of an access review for accounts other than the resource's own. The reviewer
//! cannot see their identity policies, so each account is assumed to allow its principals
//! everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use casemate_aws_wire::{AccountId, Arn, validate};

use super::Named;
use super::subject::{Candidate, PRINCIPAL_TAG, Subject, SubjectKind};
use crate::policy::{Policy, PolicyKind, Principal};
use crate::{Caller, CallerKind};

const ACCOUNT_KEYS: [&str; 2] = ["aws:principalaccount", "kms:calleraccount"];
const ARN_KEY: &str = "aws:principalarn";
/// A placeholder id for all accounts that the resource does not mention. No real account has this
/// id.
const ANY_OTHER_ACCOUNT: &str = "any other account";

fn allow_all() -> Vec<Arc<Policy>> {
    static POLICY: LazyLock<Vec<Arc<Policy>>> = LazyLock::new(|| {
        let document = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
        let policy = Policy::parse(document, PolicyKind::Identity).into_iter();
        policy.map(|it| Arc::new(it.named(String::new()))).collect()
    });
    POLICY.clone()
}

/// Finds the patterns with which the policy's conditions test the caller's account id. Each is
/// returned with the condition key that it tests.
fn tested_accounts(policy: &Policy) -> Vec<(&'static str, String)> {
    let of_arn = |arn: String| arn.split(':').nth(4).unwrap_or("*").to_owned();
    let in_arns = policy.tested_values(ARN_KEY).map(|it| (ARN_KEY, of_arn(it)));
    let alone =
        ACCOUNT_KEYS.iter().flat_map(|key| policy.tested_values(key).map(|value| (*key, value)));
    // A key that is used as a policy variable can be compared with anything, so it counts as the
    // pattern `*`.
    let variables = ACCOUNT_KEYS.into_iter().chain([ARN_KEY]).filter(|it| policy.has_variable(it));
    in_arns.chain(alone).chain(variables.map(|it| (it, "*".into()))).collect()
}

/// Builds a caller in another `account` whose identity policy allows everything. `arn` names a
/// user, role or session, `id` is the unique id that the ARN is bound to, and `tested` comes from
/// `tested_accounts`.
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

    // A tested key is open if the condition's result can differ between the callers for whom this
    // candidate stands. A pattern that spells out a different account's id gives the same result
    // for all of them.
    let is_open = |(key, pattern): &&(&str, String)| match validate::is_account(pattern) {
        true => *key == ARN_KEY && *pattern == **account,
        false => *key == ARN_KEY || **account == *ANY_OTHER_ACCOUNT,
    };
    let mut open =
        BTreeSet::from([PRINCIPAL_TAG, "aws:principaltype", "aws:userid", "aws:username"]);
    open.extend(tested.iter().filter(is_open).map(|(key, _)| *key));
    Candidate { caller, open }
}

/// Returns one subject for each other account that the resource mentions, and one subject for all
/// remaining accounts.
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
