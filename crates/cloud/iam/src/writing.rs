//! The start of every write. Callers come from a cache, so each is checked again under the lock:
//! a revocation that has committed stops every write that commits after it.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Error, Result};
use casemate_database::{Database, Record as _, Transaction};

use crate::authentication::unrecognized;
use crate::records::{AccessKey, Account, Entity};
use crate::suspensions::Suspensions;
use crate::{Call, Caller, builtin};

impl Call<'_> {
    /// Starts the call's transaction on the records of `account`, and confirms the caller in it.
    pub async fn begin(&self, database: &Database, account: &AccountId) -> Result<Transaction> {
        let mut transaction = database.begin_call(account).await?;
        self.caller.confirm(&mut transaction).await?;
        if account != self.caller.account
            && transaction.get::<Account>(account).await?.is_some_and(|it| !it.is_active())
        {
            return Err(Error::access_denied("The resource's account does not accept calls."));
        }
        self.details().is_confirmed = true;
        Ok(transaction)
    }
}

impl Caller {
    /// Fails if the caller's credentials were revoked, or their policies have changed, since the
    /// call was authorized.
    pub async fn confirm(&self, transaction: &mut Transaction) -> Result<()> {
        if !self.access_key_id.is_empty() {
            let key = transaction.get::<AccessKey>(&self.access_key_id).await?;
            key.filter(|key| key.active && key.created == self.access_key_version.0)
                .ok_or_else(unrecognized)?;
        }
        let chain = self.session.as_ref().map(|session| &session.suspensions);
        let mut ids =
            chain.map_or_else(Vec::new, |chain| Vec::from_iter(chain.keys().map(String::from)));
        if !ids.iter().any(|id| *id == self.account) {
            ids.push(self.account.to_string());
        }
        let suspensions = Suspensions::of(transaction.get_many(&ids).await?);
        suspensions.admit(&self.account, self.session.as_ref())?;
        confirm_entities(transaction, &self.basis.entities()).await
    }
}

/// Fails with an error that clients retry, unless the stored entities equal the `cached` ones.
pub(crate) async fn confirm_entities(
    transaction: &mut Transaction,
    cached: &[&Entity],
) -> Result<()> {
    let mut cached = BTreeMap::from_iter(cached.iter().map(|entity| (entity.id(), *entity)));
    cached.retain(|_, entity| entity.account != builtin::ACCOUNT);
    let stored = transaction.get_many::<Entity>(&Vec::from_iter(cached.keys().cloned())).await?;
    if stored.len() == cached.len() && stored.iter().all(|it| cached.get(&it.id()) == Some(&it)) {
        return Ok(());
    }
    Err(Error::unavailable("Permissions changed while the call was in progress. Try again."))
}
