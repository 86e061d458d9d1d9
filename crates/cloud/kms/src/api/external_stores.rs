//! The operations on external key stores. `stores` authorizes each call before passing it here.
//!
//! A proxy is called only by the request that needs it, never inside a transaction or by
//! maintenance. A slow proxy therefore delays nobody else.

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixMillis, ids, validate};
use casemate_crypto::Secret;
use casemate_database::{Encrypted, Record as _, Transaction};
use casemate_xks::client::{Failure, reply};
use casemate_xks::{Call, Credential, is_uri_path};
use serde_json::{Value, json};

use super::store_requests::{
    Connectivity, Create, ProxyCredential, StoreType, Update, begin, check_name_and_quota,
    check_no_keys, require_state, store_not_found,
};
use crate::errors::ensure;
use crate::external::{LoadedStore, errors, host};
use crate::model::external::{ExternalStore, OuterKey, Proxy};
use crate::model::key::Key;
use crate::model::records::ConnectionState::{Connected, Disconnected, Failed};
use crate::model::records::KeyCount;
use crate::request::Request;

/// Whether the caller has an external key store with this id.
pub(super) async fn exists(request: &Request<'_>, id: &str) -> Result<bool> {
    Ok(request
        .kms
        .external
        .store(id)
        .await?
        .is_some_and(|store| store.scope() == request.scope()))
}

fn own(request: &Request<'_>, id: &str, store: Option<ExternalStore>) -> Result<ExternalStore> {
    store.filter(|store| store.scope() == request.scope()).ok_or_else(|| store_not_found(id))
}

/// Begins a transaction, and fails if the store has changed since it was `read`. The store is read
/// before the transaction so that its proxy can be called without holding a lock.
async fn begin_unchanged(request: &Request<'_>, read: &ExternalStore) -> Result<Transaction> {
    let mut tx = begin(request, &read.id).await?;
    let stored = own(request, &read.id, tx.get(&read.id).await?)?;
    ensure(stored == *read, || {
        Error::unavailable("The key store changed while the call was in progress. Try again.")
    })?;
    Ok(tx)
}

async fn commit(request: &Request<'_>, tx: Transaction, store: &ExternalStore) -> Result<()> {
    request.call.record_additional("customKeyStoreName", &store.name);
    request.call.commit(tx).await
}

/// Saves a store and commits, unless another store has the same name, or the same endpoint and
/// path.
async fn save_unique(
    request: &Request<'_>,
    mut tx: Transaction,
    store: &ExternalStore,
) -> Result<()> {
    check_name_and_quota(request, &mut tx, &store.id, &store.name).await?;

    let Proxy { endpoint, path, .. } = &store.proxy;
    let has_same_uri = |other: &ExternalStore| {
        other.id != store.id
            && other.proxy.endpoint.eq_ignore_ascii_case(endpoint)
            && other.proxy.path == *path
    };
    ensure(!tx.list(&request.scope()).await?.iter().any(has_same_uri), || {
        let message = "Another external key store has this endpoint and path.";
        Error::new(Code::XksProxyUriInUseException, message)
    })?;

    tx.put(store).await?;
    commit(request, tx, store).await
}

/// Validates a proxy's credential, and returns its access key id and its encrypted secret.
async fn protect(
    request: &Request<'_>,
    store_id: &str,
    credential: &ProxyCredential,
) -> Result<(String, Encrypted)> {
    let id = credential.access_key_id.0.as_str();
    let secret = credential.raw_secret_access_key.0.as_bytes();
    Credential::new(id, secret).map_err(|rule| {
        Error::validation(format!("XksProxyAuthenticationCredential is invalid: {rule}."))
    })?;
    Ok((id.into(), request.kms.secrets.encrypt(store_id, &Secret::from_slice(secret)).await?))
}

async fn health(request: &Request<'_>, store: &ExternalStore) -> Result<Option<Failure>> {
    let store = LoadedStore::from(store.clone());
    let metadata = request.proxy_metadata([]);
    let answer = request.kms.external.call(&store, "", Call::Health, metadata, reply::health);
    Ok(Box::pin(answer).await?.err())
}

/// Validates the proxy's endpoint and path, and checks that the proxy passes a health check.
async fn check_proxy(request: &Request<'_>, store: &ExternalStore) -> Result<()> {
    validate::require(
        "xksProxyUriEndpoint",
        host(&store.proxy.endpoint).is_some(),
        "be https:// and a host name, without a port or path",
    )?;
    validate::require(
        "xksProxyUriPath",
        is_uri_path(&store.proxy.path),
        "be /kms/xks/v1 after any path segments of letters, digits, '-' and '_'",
    )?;
    health(request, store).await?.map(errors::of_store).map_or(Ok(()), Err)
}

pub(super) async fn create(request: &Request<'_>, input: Create) -> Result<Output> {
    input.check_type(StoreType::External)?;
    let (Some(_), Some(endpoint), Some(path), Some(credential)) = (
        input.xks_proxy_connectivity,
        input.xks_proxy_uri_endpoint,
        input.xks_proxy_uri_path,
        input.xks_proxy_authentication_credential,
    ) else {
        return Err(Error::validation(
            "XksProxyConnectivity, XksProxyUriEndpoint, XksProxyUriPath and \
             XksProxyAuthenticationCredential are required.",
        ));
    };

    let id = ids::hex("cks-", 17);
    let (access_key_id, secret) = protect(request, &id, &credential).await?;
    let store = ExternalStore {
        id,
        account: request.account().clone(),
        region: request.call.region.clone(),
        name: input.custom_key_store_name.0,
        created: UnixMillis::now(),
        state: Disconnected,
        error_code: None,
        proxy: Proxy { endpoint: endpoint.0, path: path.0, access_key_id, secret },
    };
    check_proxy(request, &store).await?;

    let tx = begin(request, &store.id).await?;
    request.call.record_response(&json!({ "customKeyStoreId": store.id }));
    save_unique(request, tx, &store).await?;
    request.reply(json!({ "CustomKeyStoreId": store.id }))
}

pub(super) async fn update(request: &Request<'_>, input: Update) -> Result<Output> {
    input.check_type(StoreType::External)?;
    let changes_proxy = input.changes_proxy();
    let id = &input.custom_key_store_id;
    let before = own(request, id, request.kms.database.get(id).await?)?;

    let mut store = before.clone();
    store.name = input.new_custom_key_store_name.map_or(store.name, |name| name.0);
    if changes_proxy {
        let proxy = &mut store.proxy;
        require_state(id, before.state, &[Connected, Disconnected])?;
        if let Some(endpoint) = input.xks_proxy_uri_endpoint.filter(|it| it.0 != proxy.endpoint) {
            require_state(id, before.state, &[Disconnected])?;
            proxy.endpoint = endpoint.0;
        }
        if let Some(path) = input.xks_proxy_uri_path {
            proxy.path = path.0;
        }
        if let Some(credential) = &input.xks_proxy_authentication_credential {
            (proxy.access_key_id, proxy.secret) = protect(request, id, credential).await?;
        }
        check_proxy(request, &store).await?;
    }

    save_unique(request, begin_unchanged(request, &before).await?, &store).await?;
    request.reply_empty()
}

/// Connects the store. As at AWS, a failed health check does not fail the call, but sets the
/// store's state to `FAILED`.
pub(super) async fn connect(request: &Request<'_>, id: &str) -> Result<Output> {
    let before = own(request, id, request.kms.database.get(id).await?)?;
    require_state(id, before.state, &[Disconnected, Connected])?;

    let mut store = ExternalStore { state: Connected, ..before.clone() };
    if before.state == Disconnected
        && let Some(failure) = health(request, &store).await?
    {
        let code = errors::connection_error_code(&failure);
        (store.state, store.error_code) = (Failed, Some(code.into()));
        request.call.record_additional("connectionErrorCode", code);
        request.call.record_additional("connectionErrorMessage", &failure.to_string());
    }

    let mut tx = begin_unchanged(request, &before).await?;
    tx.put(&store).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn disconnect(request: &Request<'_>, id: &str) -> Result<Output> {
    let mut tx = begin(request, id).await?;
    let store = own(request, id, tx.get(id).await?)?;
    require_state(id, store.state, &[Connected, Failed])?;
    let store = ExternalStore { state: Disconnected, error_code: None, ..store };
    tx.put(&store).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

pub(super) async fn delete(request: &Request<'_>, id: &str) -> Result<Output> {
    let mut tx = begin(request, id).await?;
    let store = own(request, id, tx.get(id).await?)?;
    check_no_keys(&mut tx, id).await?;
    require_state(id, store.state, &[Disconnected])?;
    tx.delete::<KeyCount>(id).await?;
    tx.delete::<ExternalStore>(id).await?;
    commit(request, tx, &store).await?;
    request.reply_empty()
}

/// The store's entry in `DescribeCustomKeyStores`.
pub(super) fn entry(store: &ExternalStore) -> Value {
    json!({
        "CustomKeyStoreId": store.id,
        "CustomKeyStoreName": store.name,
        "CustomKeyStoreType": StoreType::External,
        "XksProxyConfiguration": {
            "Connectivity": Connectivity::Public,
            "AccessKeyId": store.proxy.access_key_id,
            "UriEndpoint": store.proxy.endpoint,
            "UriPath": store.proxy.path,
        },
        "ConnectionState": store.state,
        "ConnectionErrorCode": store.error_code,
        "CreationDate": Timestamp(store.created),
    })
}

/// Asks the proxy whether `xks_key_id` can be the outer key of the new `key`.
pub(super) async fn check_key(
    request: &Request<'_>,
    key: &Key,
    store_id: &str,
    xks_key_id: String,
) -> Result<OuterKey> {
    let external = &request.kms.external;
    let store = external.store(store_id).await?.filter(|it| it.scope() == request.scope());
    let store = store.ok_or_else(|| {
        let message = format!("External key store {store_id} is not found.");
        Error::new(Code::CustomKeyStoreNotFoundException, message)
    })?;
    require_state(store_id, store.state, &[Connected])?;

    let metadata =
        request.proxy_metadata([("awsPrincipalArn", request.call.caller.aws_principal_arn())]);
    let answer = external.call(&store, &xks_key_id, Call::Metadata, metadata, reply::metadata);
    answer.await?.map_err(errors::of_new_key)?;
    Ok(OuterKey { key: key.id(), store: store_id.into(), xks_key_id })
}
