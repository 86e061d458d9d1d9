//! The external key stores that this front end uses, and calls to their proxies.

use std::ops::Deref;
use std::sync::Arc;

use casemate_aws_wire::{Error, Result, Timestamp};
use casemate_database::{Cache, Charge, Database, Evict, Record, Secrets, footprint};
use casemate_xks::client::reply::Reply;
use casemate_xks::client::{Failure, Target};
use casemate_xks::{Call, Credential, Metadata};
use tokio::sync::OnceCell;

use super::config::host;
use super::endpoints::Endpoints;
use crate::limits::{KEYS_CACHED, STORES_CACHED};
use crate::model::external::{ExternalStore, OuterKey};
use crate::model::key::Key;
use crate::model::records::ConnectionState;

/// The `kmsOperation` of a periodic health check.
pub(crate) const PROBE: &str = "KmsHealthCheck";

/// An external key store as the cache holds it. The proxy's secret is decrypted at its first use.
pub(crate) struct LoadedStore {
    record: ExternalStore,
    credential: OnceCell<Credential>,
}

impl From<ExternalStore> for LoadedStore {
    fn from(record: ExternalStore) -> Self {
        Self { record, credential: OnceCell::new() }
    }
}

impl LoadedStore {
    /// Estimates the memory of this cache entry. The proxy's settings are counted twice, as an
    /// upper bound for the decrypted credential.
    fn charge(&self) -> Charge {
        Charge::new(&self.account, footprint::<Self>(&(&self.record, &self.proxy)))
    }
}

impl Deref for LoadedStore {
    type Target = ExternalStore;

    fn deref(&self) -> &ExternalStore {
        &self.record
    }
}

pub(crate) struct External {
    pub(crate) endpoints: Endpoints,
    database: Database,
    secrets: Secrets,
    pub(crate) stores: Cache<LoadedStore>,
    pub(crate) outer_keys: Cache<OuterKey>,
}

impl External {
    pub(crate) fn new(endpoints: Endpoints, database: Database, secrets: Secrets) -> Self {
        let stores = Cache::new(&database, STORES_CACHED, &[(ExternalStore::TABLE, Evict::Id)])
            .charging(LoadedStore::charge);
        let outer_keys = Cache::new(&database, KEYS_CACHED, &[(OuterKey::TABLE, Evict::Id)])
            .charging(|it: &OuterKey| Charge::new(&it.store, footprint::<OuterKey>(it)));
        Self { endpoints, database, secrets, stores, outer_keys }
    }

    /// Like [`crate::hsm::Pool::store`].
    pub(crate) async fn store(&self, id: &str) -> Result<Option<Arc<LoadedStore>>> {
        let load =
            || async { Result::Ok(self.database.get::<ExternalStore>(id).await?.map(Into::into)) };
        match self.stores.get_or_load(id, load).await? {
            Some(it) if it.state == ConnectionState::Connecting => Ok(load().await?.map(Arc::new)),
            cached => Ok(cached),
        }
    }

    pub(crate) async fn connected_store(&self, id: &str) -> Result<Option<Arc<LoadedStore>>> {
        Ok(self.store(id).await?.filter(|store| store.state == ConnectionState::Connected))
    }

    pub(crate) async fn outer_key(&self, key: &Key) -> Result<Option<Arc<OuterKey>>> {
        let id = key.id();
        Ok(self.outer_keys.get_or_load(&id, || self.database.get(&id)).await?)
    }

    async fn credential<'a>(&self, store: &'a LoadedStore) -> Result<&'a Credential> {
        let decrypt = || async {
            let secret = self.secrets.decrypt(&store.id, &store.proxy.secret).await?;
            Credential::new(&store.proxy.access_key_id, secret.expose()).map_err(Error::internal)
        };
        store.credential.get_or_try_init(decrypt).await
    }

    /// Calls the store's proxy, and passes the reply to `check`. The outer error is a failure of
    /// KMS itself, and the inner one is a failure of the proxy.
    pub(crate) async fn call<T>(
        &self,
        store: &LoadedStore,
        key_id: &str,
        call: Call<'_>,
        metadata: Metadata,
        check: impl Fn(Reply<'_>) -> std::result::Result<T, Failure>,
    ) -> Result<std::result::Result<T, Failure>> {
        let ExternalStore { account, region, proxy, .. } = &store.record;
        let Some(host) = host(&proxy.endpoint) else { return Ok(Err(Failure::NotPermitted)) };
        let credential = self.credential(store).await?;
        let target = Target { host, uri_path: &proxy.path, region, credential };
        let is_probe = metadata.get("kmsOperation").is_some_and(|it| it == PROBE);
        let request = target.request(key_id, call, metadata, Timestamp::now())?;
        Ok(self.endpoints.send(&proxy.endpoint, account, request, is_probe, check).await)
    }
}
