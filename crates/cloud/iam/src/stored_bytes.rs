//! The quota on the bytes of an account's records.
//!
//! A call is charged at its commit for what it adds. Background work, merges and earlier releases
//! charge nothing, so the records are measured again from time to time.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Code, Error, Result};
use casemate_database::{
    self as database, Database, Found, Migration, Owned, Reads, Record, Schema, Transaction,
};
use serde::{Deserialize, Serialize};

use crate::federation::Provider;
use crate::instance_profiles::InstanceProfile;
use crate::records::Entity;
use crate::{Call, DefaultQuota, Iam, Quota};

pub(crate) const SCHEMA: Schema = Schema {
    component: "iam-stored-bytes",
    migrations: &[Migration::Tables(&[StoredBytes::TABLE])],
};

/// Access keys and sessions are small, and their numbers have quotas.
const OWNED: [Owned; 3] = [
    Owned::by_scope(Entity::TABLE),
    Owned::by_scope(InstanceProfile::TABLE),
    Owned::by_scope(Provider::TABLE),
];

/// They bring a key back into service. What an import adds counts as an HSM object.
const RESTORATIONS: [&str; 6] = [
    "CancelKeyDeletion",
    "ConnectCustomKeyStore",
    "EnableKey",
    "GetParametersForImport",
    "ImportKeyMaterial",
    "RestoreBackup",
];

/// Its writers hold the account's lock.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredBytes {
    account: AccountId,
    bytes: u64,
    /// The sum of all charges, from which a measurement learns what it has missed.
    charges: i64,
}

impl Record for StoredBytes {
    const TABLE: &'static str = "account_bytes";

    fn id(&self) -> String {
        self.account.to_string()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl StoredBytes {
    /// A forged count is reported and replaced. It must not stop a revocation.
    fn or_zero(read: database::Result<Option<Self>>, account: &AccountId) -> Result<Self> {
        match read {
            Ok(Some(stored)) => Ok(stored),
            Ok(None) | Err(database::Error::Refused(_)) => {
                Ok(Self { account: account.clone(), bytes: 0, charges: 0 })
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(crate) struct StorageLimit {
    /// In MiB.
    default: Option<DefaultQuota>,
    tables: Vec<Owned>,
}

impl Iam {
    /// Applies [`Quota::StoredBytes`] to the callers that are authenticated from now on. `tables`
    /// are those of the other services.
    pub fn limit_storage(&self, default: Option<DefaultQuota>, tables: &[Owned]) {
        let tables = [&OWNED, tables].concat();
        self.storage.get_or_init(|| StorageLimit { default, tables }.into());
    }

    /// Corrects an account's count. What is written or deleted meanwhile can count twice, until the
    /// next time.
    pub async fn measure_storage(&self, account: &AccountId) -> Result<()> {
        let Some(limit) = self.storage.get() else { return Ok(()) };
        let before = StoredBytes::or_zero(self.database.get(account).await, account)?;
        let measured = self.database.stored_bytes(account, &limit.tables).await?;
        if measured == before.bytes {
            return Ok(());
        }

        let mut transaction = self.database.begin_for(account).await?;
        let present = StoredBytes::or_zero(transaction.get(account).await, account)?;
        let bytes = measured.saturating_add_signed(present.charges - before.charges);
        transaction.put(&StoredBytes { bytes, ..present }).await?;
        Ok(transaction.commit().await?)
    }
}

/// The bytes that count against each account's quota.
pub async fn stored_bytes_by_account(database: &Database) -> Result<BTreeMap<AccountId, u64>> {
    Ok(database
        .all::<StoredBytes>()
        .await?
        .into_iter()
        .map(|it| (it.account, it.bytes))
        .collect())
}

impl Call<'_> {
    /// What [`Self::check_storage`] needs.
    pub fn storage_reads(&self) -> Reads {
        Reads::default().record::<StoredBytes>(&self.caller.account)
    }

    /// Refuses a creation in the caller's account as its commit would, before it has cost anything.
    pub fn check_storage(&self, found: &Found<'_>, bytes: usize) -> Result<()> {
        let account = &self.caller.account;
        let stored = found.get_many(&[account.into()]).map(|mut it| it.pop());
        self.admit_storage(account, StoredBytes::or_zero(stored, account)?.bytes + bytes as u64)
    }

    /// Adds the growth of the account's records to its count, in the call's transaction.
    pub(crate) async fn charge_storage(&self, transaction: &mut Transaction) -> Result<()> {
        let (limit, account) = (self.caller.basis.storage.as_ref(), self.details().locked.clone());
        let Some((limit, account)) = limit.zip(account) else { return Ok(()) };
        let growth: i64 = limit.tables.iter().map(|it| transaction.growth(it.table())).sum();
        if growth == 0 {
            return Ok(());
        }

        let before = StoredBytes::or_zero(transaction.get(&account).await, &account)?;
        let bytes = before.bytes.saturating_add_signed(growth);
        if growth > 0 {
            self.admit_storage(&account, bytes)?;
        }
        let after = StoredBytes { bytes, charges: before.charges + growth, ..before };
        Ok(transaction.put(&after).await?)
    }

    fn admit_storage(&self, account: &AccountId, bytes: u64) -> Result<()> {
        let default = self.caller.basis.storage.as_ref().and_then(|it| it.default?.enforced());
        let quota = self.caller.basis.quotas.get(account, Quota::StoredBytes).or(default);
        let Some(mib) = quota.filter(|mib| bytes > u64::from(*mib) << 20) else { return Ok(()) };
        if RESTORATIONS.contains(&self.operation) || self.is_revocation() {
            return Ok(());
        }

        let message = format!(
            "An account's keys, grants, policies and other records take at most {mib} MiB, in all \
             regions together."
        );
        Err(Error::new(Code::LimitExceededException, message))
    }
}
