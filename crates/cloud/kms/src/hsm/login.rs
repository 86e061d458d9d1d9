//! Logs in to a service cluster, or to the cluster of a custom key store.

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Result};
use casemate_database::{Database, Encrypted, Secrets};
use casemate_sdk::{Client, Credentials, Refusal};
use tokio::task::spawn_blocking;

use super::clusters::Clusters;
use crate::errors::invalid_state;
use crate::model::records::{ConnectionState, Location, Store};

/// What a login needs. It is cloned into the login's task.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) clusters: Arc<dyn Clusters>,
    pub(super) database: Database,
    pub(super) secrets: Secrets,
}

impl Access {
    pub(super) async fn control_plane<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Clusters) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let clusters = Arc::clone(&self.clusters);
        spawn_blocking(move || call(&*clusters)).await.map_err(Error::internal)?
    }

    /// Logs in to a service cluster, or to the cluster of `store`.
    pub(super) async fn log_in(
        &self,
        location: &Location,
        store: Option<&Store>,
    ) -> Result<Client> {
        let (Location::Service(name) | Location::Store(name)) = location.clone();
        let Some(store) = store else {
            return self.control_plane(move |it| it.service_client(&name)).await;
        };

        let cluster = store.cluster_id.clone();
        let client = self.control_plane(move |clusters| clusters.attach(&name, &cluster)).await;
        let client = client.map_err(|error| unavailable(location, &error.message))?;

        let credentials = kmsuser(&self.secrets, &store.id, &store.password).await?;
        let next = match &store.next_password {
            Some(next) => Some(kmsuser(&self.secrets, &store.id, next).await?),
            None => None,
        };

        let login = spawn_blocking(move || match (client.login(&credentials), next) {
            // `rotate credentials` has set the next password in the cluster, and is about to record
            // that.
            (Err(error), Some(next)) if error.refusal() == Some(Refusal::PasswordIncorrect) => {
                client.login(&next).map(|()| client)
            }
            (result, _) => result.map(|()| client),
        });
        let result = login.await.map_err(Error::internal)?;

        if let Some(code) = result.as_ref().err().and_then(rejected_login) {
            self.fail_store(store, code).await?;
        }
        result.map_err(|error| unavailable(location, &error))
    }

    /// Marks a store as `FAILED` after its cluster has rejected the login. Further attempts with
    /// the same password would only lock `kmsuser` out.
    async fn fail_store(&self, used: &Store, code: &str) -> Result<()> {
        let fail = |store: &mut Store| {
            if store.state == ConnectionState::Connected && store.password == used.password {
                (store.state, store.error_code) = (ConnectionState::Failed, Some(code.into()));
                tracing::warn!(store = store.id, code, "a cluster rejects its custom key store");
            }
        };
        self.database.update_for(&used.account, &used.id, fail).await?;
        Ok(())
    }
}

/// Decrypts one of a store's passwords, and returns the credentials of `kmsuser` with it.
pub(crate) async fn kmsuser(
    secrets: &Secrets,
    store_id: &str,
    password: &Encrypted,
) -> Result<Credentials> {
    let password = secrets.decrypt(store_id, password).await?;
    Ok(Credentials::new("kmsuser", str::from_utf8(password.expose()).map_err(Error::internal)?))
}

/// The `ConnectionErrorCode` of a login that only the customer can repair.
fn rejected_login(error: &casemate_sdk::Error) -> Option<&'static str> {
    match error.refusal()? {
        Refusal::PasswordIncorrect => Some("INVALID_CREDENTIALS"),
        Refusal::UserLocked => Some("USER_LOCKED_OUT"),
        _ => None,
    }
}

/// The error for a cluster that cannot serve a call. The caller sees the cause only for a custom
/// key store. For a service cluster, the cause goes to the operator's log.
pub(super) fn unavailable(location: &Location, cause: &dyn std::fmt::Display) -> Error {
    match location {
        Location::Store(_) => {
            invalid_state(format!("KMS cannot communicate with your CloudHSM cluster: {cause}"))
        }
        Location::Service(cluster) => {
            tracing::error!(cluster, %cause, "a call to a service cluster failed");
            Error::new(Code::KeyUnavailableException, "The key is unavailable. Try again.")
                .with_status(500)
        }
    }
}
