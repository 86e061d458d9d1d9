//! Connects custom key stores to their CloudHSM clusters, and detects when a login stops working.

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Error, Result};
use casemate_database::Record as _;
use casemate_events::tasks;
use casemate_sdk::{Attributes, Client, Credentials, Refusal};
use tokio::task::JoinSet;

use super::{INTERVAL, LEASE, LEASE_NAME, report};
use crate::hsm::{Clusters, kmsuser};
use crate::model::records::{ConnectionState, Location, Store};
use crate::state::Kms;

const WATCH_INTERVAL: Duration = Duration::from_secs(60);

impl Kms {
    /// Regularly calls the cluster of each connected store. If a restore has changed the cluster's
    /// password, the store thus becomes `FAILED` before a customer needs it.
    pub(super) async fn watch_connected_stores(self: Arc<Self>) {
        loop {
            tasks::note("probe the custom key stores", &self.probe_connected_stores().await);
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    async fn probe_connected_stores(self: &Arc<Self>) -> Result<()> {
        let mut stores = self.database.all::<Store>().await?;
        stores.retain(|store| store.state == ConnectionState::Connected);

        let mut probes = JoinSet::new();
        for store in stores {
            let kms = Arc::clone(self);
            probes.spawn(async move {
                report(kms.hsms.remember_cluster(&store).await.map_err(Into::into));

                let location = Location::Store(store.id);
                let probe = |client: &Client| client.count(Attributes::new().id(b"kms-probe"));
                // The first call may fail only because its session dates from before a restore.
                if kms.hsms.call(&location, probe).await.is_err()
                    && let Err(error) = kms.hsms.call(&location, probe).await
                {
                    tracing::debug!(?location, %error, "a custom key store does not answer");
                }
            });
        }

        probes.join_all().await;
        Ok(())
    }

    pub(super) async fn keep_connecting_stores(self: Arc<Self>, holder: String) {
        let mut changes = self.database.watch(&[Store::TABLE]);
        loop {
            tokio::time::sleep(INTERVAL).await;
            let result = self.connect_stores(&holder).await;
            if matches!(result, Ok(0)) {
                changes.changed().await.unwrap_or_default();
            }
            tasks::note("connect custom key stores", &result);
        }
    }

    /// Connects the stores that are in the state `CONNECTING`, and returns how many there were.
    async fn connect_stores(self: &Arc<Self>, holder: &str) -> Result<usize> {
        let mut stores = self.database.all::<Store>().await?;
        stores.retain(|store| store.state == ConnectionState::Connecting);
        let count = stores.len();

        if count > 0 && self.database.acquire_lease(LEASE_NAME, holder, LEASE).await? {
            let mut tasks =
                JoinSet::from_iter(stores.into_iter().map(|it| Arc::clone(self).connect_store(it)));
            while let Some(result) = tasks.join_next().await {
                report(result.map_err(Error::internal).flatten());
            }
        }
        Ok(count)
    }

    /// Gives `kmsuser` the store's next password, and records whether the store is now connected.
    async fn connect_store(self: Arc<Self>, store: Store) -> Result<()> {
        let id = store.id.clone();
        let password = store.password.clone();
        let account = store.account.clone();
        let next = store.next_password.clone().unwrap_or_else(|| password.clone());

        let old = kmsuser(&self.secrets, &id, &password).await?;
        let new = kmsuser(&self.secrets, &id, &next).await?;
        let failure =
            self.hsms.control_plane(move |it| rotate_password(it, &store, &old, &new)).await?;

        let finish = |store: &mut Store| {
            // The customer supplied another password meanwhile.
            if store.password != password {
                return;
            }
            if failure.is_none() {
                (store.password, store.next_password) = (next, None);
            }
            if store.state == ConnectionState::Connecting {
                store.state =
                    failure.map_or(ConnectionState::Connected, |_| ConnectionState::Failed);
                store.error_code = failure.map(Into::into);
            }
        };
        self.database.update_for(&account, &id, finish).await?;
        Ok(())
    }
}

/// Changes the password of `kmsuser`, the crypto user as which KMS logs in to a store's cluster.
/// Returns the `ConnectionErrorCode` on failure.
pub(crate) fn rotate_password(
    clusters: &dyn Clusters,
    store: &Store,
    old: &Credentials,
    new: &Credentials,
) -> Result<Option<&'static str>> {
    let attached = match clusters.describe(&store.account, &store.region, &store.cluster_id)? {
        None => return Ok(Some("CLUSTER_NOT_FOUND")),
        Some(cluster) if cluster.active_zones == 0 => {
            return Ok(Some("INSUFFICIENT_CLOUDHSM_HSMS"));
        }
        Some(_) => clusters.attach(&store.id, &store.cluster_id),
    };
    let Ok(client) = attached else { return Ok(Some("NETWORK_ERRORS")) };

    let changed = match client.login(old) {
        Ok(()) => client.change_password(old.password(), new.password()),
        // An interrupted attempt may have changed the password already.
        Err(error) if error.refusal() == Some(Refusal::PasswordIncorrect) => client.login(new),
        Err(error) => Err(error),
    };

    Ok(changed.and_then(|()| client.logout()).err().map(|error| {
        tracing::warn!(store = store.id, %error, "cannot connect a custom key store");
        match error.refusal() {
            Some(
                Refusal::PasswordIncorrect | Refusal::PasswordLength | Refusal::LogInDelayed(_),
            ) => "INVALID_CREDENTIALS",
            Some(Refusal::UserLocked) => "USER_LOCKED_OUT",
            None | Some(Refusal::ClientCertificateRequired) => "NETWORK_ERRORS",
            Some(_) => "INTERNAL_ERROR",
        }
    }))
}
