//! Counts each account's objects in the service clusters, in order to enforce the account's quota.
//!
//! An object counts from when its creation is recorded until it is destroyed. Crashes, merges and
//! earlier releases can leave a count wrong, so each key check recounts the objects in the
//! clusters.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, Arn, Error};
use casemate_database::{Database, Migration, Record as _, Result, Schema, Transaction};
use serde::{Deserialize, Serialize};

use crate::errors::limit_exceeded;
use crate::model::record;
use crate::model::records::Disposal;

pub(crate) const SCHEMA: Schema = Schema {
    component: "kms-object-counts",
    migrations: &[Migration::Tables(&[ObjectCount::TABLE])],
};
const ACCOUNTS_PER_TRANSACTION: usize = 200;

/// One account's count. Writers must hold the lock that is named after the `Disposal` table.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ObjectCount {
    account: AccountId,
    objects: u64,
    /// Additions minus removals, which a recount never resets. A recount compares this value before
    /// and after it lists the clusters, to account for the changes in between.
    changes: i64,
}
record!(ObjectCount, "kms_object_counts", |it| id: it.account.to_string());

/// The most objects that an account may have after a creation.
#[derive(Clone, Copy)]
pub(crate) struct ObjectQuota(pub(crate) u64);

impl ObjectQuota {
    /// No limit, as for an automatic rotation. The new object is still counted.
    pub(crate) const NONE: Self = Self(u64::MAX);

    /// Raises the quota a little, so that an account at its limit can still create the import
    /// tokens and the material that bring a key back into service.
    pub(crate) const fn with_reserve(self) -> Self {
        Self(self.0.saturating_add(self.0 / 10 + 2))
    }

    fn refusal(self) -> Error {
        limit_exceeded(format!(
            "An account has at most {} key materials and import tokens, in all regions together.",
            self.0
        ))
    }
}

/// Returns the account that owns an HSM object. The object's label is the ARN of its KMS key.
pub(crate) fn account_of(label: &str) -> Option<AccountId> {
    Arn::parse(label).map(|arn| AccountId::new(arn.account))
}

/// The counts of several accounts, held in memory while a transaction changes them.
struct Counts(BTreeMap<AccountId, ObjectCount>);

impl Counts {
    async fn read(tx: &mut Transaction, accounts: BTreeSet<AccountId>) -> Result<Self> {
        let ids = Vec::from_iter(accounts.iter().map(String::from));
        let stored = tx.get_many::<ObjectCount>(&ids).await?;
        Ok(Self(stored.into_iter().map(|it| (it.account.clone(), it)).collect()))
    }

    fn of(&mut self, account: &AccountId) -> &mut ObjectCount {
        let new = || ObjectCount { account: account.clone(), ..ObjectCount::default() };
        self.0.entry(account.clone()).or_insert_with(new)
    }

    fn add(&mut self, account: &AccountId, quota: ObjectQuota) -> casemate_aws_wire::Result<()> {
        let count = self.of(account);
        if count.objects >= quota.0 {
            return Err(quota.refusal());
        }
        (count.objects, count.changes) = (count.objects + 1, count.changes + 1);
        Ok(())
    }

    fn remove(&mut self, account: &AccountId) {
        let count = self.of(account);
        (count.objects, count.changes) = (count.objects.saturating_sub(1), count.changes - 1);
    }

    /// Sets the count to the `listed` objects plus the net change since the listing began.
    /// `changes` is the value that the account's field of that name had before the listing.
    fn correct(&mut self, account: &AccountId, listed: u64, changes: i64) {
        let count = self.of(account);
        count.objects = listed.saturating_add_signed(count.changes - changes);
    }

    async fn write(self, tx: &mut Transaction) -> Result<()> {
        tx.put_many(&Vec::from_iter(self.0.into_values())).await
    }
}

/// Counts one more object of `account`. Fails, and writes nothing, if that would exceed `quota`.
pub(crate) async fn charge(
    tx: &mut Transaction,
    account: &AccountId,
    quota: ObjectQuota,
) -> casemate_aws_wire::Result<()> {
    let mut counts = Counts::read(tx, [account.clone()].into()).await?;
    counts.add(account, quota)?;
    Ok(counts.write(tx).await?)
}

/// Counts one object fewer for each entry of `accounts`. An account can appear several times.
pub(crate) async fn release(tx: &mut Transaction, accounts: &[AccountId]) -> Result<()> {
    let mut counts = Counts::read(tx, accounts.iter().cloned().collect()).await?;
    accounts.iter().for_each(|account| counts.remove(account));
    counts.write(tx).await
}

/// A recount in progress. It holds the counts from before the clusters' objects were listed.
pub(crate) struct Recount(Counts);

impl Recount {
    pub(crate) async fn begin(database: &Database) -> Result<Self> {
        let all = database.all::<ObjectCount>().await?;
        Ok(Self(Counts(all.into_iter().map(|it| (it.account.clone(), it)).collect())))
    }

    /// Corrects the counts that differ from `listed`. Several front ends can do so at once.
    ///
    /// An object that is created or destroyed during the listing can count twice or not at all,
    /// until the next recount.
    pub(crate) async fn finish(
        self,
        database: &Database,
        listed: &BTreeMap<AccountId, u64>,
    ) -> Result<()> {
        let Self(Counts(before)) = self;
        let found = |account: &AccountId| listed.get(account).copied().unwrap_or(0);
        let is_wrong = |account: &&AccountId| {
            before.get(*account).map_or(0, |count| count.objects) != found(account)
        };
        let wrong = BTreeSet::from_iter(before.keys().chain(listed.keys()).filter(is_wrong));

        for accounts in Vec::from_iter(wrong).chunks(ACCOUNTS_PER_TRANSACTION) {
            let mut tx = database.begin_named(Disposal::TABLE).await?;
            let ids = accounts.iter().copied().cloned().collect();
            let mut counts = Counts::read(&mut tx, ids).await?;
            for &account in accounts {
                counts.correct(
                    account,
                    found(account),
                    before.get(account).map_or(0, |it| it.changes),
                );
            }

            counts.write(&mut tx).await?;
            tx.commit().await?;
        }
        Ok(())
    }
}

/// The objects that count against each account's quota. KMS's tables must exist.
pub async fn objects_by_account(database: &Database) -> Result<BTreeMap<AccountId, u64>> {
    Ok(database
        .all::<ObjectCount>()
        .await?
        .into_iter()
        .map(|it| (it.account, it.objects))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_recount_keeps_what_changed_after_its_listing() {
        let mut counts = Counts(BTreeMap::new());
        (0..9).for_each(|_| counts.add(&AccountId::new("a"), ObjectQuota(9)).unwrap());
        assert!(
            counts.add(&AccountId::new("a"), ObjectQuota(9)).is_err()
                && counts.add(&AccountId::new("b"), ObjectQuota(9)).is_ok()
        );

        let changes = counts.of(&AccountId::new("a")).changes;
        (0..2)
            .for_each(|_| counts.add(&AccountId::new("a"), ObjectQuota(9).with_reserve()).unwrap());
        counts.remove(&AccountId::new("a"));

        for _ in 0..2 {
            counts.correct(&AccountId::new("a"), 4, changes);
            assert_eq!(counts.of(&AccountId::new("a")).objects, 5);
        }
    }
}
