//! The operations on custom key stores that keep KMS keys in the customer's own CloudHSM cluster. A
//! call for an external key store is authorized here, and then passed to `external_stores`.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixMillis, ids};
use casemate_crypto::{Secret, constant_time_eq};
use casemate_database::{Encrypted, Transaction};
use serde_json::json;

use super::store_requests::{
    Create, Describe, Named, StoreType, Update, begin, check_name_and_quota, check_no_keys,
    require_state, store_not_found,
};
use super::{external_stores, store_checks};
use crate::errors::{ensure, unsupported};
use crate::hsm::CustomerCluster;
use crate::model::external::ExternalStore;
use crate::model::records::{ConnectionState, KeyCount, Store};
use crate::request::{Request, page};
use crate::wire::Password;

fn is_visible(request: &Request<'_>, store: &Store) -> bool {
    store.account == request.account() && store.region == request.call.region
}

async fn load(request: &Request<'_>, tx: &mut Transaction, id: &str) -> Result<Store> {
    tx.get(id)
        .await?
        .filter(|store| is_visible(request, store))
        .ok_or_else(|| store_not_found(id))
}

pub(super) async fn connected(request: &Request<'_>, id: &str) -> Result<Arc<Store>> {
    ensure(!external_stores::exists(request, id).await?, || {
        unsupported(format!(
            "{id} is an external key store. It generates no random bytes, and its keys need an \
             XksKeyId and the Origin EXTERNAL_KEY_STORE."
        ))
    })?;
    let store = request.kms.hsms.store(id).await?.filter(|store| is_visible(request, store));
    let store = store.ok_or_else(|| store_not_found(id))?;
    require_state(&store.id, store.state, &[ConnectionState::Connected]).map(|()| store)
}

pub(super) async fn check_ready_for_keys(request: &Request<'_>, id: &str) -> Result<()> {
    redundant_cluster(request, &connected(request, id).await?.cluster_id).await.map(drop)
}

/// Describes the caller's cluster `id`. Fails unless the cluster is active, with HSMs in at least
/// two zones.
async fn redundant_cluster(request: &Request<'_>, id: &str) -> Result<CustomerCluster> {
    let account = request.account().clone();
    let region = request.call.region.clone();
    let name = id.to_owned();
    let cluster = request.kms.hsms.control_plane(move |it| it.describe(&account, &region, &name));
    let (code, reason) = match cluster.await? {
        None => (Code::CloudHsmClusterNotFoundException, "is not found"),
        Some(cluster) if !cluster.active => {
            (Code::CloudHsmClusterNotActiveException, "is not active")
        }
        Some(cluster) if cluster.active_zones >= 2 => return Ok(cluster),
        Some(_) => (
            Code::CloudHsmClusterInvalidConfigurationException,
            "needs active HSMs in at least two Availability Zones",
        ),
    };
    Err(Error::new(code, format!("Cluster {id} {reason}.")))
}

async fn encrypt(request: &Request<'_>, store_id: &str, password: &Password) -> Result<Encrypted> {
    Ok(request.kms.secrets.encrypt(store_id, &Secret::from_slice(password.0.as_bytes())).await?)
}

/// Saves a store and commits, unless another store has the same name or uses a related cluster.
async fn save_unique(request: &Request<'_>, mut tx: Transaction, store: &Store) -> Result<()> {
    let others = tx.list::<Store>(&request.scope()).await?;
    check_name_and_quota(request, &mut tx, &store.id, &store.name).await?;
    ensure(
        others.iter().all(|other| other.id == store.id || other.lineage != store.lineage),
        || {
            let message = "Another custom key store uses this cluster or a clone of it.";
            Error::new(Code::CloudHsmClusterInUseException, message)
        },
    )?;
    tx.put(store).await?;
    commit(request, tx, store).await
}

/// Commits a change of `store` with the event that CloudTrail has for it.
async fn commit(request: &Request<'_>, tx: Transaction, store: &Store) -> Result<()> {
    request.call.record_additional("customKeyStoreName", &store.name);
    request.call.record_additional("clusterId", &store.cluster_id);
    request.call.commit(tx).await
}

fn same_certificate(one: &str, other: &str) -> bool {
    let base64 = |pem: &str| {
        let (_, rest) = pem.split_once("-----BEGIN CERTIFICATE-----")?;
        Some(rest.split_once("-----END")?.0.split_whitespace().collect::<String>())
    };
    base64(one).is_some_and(|one| Some(one) == base64(other))
}

pub(super) async fn create(request: &Request<'_>, input: Create) -> Result<Output> {
    request.authorize_operation()?;
    if input.custom_key_store_type == Some(StoreType::External) {
        return external_stores::create(request, input).await;
    }

    input.check_type(StoreType::CloudHsm)?;
    let (Some(cluster_id), Some(trust_anchor), Some(password)) =
        (input.cloud_hsm_cluster_id, input.trust_anchor_certificate, input.key_store_password)
    else {
        return Err(Error::validation(
            "CloudHsmClusterId, TrustAnchorCertificate and KeyStorePassword are required.",
        ));
    };

    let cluster = redundant_cluster(request, &cluster_id).await?;
    ensure(same_certificate(&trust_anchor, &cluster.trust_anchor), || {
        Error::new(Code::IncorrectTrustAnchorException, "This is not the cluster's trust anchor.")
    })?;

    let name = input.custom_key_store_name.0;
    let existing = request.kms.database.list::<Store>(&request.scope()).await?;
    // As at AWS, a call with all the values of a disconnected store is a retry, and returns that
    // store. With another password it is none, and fails below because the name is in use.
    let retried = |store: &&Store| {
        (&store.name, &store.cluster_id, store.state)
            == (&name, &cluster_id.0, ConnectionState::Disconnected)
    };
    if let Some(store) = existing.iter().find(retried)
        && let stored = request.kms.secrets.decrypt(&store.id, &store.password).await?
        && constant_time_eq(stored.expose(), password.0.as_bytes())
    {
        let mut tx = begin(request, &store.id).await?;
        let store = load(request, &mut tx, &store.id).await?;
        request.call.record_response(&json!({ "customKeyStoreId": store.id }));
        commit(request, tx, &store).await?;
        return request.reply(json!({ "CustomKeyStoreId": store.id }));
    }

    let id = ids::hex("cks-", 17);
    let store = Store {
        password: encrypt(request, &id, &password).await?,
        next_password: None,
        id,
        name,
        account: request.account().clone(),
        region: request.call.region.clone(),
        created: UnixMillis::now(),
        cluster_id: cluster_id.0,
        lineage: cluster.lineage,
        trust_anchor: trust_anchor.0,
        state: ConnectionState::Disconnected,
        error_code: None,
    };

    request.call.record_defaults(json!({ "clusterId": store.cluster_id }));
    request.call.record_response(&json!({ "customKeyStoreId": store.id }));
    save_unique(request, begin(request, &store.id).await?, &store).await?;
    request.reply(json!({ "CustomKeyStoreId": store.id }))
}

pub(super) async fn update(request: &Request<'_>, input: Update) -> Result<Output> {
    request.authorize_operation()?;
    if external_stores::exists(request, &input.custom_key_store_id).await? {
        return external_stores::update(request, input).await;
    }

    let members_fit = input.check_type(StoreType::CloudHsm);
    let (id, mut cluster, mut password) = (&input.custom_key_store_id, None, None);
    if let Some(cluster_id) = input.cloud_hsm_cluster_id {
        cluster = Some((redundant_cluster(request, &cluster_id).await?, cluster_id.0));
    }
    if let Some(given) = &input.key_store_password {
        if request.call.origin.console {
            store_checks::try_password(request, id, given).await?;
        }
        password = Some(encrypt(request, id, given).await?);
    }

    let mut tx = begin(request, id).await?;
    let mut store = load(request, &mut tx, id).await?;
    members_fit?;
    if cluster.is_some() || password.is_some() {
        require_state(&store.id, store.state, &[ConnectionState::Disconnected])?;
    }
    if let Some((cluster, cluster_id)) = cluster {
        ensure(cluster.lineage == store.lineage, || {
            let message = "The cluster does not share a backup history with the original one.";
            Error::new(Code::CloudHsmClusterNotRelatedException, message)
        })?;
        request.call.record_defaults(json!({ "clusterId": cluster_id }));
        store.cluster_id = cluster_id;
    }

    store.password = password.unwrap_or(store.password);
    store.name = input.new_custom_key_store_name.map_or(store.name, |name| name.0);
    save_unique(request, tx, &store).await?;
    request.reply_empty()
}

/// Only sets the store's state to `CONNECTING`. Maintenance then makes the connection.
pub(super) async fn connect(request: &Request<'_>, input: Named) -> Result<Output> {
    use ConnectionState::{Connected, Connecting, Disconnected};
    request.authorize_operation()?;
    let id = &input.custom_key_store_id;
    if external_stores::exists(request, id).await? {
        return external_stores::connect(request, id).await;
    }

    let next_password = encrypt(request, id, &ids::base32("", 32).into()).await?;
    let mut tx = begin(request, id).await?;
    let mut store = load(request, &mut tx, id).await?;
    require_state(&store.id, store.state, &[Disconnected, Connecting, Connected])?;
    if store.state == Disconnected {
        store.state = Connecting;
        store.next_password.get_or_insert(next_password);
        tx.put(&store).await?;
    }
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn disconnect(request: &Request<'_>, input: Named) -> Result<Output> {
    use ConnectionState::{Connected, Connecting, Disconnected, Failed};
    request.authorize_operation()?;
    if external_stores::exists(request, &input.custom_key_store_id).await? {
        return external_stores::disconnect(request, &input.custom_key_store_id).await;
    }

    let mut tx = begin(request, &input.custom_key_store_id).await?;
    let store = load(request, &mut tx, &input.custom_key_store_id).await?;
    require_state(&store.id, store.state, &[Connecting, Connected, Failed])?;
    let store = Store { state: Disconnected, error_code: None, ..store };
    tx.put(&store).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Output> {
    request.authorize_operation()?;
    if external_stores::exists(request, &input.custom_key_store_id).await? {
        return external_stores::delete(request, &input.custom_key_store_id).await;
    }

    let mut tx = begin(request, &input.custom_key_store_id).await?;
    let store = load(request, &mut tx, &input.custom_key_store_id).await?;
    check_no_keys(&mut tx, &store.id).await?;
    require_state(&store.id, store.state, &[ConnectionState::Disconnected])?;
    tx.delete::<KeyCount>(&store.id).await?;
    tx.delete::<Store>(&store.id).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn describe(request: &Request<'_>, input: Describe) -> Result<Output> {
    let page = page(&input.marker, input.limit, 100, 1000)?;
    let id = input.custom_key_store_id.as_deref();
    let name = input.custom_key_store_name.as_deref();
    ensure(id.and(name).is_none(), || Error::validation("Specify an id or a name, not both."))?;
    request.authorize_operation()?;

    let entry = |store: &Store| {
        json!({
            "CustomKeyStoreId": store.id,
            "CustomKeyStoreName": store.name,
            "CustomKeyStoreType": StoreType::CloudHsm,
            "CloudHsmClusterId": store.cluster_id,
            "TrustAnchorCertificate": store.trust_anchor,
            "ConnectionState": store.state,
            "ConnectionErrorCode": store.error_code,
            "CreationDate": Timestamp(store.created),
        })
    };

    let database = &request.kms.database;
    let scope = request.scope();
    let mut stores = BTreeMap::new();
    for store in database.list::<Store>(&scope).await? {
        let mut described = entry(&store);
        if request.call.origin.console {
            described["Outage"] = json!(store_checks::outage(request, &store).await?);
        }
        stores.insert(store.id.clone(), described);
    }
    for store in database.list::<ExternalStore>(&scope).await? {
        stores.insert(store.id.clone(), external_stores::entry(&store));
    }

    if let Some(wanted) = id.or(name) {
        let member = if id.is_some() { "CustomKeyStoreId" } else { "CustomKeyStoreName" };
        stores.retain(|_, entry| entry[member] == wanted);
        ensure(!stores.is_empty(), || store_not_found(wanted))?;
    }
    if request.call.origin.console && request.permits_operation("kms:ListKeys") {
        for (id, entry) in &mut stores {
            entry["KeyCount"] = json!(database.get::<KeyCount>(id).await?.map_or(0, |it| it.keys));
        }
    }
    request.reply_page("CustomKeyStores", &page, stores)
}
