//! A key store with its keys, which the user sees before an action that stops or endangers them.

use casemate_aws_wire::Result;
use serde_json::json;

use super::key_stores::{self, Store};
use super::keys::Found;
use crate::context::{Context, KMS};

pub(super) struct StoreKeys {
    pub(super) store: Store,
    /// The first page of the store's keys.
    pub(super) found: Result<Found>,
}

impl StoreKeys {
    /// Reads the stores that have the id `id`, or that use the cluster with this id.
    pub(super) async fn read(cx: &Context<'_>, id: &str) -> Result<Vec<Self>> {
        let mut stores = key_stores::describe(cx).await?.custom_key_stores;
        stores.retain(|it| {
            it.custom_key_store_id == id || it.cloud_hsm_cluster_id.as_deref() == Some(id)
        });

        let mut all = Vec::new();
        for store in stores {
            let input = json!({ "Query": "", "CustomKeyStoreId": store.custom_key_store_id });
            all.push(Self { found: cx.call(KMS, "SearchKeys", input).await, store });
        }
        Ok(all)
    }
}
