//! Builds the subjects of an access review for accounts other than the resource's own. The reviewer
//! cannot see their identity policies, so each account is assumed to allow its principals
//! everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use casemate_aws_wire::{AccountId, Arn, validate};

use super::Named;
use super::subject::{Candidate, PRINCIPAL_TAG, Subject, SubjectKind};
use crate::policy::{Policy, PolicyKind, Principal};
use crate::records::Kind;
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

/// Returns the ARN of the role if `arn` names a role session, and otherwise `arn`. The role's path
/// is not known, so it is left out.
fn principal_arn(account: &AccountId, arn: &str) -> String {
    let role = arn.split_once(":assumed-role/").and_then(|(_, it)| it.split('/').next());
    role.map_or_else(|| arn.into(), |role| Kind::Role.arn(account, "/", role))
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
        principal_arn: principal_arn(account, &arn),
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
    Candidate::new(caller, open)
}

/// A subject outside the resource's account.
pub(super) struct Outsider {
    pub(super) subject: Subject,
    /// For a named user or role, its account and the unique id that its name is bound to.
    pub(super) bound_to: Option<(AccountId, String)>,
}

/// Builds the subject for all principals of `account`.
fn whole_account(account: &str, tested: &[(&'static str, String)]) -> Subject {
    let kind =
        if account == ANY_OTHER_ACCOUNT { SubjectKind::Public } else { SubjectKind::Account };
    let id = &AccountId::new(account);
    let anybody = candidate(id, format!("arn:aws:iam::{id}:user/*"), "", tested);
    let root = Candidate {
        caller: Caller::root(id),
        open: anybody.open.clone(),
        proviso: Some("If the caller is the account's root user"),
    };
    Subject::new(kind, account.into(), vec![anybody, root])
}

impl Subject {
    /// Returns the subject for all accounts that `policy` does not mention.
    #[must_use]
    pub fn public(policy: &Policy) -> Self {
        whole_account(ANY_OTHER_ACCOUNT, &tested_accounts(policy))
    }
}

/// Returns one subject for each other account that the resource mentions, and one for each
/// principal that it names there. Each comes with a sort key that starts with the account's id.
pub(super) fn of(
    own: &AccountId,
    policy: &Policy,
    named: &[Named<'_>],
) -> BTreeMap<String, Outsider> {
    let tested = tested_accounts(policy);
    let mentioned = tested.iter().map(|(_, it)| it.as_str()).filter(|it| validate::is_account(it));
    let mut accounts = BTreeSet::from_iter(mentioned);

    let mut outsiders = BTreeMap::new();
    for (principal, ids) in named {
        if let Principal::Account(id) = principal {
            accounts.insert(id);
        }
        let Principal::Arn(arn) = principal else { continue };
        let Some(parsed) = Arn::parse(arn).filter(|it| it.account != own) else { continue };

        // The public subject leaves this account out, so its other principals need a subject too.
        accounts.insert(parsed.account);

        let account = AccountId::new(parsed.account);
        let id = ids.0.get(arn).cloned();
        let unique_id = id.as_deref().unwrap_or_default();
        // A name that was deleted and reused can be bound to two ids.
        let place = format!("{account}/{arn}/{unique_id}");

        let candidates = vec![candidate(&account, arn.clone(), unique_id, &tested)];
        let subject = Subject::new(SubjectKind::Foreign, arn.clone(), candidates);
        outsiders.insert(place, Outsider { subject, bound_to: id.map(|id| (account, id)) });
    }

    accounts.remove(own.as_str());
    for account in accounts {
        let subject = whole_account(account, &tested);
        outsiders.insert(account.into(), Outsider { subject, bound_to: None });
    }
    outsiders
}
