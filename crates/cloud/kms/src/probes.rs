//! Uses the service clusters and the custom key stores as requests do, for the front end's health.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Error, Result, UnixMillis, UnixSeconds, ids};
use casemate_sdk::{AttributeType, Attributes, Client, KeySpec, MechanismType, SecretKey};
use casemate_xks::Call;
use casemate_xks::client::reply;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::Kms;
use crate::external::PROBE;
use crate::hsm::cluster_state;
use crate::model::external::ExternalStore;
use crate::model::records::{ConnectionState, KeyCount, Location, Store, Timer};

const STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// A custom key store that is connected or has failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreHealth {
    /// Its `CustomKeyStoreId`.
    pub id: String,
    /// Its owner.
    pub account: AccountId,
    /// Absent for an external key store.
    pub cluster: Option<String>,
    /// False if its state is `FAILED`.
    pub is_connected: bool,
    /// Why its keys do not work.
    pub failure: Option<String>,
    /// When its cluster was activated, and when the cluster's certificate or CA expires.
    pub certificate: Option<(UnixSeconds, UnixSeconds)>,
}

impl StoreHealth {
    fn of(
        id: String,
        account: AccountId,
        state: ConnectionState,
        code: Option<String>,
    ) -> Option<Self> {
        let failure = match state {
            ConnectionState::Connected => None,
            ConnectionState::Failed => Some(format!("it is FAILED: {}", code.unwrap_or_default())),
            ConnectionState::Connecting | ConnectionState::Disconnected => return None,
        };
        Some(Self { id, account, is_connected: failure.is_none(), failure, ..Self::default() })
    }
}

/// Signs with a session key, which costs the cluster no write. Returns the key for the next probe.
fn use_key(client: &Client, last: Option<SecretKey>) -> casemate_sdk::Result<SecretKey> {
    let sign = |key: SecretKey| match client.sign(&key, MechanismType::Sha256Hmac, b"probe") {
        Ok(_) => Ok(key),
        Err(error) => Err((key, error)),
    };
    match last.map(sign) {
        Some(Ok(key)) => return Ok(key),
        Some(Err((_, error))) if error.refusal().is_none() => return Err(error),
        // A session key ends with its login.
        _ => {}
    }
    let template = Attributes::new().token(false).with_flag(AttributeType::Sign, true);
    let key = client.generate_key(KeySpec::GenericSecret { bytes: 32 }, template)?;
    sign(key).map_err(|(key, error)| {
        drop(client.destroy(&key));
        error
    })
}

impl Kms {
    /// When the first scheduled change of a key and the first destruction of material are due.
    pub async fn first_due_times(&self) -> casemate_database::Result<[Option<UnixMillis>; 2]> {
        let timer = self.database.page::<Timer>("", "", 1).await?.pop().map(|it| it.due);
        Ok([timer, self.disposals.get("").await?.due(UnixMillis::MAX).next().map(|it| it.due)])
    }

    /// Uses a key on a service cluster. That also keeps the requests' login open, which outlasts a
    /// loss of the cluster's majority.
    pub async fn probe(&self, service_cluster: &str) -> Result<()> {
        let keys = || self.probe_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let last = keys().get(service_cluster).cloned();
        let location = Location::Service(service_cluster.into());
        let key = self.hsms.call(&location, |client| use_key(client, last)).await?;
        keys().insert(service_cluster.into(), key);
        Ok(())
    }

    /// The stores that have keys and should work, as the database has them.
    pub async fn stores_in_use(&self) -> casemate_database::Result<Vec<StoreHealth>> {
        let mut stores = Vec::new();
        for Store { id, account, state, error_code, cluster_id, .. } in self.database.all().await? {
            let store = StoreHealth::of(id, account, state, error_code);
            stores.extend(store.map(|it| StoreHealth { cluster: Some(cluster_id), ..it }));
        }
        for ExternalStore { id, account, state, error_code, .. } in self.database.all().await? {
            stores.extend(StoreHealth::of(id, account, state, error_code));
        }
        let ids = Vec::from_iter(stores.iter().map(|it| it.id.clone()));
        let counts = self.database.get_many::<KeyCount>(&ids).await?.into_iter();
        let used = BTreeSet::from_iter(counts.filter(|it| it.keys > 0).map(|it| it.owner));
        stores.retain(|it| used.contains(&it.id));
        Ok(stores)
    }

    /// Calls the connected stores side by side, and enters the results.
    pub async fn probe_stores(self: &Arc<Self>, stores: &mut [StoreHealth]) {
        let probes = stores.iter_mut().filter(|it| it.is_connected).map(|store| {
            let (kms, asked) = (Arc::clone(self), store.clone());
            // A task outlasts the timeout, so that a rejected login is still recorded.
            let task = tokio::spawn(async move {
                // The first failure may only have ended a connection from before a restart.
                match kms.probe_store(&asked).await {
                    Err(_) => kms.probe_store(&asked).await,
                    answer => answer,
                }
            });
            async move {
                match tokio::time::timeout(STORE_TIMEOUT, task).await {
                    Ok(Ok(Ok(validity))) => (store.certificate, store.failure) = (validity, None),
                    Ok(Ok(Err(error))) => store.failure = Some(error.message),
                    _ => store.failure = Some("it does not answer".into()),
                }
            }
        });
        join_all(probes).await;
    }

    async fn probe_store(&self, store: &StoreHealth) -> Result<Option<(UnixSeconds, UnixSeconds)>> {
        if store.cluster.is_some() {
            let probe = |client: &Client| {
                client.count(Attributes::new().id(b"kms-probe"))?;
                Ok(cluster_state::validity(client))
            };
            return self.hsms.call(&Location::Store(store.id.clone()), probe).await;
        }
        let Some(store) = self.external.connected_store(&store.id).await? else { return Ok(None) };
        let metadata = [("kmsOperation", PROBE.into()), ("kmsRequestId", ids::uuid())];
        let metadata = metadata.into_iter().map(|(name, it)| (name.into(), it.into())).collect();
        let answer =
            Box::pin(self.external.call(&store, "", Call::Health, metadata, reply::health));
        answer.await?.map(|_| None).map_err(|failure| Error::unavailable(failure.to_string()))
    }
}
