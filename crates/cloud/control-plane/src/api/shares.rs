//! An index of the backups that may be shared with each account, so that finding them does not read
//! every account's backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Arn};
use casemate_database::View;
use casemate_iam::policy::{Policy, PolicyKind, Principal};

use crate::model::Backup;

/// For each backup that has a policy, the sorted ids of the other accounts that the policy names.
#[derive(Clone, Default)]
pub(super) struct Shares(BTreeMap<String, Arc<[u64]>>);

impl Shares {
    /// The ids of the backups with a policy that names `account` or one of its principals.
    pub(super) fn naming(&self, account: &AccountId) -> Vec<String> {
        let Ok(account) = account.parse() else { return Vec::new() };
        let named = self.0.iter().filter(|(_, accounts)| accounts.binary_search(&account).is_ok());
        named.map(|(id, _)| id.clone()).collect()
    }
}

impl View for Shares {
    type Record = Backup;

    const WHOLE_TABLE: bool = true;

    fn insert(&mut self, backup: Backup) {
        let policy = backup.policy.as_ref().map(|it| Policy::parse(it, PolicyKind::Resource));
        let Some(Ok(policy)) = policy else { return };
        let accounts = policy.principals().filter_map(|principal| match principal {
            Principal::Account(id) => Some(id.as_str()),
            Principal::Arn(arn) => Some(Arn::parse(arn)?.account),
            Principal::Everyone | Principal::External(_) => None,
        });
        let others = accounts.filter(|it| *it != backup.account).filter_map(|it| it.parse().ok());
        let others = BTreeSet::<u64>::from_iter(others);
        self.0.insert(backup.id, others.into_iter().collect());
    }

    fn remove(&mut self, id: &str) {
        self.0.remove(id);
    }
}
