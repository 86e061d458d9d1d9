//! Custom key stores, which keep KMS keys in the customer's own cluster.

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, ids, now_millis};
use casemate_crypto::Secret;
use casemate_database::{Encrypted, Transaction};
use serde_json::json;

use crate::errors::{ensure, invalid_store_state, limit_exceeded, unsupported};
use crate::hsm::CustomerCluster;
use crate::model::records::{ConnectionState, KeyCount, Store};
use crate::request::{Request, page};
use crate::wire::{Limit, Marker, Password, Text, Unsupported, enumeration, input};

pub(super) type StoreId = Text<1, 64>;

enumeration! {
    enum StoreType { CloudHsm = "AWS_CLOUDHSM", External = "EXTERNAL_KEY_STORE" }
}

input! {
    struct Named { custom_key_store_id: StoreId }
    struct Create {
        custom_key_store_name: Text<1, 256>,
        custom_key_store_type: Option<StoreType>,
        cloud_hsm_cluster_id: Option<Text<19, 24>>,
        trust_anchor_certificate: Option<Text<1, 5000>>,
        key_store_password: Option<Password>,
    }
    struct Update {
        custom_key_store_id: StoreId,
        new_custom_key_store_name: Option<Text<1, 256>>,
        cloud_hsm_cluster_id: Option<Text<19, 24>>,
        key_store_password: Option<Password>,
        xks_proxy_uri_endpoint: Option<Unsupported>,
        xks_proxy_uri_path: Option<Unsupported>,
        xks_proxy_connectivity: Option<Unsupported>,
        xks_proxy_authentication_credential: Option<Unsupported>,
    }
    struct Describe {
        custom_key_store_id: Option<StoreId>,
        custom_key_store_name: Option<Text<1, 256>>,
        marker: Marker,
        limit: Limit,
    }
}

fn store_not_found(name: &str) -> Error {
    Error::new(
        Code::CustomKeyStoreNotFoundException,
        format!("Custom key store {name} is not found."),
    )
}

fn is_visible(request: &Request<'_>, store: &Store) -> bool {
    store.account == request.account() && store.region == request.call.region
}

fn require_state(store: &Store, allowed: &[ConnectionState]) -> Result<()> {
    ensure(allowed.contains(&store.state), || {
        invalid_store_state(format!("Custom key store {} is {}.", store.id, store.state))
    })
}

async fn load(request: &Request<'_>, tx: &mut Transaction, id: &str) -> Result<Store> {
    tx.get(id)
        .await?
        .filter(|store| is_visible(request, store))
        .ok_or_else(|| store_not_found(id))
}

pub(super) async fn connected(request: &Request<'_>, id: &str) -> Result<Arc<Store>> {
    let store = request.kms.hsms.store(id).await?.filter(|store| is_visible(request, store));
    let store = store.ok_or_else(|| store_not_found(id))?;
    require_state(&store, &[ConnectionState::Connected]).map(|()| store)
}

pub(super) async fn check_ready_for_keys(request: &Request<'_>, id: &str) -> Result<()> {
    redundant_cluster(request, &connected(request, id).await?.cluster_id).await.map(drop)
}

/// The caller's cluster, if it is active with HSMs in at least two zones.
async fn redundant_cluster(request: &Request<'_>, id: &str) -> Result<CustomerCluster> {
    let [account, region, name] = [request.account(), request.call.region, id].map(str::to_owned);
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

/// Saves a store whose name or cluster may be new.
async fn save_unique(request: &Request<'_>, mut tx: Transaction, store: &Store) -> Result<()> {
    let mut others = tx.list::<Store>(&request.scope()).await?;
    others.retain(|other| other.id != store.id);
    ensure(others.iter().all(|other| other.name != store.name), || {
        Error::new(
            Code::CustomKeyStoreNameInUseException,
            "Another custom key store has this name.",
        )
    })?;
    ensure(others.iter().all(|other| other.lineage != store.lineage), || {
        let message = "Another custom key store uses this cluster or a clone of it.";
        Error::new(Code::CloudHsmClusterInUseException, message)
    })?;
    let quota = request.kms.quotas.custom_key_stores;
    ensure(others.len() < quota, || {
        limit_exceeded(format!("An account has at most {quota} custom key stores in a region."))
    })?;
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
    ensure(input.custom_key_store_type != Some(StoreType::External), || {
        unsupported("External key stores are not supported.")
    })?;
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
    let retried = |store: &&Store| {
        (&store.name, &store.cluster_id, store.state)
            == (&name, &cluster_id.0, ConnectionState::Disconnected)
    };
    if let Some(store) = existing.iter().find(retried) {
        return request.reply(json!({ "CustomKeyStoreId": store.id }));
    }
    let id = ids::hex("cks-", 17);
    let store = Store {
        password: encrypt(request, &id, &password).await?,
        next_password: None,
        id,
        name,
        account: request.account().into(),
        region: request.call.region.into(),
        created: now_millis(),
        cluster_id: cluster_id.0,
        lineage: cluster.lineage,
        trust_anchor: trust_anchor.0,
        state: ConnectionState::Disconnected,
        error_code: None,
    };
    request.call.record_defaults(json!({ "clusterId": store.cluster_id }));
    request.call.record_response(&json!({ "customKeyStoreId": store.id }));
    save_unique(request, request.begin(request.account()).await?, &store).await?;
    request.reply(json!({ "CustomKeyStoreId": store.id }))
}

pub(super) async fn update(request: &Request<'_>, input: Update) -> Result<Output> {
    request.authorize_operation()?;
    let (id, mut cluster, mut password) = (&input.custom_key_store_id, None, None);
    if let Some(cluster_id) = input.cloud_hsm_cluster_id {
        cluster = Some((redundant_cluster(request, &cluster_id).await?, cluster_id.0));
    }
    if let Some(given) = &input.key_store_password {
        password = Some(encrypt(request, id, given).await?);
    }
    let mut tx = request.begin(request.account()).await?;
    let mut store = load(request, &mut tx, id).await?;
    if cluster.is_some() || password.is_some() {
        require_state(&store, &[ConnectionState::Disconnected])?;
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

/// Records the request; maintenance makes the connection.
pub(super) async fn connect(request: &Request<'_>, input: Named) -> Result<Output> {
    use ConnectionState::{Connected, Connecting, Disconnected};
    request.authorize_operation()?;
    let id = &input.custom_key_store_id;
    let next_password = encrypt(request, id, &ids::base32("", 32).into()).await?;
    let mut tx = request.begin(request.account()).await?;
    let mut store = load(request, &mut tx, id).await?;
    require_state(&store, &[Disconnected, Connecting, Connected])?;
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
    let mut tx = request.begin(request.account()).await?;
    let store = load(request, &mut tx, &input.custom_key_store_id).await?;
    require_state(&store, &[Connecting, Connected, Failed])?;
    let store = Store { state: Disconnected, error_code: None, ..store };
    tx.put(&store).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Output> {
    request.authorize_operation()?;
    let mut tx = request.begin(request.account()).await?;
    let store = load(request, &mut tx, &input.custom_key_store_id).await?;
    ensure(tx.get::<KeyCount>(&store.id).await?.is_none_or(|count| count.keys == 0), || {
        Error::new(Code::CustomKeyStoreHasCMKsException, "The custom key store contains KMS keys.")
    })?;
    require_state(&store, &[ConnectionState::Disconnected])?;
    tx.delete::<KeyCount>(&store.id).await?;
    tx.delete::<Store>(&store.id).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn describe(request: &Request<'_>, input: Describe) -> Result<Output> {
    let page = page(&input.marker, input.limit, 100, 1000)?;
    let (id, name) = (input.custom_key_store_id.as_deref(), input.custom_key_store_name.as_deref());
    ensure(id.and(name).is_none(), || Error::validation("Specify an id or a name, not both."))?;
    request.authorize_operation()?;
    let mut stores = request.kms.database.list::<Store>(&request.scope()).await?;
    if let Some(wanted) = id.or(name) {
        stores.retain(|store| id == Some(&store.id) || name == Some(&store.name));
        ensure(!stores.is_empty(), || store_not_found(wanted))?;
    }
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
    request.reply_page("CustomKeyStores", &page, stores.iter().map(|it| (it.id.clone(), entry(it))))
}
