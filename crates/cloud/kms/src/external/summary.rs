//! What the operator's commands report about external key stores.

use casemate_aws_wire::{AccountId, Result};
use casemate_database::Database;

use crate::model::external::{EXTERNAL_SCHEMA, ExternalStore};
use crate::model::records::{KeyCount, SCHEMA};

/// A summary of one external key store. The installation holds only the inner key of each of its
/// KMS keys, and the outer key is behind the proxy.
pub struct ExternalKeys {
    /// The store's id.
    pub store: String,
    /// The account that owns the store.
    pub account: AccountId,
    /// The store's `XksProxyUriEndpoint`.
    pub endpoint: String,
    /// The number of KMS keys in the store.
    pub keys: usize,
}

impl ExternalKeys {
    /// Lists every external key store, without contacting any proxy.
    pub async fn list(database: &Database) -> Result<Vec<Self>> {
        database.migrate(&SCHEMA).await?;
        database.migrate(&EXTERNAL_SCHEMA).await?;
        let mut all = Vec::new();
        for ExternalStore { id, account, proxy, .. } in database.all().await? {
            let keys = database.get::<KeyCount>(&id).await?.map_or(0, |count| count.keys);
            all.push(Self { store: id, account, endpoint: proxy.endpoint, keys });
        }
        Ok(all)
    }
}
