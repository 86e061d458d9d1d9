//! The open clients, one per Java provider. Handles are never reused, so a stale one is an error.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use casemate_sdk::{Client, ClusterId, Config, ConfigFile};
use toml::{Table, Value};

use crate::encoding::Request;
use crate::failure::{Failure, Result};

static CLIENTS: RwLock<BTreeMap<u64, Arc<Client>>> = RwLock::new(BTreeMap::new());
static NEXT_HANDLE: AtomicU64 = AtomicU64::new(1);

/// The settings of `casemate.toml` that Java applies.
pub(crate) struct Options {
    pub(crate) clear_key_extraction: bool,
    pub(crate) unstored_session_keys: bool,
    pub(crate) prefetch_attributes: bool,
    /// Java logs it, because this library has no log.
    pub(crate) warning: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            clear_key_extraction: false,
            unstored_session_keys: false,
            prefetch_attributes: true,
            warning: None,
        }
    }
}

/// Opens a client for what `Configuration.java` wrote.
pub(crate) fn open(request: &mut Request<'_>) -> Result<(u64, Options)> {
    let from_file = |file: ConfigFile| {
        let ConfigFile {
            config,
            clear_key_extraction,
            unstored_session_keys,
            public_objects,
            prefetch_attributes,
            warning,
            ..
        } = file;
        (
            Client::new(config).with_public_objects(public_objects),
            Options { clear_key_extraction, unstored_session_keys, prefetch_attributes, warning },
        )
    };
    let (client, options) = match request.number()? {
        0 => from_file(ConfigFile::find()?),
        1 => from_file(ConfigFile::load(Path::new(request.text()?))?),
        2 => (Client::new(configured_in_code(request)?), Options::default()),
        3 => from_file(ConfigFile::find_as(casemate_sdk::CloudHsmClient::Jce)?),
        _ => return Err(Failure::malformed()),
    };
    let client = Arc::new(client);
    let handle = NEXT_HANDLE.fetch_add(1, Ordering::Relaxed);
    CLIENTS.write().unwrap_or_else(PoisonError::into_inner).insert(handle, client);
    Ok((handle, options))
}

pub(crate) fn get(handle: u64) -> Result<Arc<Client>> {
    let clients = CLIENTS.read().unwrap_or_else(PoisonError::into_inner);
    clients.get(&handle).cloned().ok_or_else(|| Failure::client("the provider is closed"))
}

/// Calls in progress keep the client alive until they return.
pub(crate) fn close(handle: u64) {
    let client = CLIENTS.write().unwrap_or_else(PoisonError::into_inner).remove(&handle);
    // Outside the lock, because dropping a client waits for its threads.
    drop(client);
}

/// Builds the equivalent `casemate.toml`, so that both forms get the same checks and defaults.
fn configured_in_code(request: &mut Request<'_>) -> Result<Config> {
    let (mut cluster, mut client) = (Table::new(), Table::new());
    if let deadline_ms @ 1.. = request.number()?.cast_signed() {
        client.insert("deadline_ms".into(), deadline_ms.into());
    }
    let addresses: Result<Vec<_>> = (0..request.number()?).map(|_| request.text()).collect();
    cluster.insert("addresses".into(), addresses?.into());
    for _ in 0..request.number()? {
        match request.text()?.split_once('.') {
            Some(("cluster", key)) => cluster.insert(key.into(), request.text()?.into()),
            Some(("client", key)) => client.insert(key.into(), request.text()?.into()),
            _ => return Err(Failure::malformed()),
        };
    }
    let read = |cluster: &Table| {
        let sections = [("cluster", cluster), ("client", &client)];
        let file = Table::from_iter(
            sections.map(|(name, keys)| (name.to_owned(), Value::Table(keys.clone()))),
        );
        Config::read(file.to_string().as_bytes(), Path::new("the provider's configuration"))
    };
    // AWS's configuration classes have no cluster id. A placeholder lets the rest be read.
    if !cluster.contains_key("id") {
        cluster.insert("id".into(), ClusterId::from_bytes([0; 10]).to_string().into());
        let id = Client::claimed_cluster_id(&read(&cluster)?)?;
        cluster.insert("id".into(), id.to_string().into());
    }
    Ok(read(&cluster)?)
}
