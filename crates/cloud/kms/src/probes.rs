//! Health probes, which call the service clusters and the custom key stores as requests do.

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

/// The health of a custom key store that is `CONNECTED` or `FAILED`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreHealth {
    /// The `CustomKeyStoreId`.
    pub id: String,
    /// The account that owns the store.
    pub account: AccountId,
    /// The id of the store's CloudHSM cluster. `None` for an external key store.
    pub cluster: Option<String>,
    /// False if the store's state is `FAILED`.
    pub is_connected: bool,
    /// Why the store's keys do not work. `None` if they do.
    pub failure: Option<String>,
    /// When the store's cluster was activated, and when the cluster's certificate or CA expires.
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

/// Signs with a session key, which needs no write in the cluster. Reuses the `last` probe's key if
/// possible, and returns the key for the next probe.
fn use_key(client: &Client, last: Option<SecretKey>) -> casemate_sdk::Result<SecretKey> {
    let sign = |key: SecretKey| match client.sign(&key, MechanismType::Sha256Hmac, b"probe") {
        Ok(_) => Ok(key),
        Err(error) => Err((key, error)),
    };
    match last.map(sign) {
        Some(Ok(key)) => return Ok(key),
        Some(Err((_, error))) if error.refusal().is_none() => return Err(error),
        // There is no key yet, or the HSM has dropped it. A session key ends with its login.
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
    /// Returns when the earliest key timer is due, and when the earliest destruction of material
    /// is.
    pub async fn first_due_times(&self) -> casemate_database::Result<[Option<UnixMillis>; 2]> {
        let timer = self.database.page::<Timer>("", "", 1).await?.pop().map(|it| it.due);
        Ok([timer, self.disposals.get("").await?.due(UnixMillis::MAX).next().map(|it| it.due)])
    }

    /// Checks that a service cluster can use a key.
    ///
    /// The probe also keeps the login open that requests use. An open login keeps working when the
    /// cluster loses its majority.
    pub async fn probe(&self, service_cluster: &str) -> Result<()> {
        let keys = || self.probe_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let last = keys().get(service_cluster).cloned();
        let location = Location::Service(service_cluster.into());
        let key = self.hsms.call(&location, |client| use_key(client, last)).await?;
        keys().insert(service_cluster.into(), key);
        Ok(())
    }

    /// Lists the connected and failed stores that have keys, from the database alone.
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

    /// Probes the connected `stores` concurrently, and writes each result into the store's entry.
    pub async fn probe_stores(self: &Arc<Self>, stores: &mut [StoreHealth]) {
        let probes = stores.iter_mut().filter(|it| it.is_connected).map(|store| {
            let kms = Arc::clone(self);
            let asked = store.clone();
            // A spawned task continues after the timeout, so that a rejected login is still
            // recorded.
            let task = tokio::spawn(async move {
                // The first call may fail only because its connection dates from before a restart.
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
