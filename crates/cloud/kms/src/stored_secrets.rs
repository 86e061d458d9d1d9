//! Rotates the secrets of custom key stores: replaces the passwords of `kmsuser`, and re-encrypts
//! stored secrets under the installation's current key.

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Error, ids};
use casemate_crypto::Secret;
use casemate_database::{Database, Result, Secrets};
use tokio::task::spawn_blocking;

use crate::hsm::{Clusters, kmsuser};
use crate::maintenance::stores::rotate_password;
use crate::model::external::{EXTERNAL_SCHEMA, ExternalStore};
use crate::model::records::{ConnectionState, SCHEMA, Store};

/// Every front end that can reach the database sees a change within this time.
const PROPAGATION: Duration = Duration::from_secs(1);

/// A custom key store whose password was not replaced.
pub struct KeptPassword {
    /// The store's id.
    pub store: String,
    /// The account that owns the store.
    pub account: AccountId,
    /// The `ConnectionErrorCode` of the attempt. `None` if the store is not connected.
    pub failure: Option<&'static str>,
}

/// Gives `kmsuser` a new password in each store with an id that `is_wanted` accepts.
///
/// The stores stay connected. Returns the wanted stores that kept their password, because they are
/// not connected or the change failed.
pub async fn replace_store_passwords(
    database: &Database,
    secrets: &Secrets,
    clusters: &Arc<dyn Clusters>,
    is_wanted: impl Fn(&str) -> bool,
) -> casemate_aws_wire::Result<Vec<KeptPassword>> {
    database.migrate(&SCHEMA).await?;

    let mut kept = Vec::new();
    for Store { id, account, state, .. } in database.all().await? {
        if !is_wanted(&id) {
            continue;
        }

        let failure = match state {
            ConnectionState::Connected => {
                let failure = replace(database, secrets, clusters, &account, &id).await?;
                if failure.is_none() {
                    continue;
                }
                failure
            }
            _ => None,
        };
        kept.push(KeptPassword { store: id, account, failure });
    }
    Ok(kept)
}

/// Replaces one store's password. Returns the `ConnectionErrorCode` on failure.
///
/// If the store already has a `next_password`, an interrupted attempt may have set it in the
/// cluster, and it may have leaked since. That change is therefore completed first, and the loop
/// then makes a second change.
async fn replace(
    database: &Database,
    secrets: &Secrets,
    clusters: &Arc<dyn Clusters>,
    account: &AccountId,
    id: &str,
) -> casemate_aws_wire::Result<Option<&'static str>> {
    loop {
        let fresh = secrets.encrypt(id, &Secret::from_vec(ids::base32("", 32).into())).await?;
        let announce = |store: &mut Store| {
            if store.state == ConnectionState::Connected {
                store.next_password.get_or_insert_with(|| fresh.clone());
            }
        };
        let Some(store) = database.update_for(account, id, announce).await? else {
            return Ok(None);
        };
        let is_connected = store.state == ConnectionState::Connected;
        let Some(next) = store.next_password.clone().filter(|_| is_connected) else {
            return Ok(Some("INTERNAL_ERROR"));
        };

        // Front ends must know the next password before the cluster starts to require it.
        tokio::time::sleep(PROPAGATION).await;
        let password = store.password.clone();
        let clusters = Arc::clone(clusters);
        let old = kmsuser(secrets, id, &password).await?;
        let new = kmsuser(secrets, id, &next).await?;
        let change = spawn_blocking(move || rotate_password(&*clusters, &store, &old, &new));
        if let Some(failure) = change.await.map_err(Error::internal)?? {
            return Ok(Some(failure));
        }

        let finish = |store: &mut Store| {
            // If the password differs, the customer has supplied another one meanwhile.
            if store.password == password {
                (store.password, store.next_password) = (next.clone(), None);
            }
        };
        database.update_for(account, id, finish).await?;

        if next == fresh {
            return Ok(None);
        }
    }
}

/// Re-encrypts every stored password and proxy secret, and returns their number.
///
/// # Errors
/// If the database or the service cluster fails. The call can be repeated.
pub async fn reencrypt_secrets(database: &Database, secrets: &Secrets) -> Result<usize> {
    database.migrate(&SCHEMA).await?;

    let mut count = 0;
    for Store { id, account, password, next_password, .. } in database.all().await? {
        for old in next_password.into_iter().chain([password]) {
            let new = secrets.reencrypt(&id, &old).await?;
            // A password that was replaced meanwhile is already under the new key.
            let replace = |store: &mut Store| {
                for field in store.next_password.iter_mut().chain([&mut store.password]) {
                    if *field == old {
                        field.clone_from(&new);
                    }
                }
            };
            database.update_for(&account, &id, replace).await?;
            count += 1;
        }
    }

    database.migrate(&EXTERNAL_SCHEMA).await?;
    for ExternalStore { id, account, proxy, .. } in database.all().await? {
        let new = secrets.reencrypt(&id, &proxy.secret).await?;
        let replace = |store: &mut ExternalStore| {
            if store.proxy.secret == proxy.secret {
                store.proxy.secret = new;
            }
        };
        database.update_for(&account, &id, replace).await?;
        count += 1;
    }
    Ok(count)
}
