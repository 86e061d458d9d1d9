//! Deletes the keys and key stores of a closed account.

use casemate_aws_wire::{AccountId, Region, Result};
use casemate_database::Record;
use casemate_iam::Activity;
use serde_json::json;

use crate::model::external::ExternalStore;
use crate::model::key::Key;
use crate::model::path;
use crate::model::records::{KeyCount, Store};
use crate::state::Kms;
use crate::storage;

const PAGE: usize = 100;

impl Kms {
    /// Deletes all keys and custom key stores of `account`. The call is safe to repeat.
    ///
    /// The caller must have checked that the closed account's waiting period has ended.
    pub async fn delete_account(&self, account: &AccountId) -> Result<()> {
        let mut regions = self.database.all::<KeyCount>().await?;
        regions.retain(|count| count.owner.starts_with(&path(account, "")));

        // Replicas are deleted first, because a primary key must outlive them.
        for selected in [Key::is_replica, |_: &Key| true] {
            for region in &regions {
                self.delete_keys(&region.owner, selected).await?;
            }
        }

        self.delete_stores::<Store>(account).await?;
        self.delete_stores::<ExternalStore>(account).await
    }

    async fn delete_stores<S: Record>(&self, account: &AccountId) -> Result<()> {
        for store in self.database.all::<S>().await? {
            let id = store.id();
            let scope = store.scope();
            let Some(region) = scope.strip_prefix(&path(account, "")) else { continue };

            let mut tx = self.database.begin_for(account).await?;
            tx.delete::<KeyCount>(&id).await?;
            tx.delete::<S>(&id).await?;

            let event = Activity::service("kms", "DeleteCustomKeyStore").account(account);
            event
                .region(&Region::new(region))
                .details(json!({ "customKeyStoreId": id }))
                .commit(tx)
                .await?;
        }
        Ok(())
    }

    async fn delete_keys(&self, scope: &str, selected: fn(&Key) -> bool) -> Result<()> {
        let mut after = String::new();
        loop {
            let page = self.database.page::<Key>(scope, &after, PAGE).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = last.id();

            for key in page.into_iter().filter(selected) {
                let mut tx = self.database.begin_for(&key.account).await?;
                let Some(key) = tx.get::<Key>(&key.id()).await? else { continue };

                let event = Activity::service("kms", "DeleteKey").account(&key.account);
                let event = event.region(&key.region).resource(&key.arn());
                let event = event.details(json!({ "keyId": key.id }));
                storage::remove(&mut tx, key).await?;
                event.commit(tx).await?;
            }
        }
    }
}
