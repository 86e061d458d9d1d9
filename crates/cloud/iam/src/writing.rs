//! Begins the transaction of every API call that writes.
//!
//! A call is authorized against cached records, which may be slightly out of date. So the caller is
//! checked again inside the transaction, under the account's lock. Once a revocation has committed,
//! no later write by the revoked caller can commit.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Error, Result};
use casemate_database::{Database, Reads, Record as _, Transaction};

use crate::authentication::unrecognized;
use crate::records::{AccessKey, Account, Entity};
use crate::stored_bytes::StoredBytes;
use crate::suspensions::Suspensions;
use crate::{Call, Caller, builtin};

impl Call<'_> {
    /// Starts the call's transaction, locks `account`, and checks that the caller is still valid.
    ///
    /// The records in `reads` are fetched in the same round trip as the lock. Reading or writing
    /// any other record takes further round trips.
    pub async fn begin(
        &self,
        database: &Database,
        account: &AccountId,
        reads: Reads,
    ) -> Result<Transaction> {
        let transaction =
            database.begin_call(account, self.add_caller_reads(account, reads)).await?;
        Box::pin(self.confirm(transaction, account)).await
    }

    /// Like [`Self::begin`], but shares one commit with other calls of the account. The call must
    /// follow the rules of [`Database::join_call`].
    pub async fn join(
        &self,
        database: &Database,
        account: &AccountId,
        reads: Reads,
    ) -> Result<Transaction> {
        let transaction =
            database.join_call(account, self.add_caller_reads(account, reads)).await?;
        self.details().basis = transaction.basis();
        Box::pin(self.confirm(transaction, account)).await
    }

    /// Waits until the writes of other calls that this call has seen in a shared transaction have
    /// committed. The response may depend on those writes, so it must not be sent earlier.
    pub(crate) async fn await_basis(&self) -> Result<()> {
        let Some(basis) = self.details().basis.take() else { return Ok(()) };
        Ok(basis.committed().await?)
    }

    /// Adds the records that [`Self::confirm`] and the commit will read to `reads`.
    fn add_caller_reads(&self, account: &AccountId, reads: Reads) -> Reads {
        let caller = self.caller;
        let key = Some(caller.access_key_id.clone()).filter(|id| !id.is_empty());
        let entities = stored_entities(&caller.basis.entities()).into_keys();

        let reads = reads.records::<AccessKey>(key).records::<Entity>(entities);
        let reads = reads.records::<Account>(caller.accounts()).record::<Account>(account);
        reads.record::<StoredBytes>(account)
    }

    /// Checks the caller again, and checks that `account` is active if it is not the caller's own.
    async fn confirm(
        &self,
        mut transaction: Transaction,
        account: &AccountId,
    ) -> Result<Transaction> {
        self.caller.confirm(&mut transaction).await?;
        if account != self.caller.account
            && transaction.get::<Account>(account).await?.is_some_and(|it| !it.is_active())
        {
            return Err(Error::access_denied("The resource's account does not accept calls."));
        }
        self.details().locked = Some(account.clone());
        Ok(transaction)
    }
}

impl Caller {
    /// Returns the caller's account and the other accounts in its role chain.
    fn accounts(&self) -> Vec<String> {
        let chain = self.session.iter().flat_map(|session| session.suspensions.keys());
        let others = chain.filter(|id| **id != self.account);
        others.chain([&self.account]).map(String::from).collect()
    }

    /// Fails if the caller's credentials were revoked, or their policies have changed, since the
    /// call was authorized.
    async fn confirm(&self, transaction: &mut Transaction) -> Result<()> {
        if !self.access_key_id.is_empty() {
            let key = transaction.get::<AccessKey>(&self.access_key_id).await?;
            key.filter(|key| key.active && key.created == self.access_key_version.0)
                .ok_or_else(unrecognized)?;
        }

        let suspensions = Suspensions::of(transaction.get_many(&self.accounts()).await?);
        suspensions.admit(&self.account, self.session.as_ref())?;

        confirm_entities(transaction, &self.basis.entities()).await
    }
}

/// Indexes `entities` by record id. Built-in policies are left out, because they have no records.
fn stored_entities<'a>(entities: &[&'a Entity]) -> BTreeMap<String, &'a Entity> {
    let stored = entities.iter().filter(|entity| entity.account != builtin::ACCOUNT);
    stored.map(|entity| (entity.id(), *entity)).collect()
}

/// Fails with an error that clients retry, unless the stored entities equal the `cached` ones.
pub(crate) async fn confirm_entities(
    transaction: &mut Transaction,
    cached: &[&Entity],
) -> Result<()> {
    let cached = stored_entities(cached);
    let stored = transaction.get_many::<Entity>(&Vec::from_iter(cached.keys().cloned())).await?;
    if stored.len() == cached.len() && stored.iter().all(|it| cached.get(&it.id()) == Some(&it)) {
        return Ok(());
    }

    cached.into_values().for_each(|entity| transaction.evict(entity));
    Err(Error::unavailable("Permissions have just changed. Try again."))
}
