//! Keeps one logged-in client for each cluster, and translates the HSMs' errors into KMS errors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use casemate_aws_wire::{Code, Error, Region, Result};
use casemate_database::{Cache, Charge, Database, Encrypted, Evict, Record, Secrets, footprint};
use casemate_sdk::{AsyncClient, Client, Object, Refusal};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::clusters::Clusters;
use super::detached_cell::DetachedCell;
use super::free_space::FreeSpace;
use super::identity;
use super::login::{Access, unavailable};
use crate::errors::{cluster_full, invalid_ciphertext, invalid_state};
use crate::limits::STORES_CACHED;
use crate::model::records::{ConnectionState, HsmObject, Location, Store};

/// The most threads that may wait for one cluster, so that an unreachable cluster cannot occupy the
/// whole thread pool.
const CALLS_PER_CLUSTER: usize = 32;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
const SERVICE_LIST_AGE: Duration = Duration::from_secs(1);
const MOVED_MAX: usize = 100_000;

struct Connection {
    /// The encrypted password with which a custom key store logs in. The password changes whenever
    /// the store is connected, and the connection is then replaced.
    password: Option<Encrypted>,
    login_epoch: usize,
    /// A login hashes a password, which on a busy HSM can take longer than a caller waits.
    client: DetachedCell<Arc<AsyncClient>>,
    calls: Semaphore,
    /// The current references of objects with an outdated reference in their record, by `CKA_ID`.
    moved: RwLock<BTreeMap<String, u64>>,
}

impl Connection {
    fn reference_of(&self, object: &HsmObject) -> u64 {
        let moved = self.moved.read().unwrap_or_else(PoisonError::into_inner);
        moved.get(&object.id).copied().unwrap_or(object.reference)
    }

    fn note_move(&self, id: &str, reference: u64) {
        let mut moved = self.moved.write().unwrap_or_else(PoisonError::into_inner);
        if moved.len() >= MOVED_MAX {
            moved.pop_first();
        }
        moved.insert(id.into(), reference);
    }
}

pub(crate) struct Pool {
    access: Access,
    pub(crate) stores: Cache<Store>,
    /// The names of the service clusters, and when they were read.
    services: Mutex<Option<(Instant, Vec<String>)>>,
    free_space: Mutex<FreeSpace>,
    connections: Mutex<BTreeMap<Location, Arc<Connection>>>,
}

impl Pool {
    pub(crate) fn new(clusters: Arc<dyn Clusters>, database: Database, secrets: Secrets) -> Self {
        let stores = Cache::new(&database, STORES_CACHED, &[(Store::TABLE, Evict::Id)])
            .charging(|it: &Store| Charge::new(&it.account, footprint::<Store>(it)));
        Self {
            access: Access { clusters, database, secrets },
            stores,
            services: Mutex::default(),
            free_space: Mutex::default(),
            connections: Mutex::default(),
        }
    }

    /// Runs a blocking call to the control plane on a separate thread.
    pub(crate) async fn control_plane<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Clusters) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.access.control_plane(call).await
    }

    pub(crate) fn serves(&self, region: &Region) -> bool {
        self.access.clusters.serves(region)
    }

    pub(crate) fn requires_shipping(&self) -> bool {
        self.access.clusters.requires_shipping()
    }

    async fn service_names(&self) -> Result<Vec<String>> {
        let services = || self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = services().clone().filter(|(read, _)| read.elapsed() < SERVICE_LIST_AGE);
        if let Some((_, names)) = cached.filter(|(_, names)| !names.is_empty()) {
            return Ok(names);
        }

        let names = self.control_plane(|clusters| clusters.service_clusters()).await?;
        *services() = Some((Instant::now(), names.clone()));
        Ok(names)
    }

    /// The service clusters, starting at a random one to spread the load.
    pub(crate) async fn service_locations(&self) -> Result<Vec<Location>> {
        let mut names = self.service_names().await?;
        let mut random = [0];
        casemate_crypto::random::fill(&mut random);
        let first = usize::from(random[0]).checked_rem(names.len());
        names.rotate_left(first.ok_or_else(|| Error::internal("there is no service cluster"))?);
        Ok(names.into_iter().map(Location::Service).collect())
    }

    pub(crate) fn free_space(&self) -> MutexGuard<'_, FreeSpace> {
        self.free_space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The service clusters to try for a new object.
    pub(crate) async fn locations_with_room(&self) -> Result<Vec<Location>> {
        let (all, mut random) = (self.service_locations().await?, [0; 8]);
        casemate_crypto::random::fill(&mut random);
        Ok(self.free_space().order(all, u64::from_le_bytes(random)))
    }

    /// Returns a store. One that is connecting is read afresh, because another front end may have
    /// connected it, and callers use it as soon as `DescribeCustomKeyStores` says so.
    pub(crate) async fn store(&self, id: &str) -> Result<Option<Arc<Store>>> {
        let load = || self.access.database.get(id);
        match self.stores.get_or_load(id, load).await? {
            Some(it) if it.state == ConnectionState::Connecting => Ok(load().await?.map(Arc::new)),
            cached => Ok(cached),
        }
    }

    /// Caches the record of a connected store's cluster, so that a login works while the database
    /// is down.
    pub(crate) async fn remember_cluster(&self, store: &Store) -> casemate_database::Result<()> {
        if store.state != ConnectionState::Connected {
            return Ok(());
        }
        let clusters = Arc::clone(&self.access.clusters);
        let id = store.cluster_id.clone();
        let task = spawn_blocking(move || clusters.remember(&id)).await;
        task.map_err(|error| casemate_database::Error::Unavailable(error.to_string()))?
    }

    pub(crate) async fn connected_store(&self, id: &str) -> Result<Option<Arc<Store>>> {
        Ok(self.store(id).await?.filter(|store| store.state == ConnectionState::Connected))
    }

    /// Runs the asynchronous `call` with a handle for `object`, without occupying a thread.
    ///
    /// The call is repeated if the object's reference was outdated, and once after a new login if
    /// the login has ended, as it does when the password changes.
    pub(crate) async fn with_key<T, F: Future<Output = casemate_sdk::Result<T>>>(
        &self,
        object: &HsmObject,
        call: impl FnOnce(Arc<AsyncClient>, Object) -> F + Clone,
    ) -> Result<T> {
        let (mut may_repeat, mut located) = (true, None);
        loop {
            let (connection, client) = self.open(&object.location).await?;
            let reference = located.unwrap_or_else(|| connection.reference_of(object));
            let result = call.clone()(client, object.at(reference)).await;

            if located.is_none() && identity::may_be_misdirected(&result) {
                let id = object.id.clone();
                let search = self.call(&object.location, move |it| identity::locate(it, &id));
                let found = *located.insert(Box::pin(search).await?);
                if found != reference {
                    connection.note_move(&object.id, found);
                    continue;
                }
            }

            match result {
                Ok(value) => return Ok(value),
                Err(error) if has_ended_login(&error) && std::mem::take(&mut may_repeat) => {
                    self.forget(&connection);
                }
                Err(error) => return Err(self.translate(&object.location, &connection, &error)),
            }
        }
    }

    pub(crate) async fn with_key_blocking<T: Send + 'static>(
        &self,
        object: &HsmObject,
        call: impl FnOnce(&Client, &Object) -> casemate_sdk::Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let key = object.clone();
        self.call(&object.location, move |client| identity::with_material(client, &key, call))
            .await
    }

    /// Runs `call` with the blocking client on a separate thread. Like [`Self::with_key`], it logs
    /// in again once if the login has ended.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        location: &Location,
        call: impl FnOnce(&Client) -> casemate_sdk::Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let mut may_repeat = true;
        loop {
            let (connection, client) = self.open(location).await?;
            let permit = timeout(QUEUE_TIMEOUT, connection.calls.acquire()).await;
            let _permit = permit.map_err(|it| unavailable(location, &it))?;
            let call = call.clone();
            match spawn_blocking(move || call(client.blocking())).await.map_err(Error::internal)? {
                Ok(value) => return Ok(value),
                Err(error) if has_ended_login(&error) && std::mem::take(&mut may_repeat) => {
                    self.forget(&connection);
                }
                Err(error) => return Err(self.translate(location, &connection, &error)),
            }
        }
    }

    /// Returns the connection to a cluster and its client, after logging in if necessary.
    async fn open(&self, location: &Location) -> Result<(Arc<Connection>, Arc<AsyncClient>)> {
        let store = match location {
            Location::Service(_) => None,
            Location::Store(id) => {
                let disconnected = || invalid_state("The custom key store is not connected.");
                Some(self.connected_store(id).await?.ok_or_else(disconnected)?)
            }
        };
        let connection = self.connection(location, store.as_deref());
        if let Some(client) = connection.client.get() {
            return Ok((connection, client));
        }

        let (access, to) = (self.access.clone(), location.clone());
        let login = Box::pin(async move {
            access.log_in(&to, store.as_deref()).await.map(|it| Arc::new(it.into()))
        });
        let client =
            Box::pin(timeout(QUEUE_TIMEOUT, connection.client.get_or_try_init(login))).await;
        Ok((connection, client.map_err(|elapsed| unavailable(location, &elapsed))??))
    }

    /// Logs out of the clusters of stores that were disconnected, and removes the network paths to
    /// them.
    pub(crate) async fn close_disconnected(&self) -> Result<()> {
        let open: Vec<_> = self.connections().keys().cloned().collect();
        for location in open {
            if let Location::Store(id) = &location
                && self.connected_store(id).await?.is_none()
            {
                let connection = self.connections().remove(&location);
                if let Some(client) = connection.and_then(|it| it.client.get()) {
                    spawn_blocking(move || client.blocking().logout());
                }
            }
        }

        for id in self.access.clusters.attached() {
            let state = self.store(&id).await?.map(|store| store.state);
            if !matches!(state, Some(ConnectionState::Connected | ConnectionState::Connecting)) {
                self.access.clusters.detach(&id);
            }
        }
        Ok(())
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<Location, Arc<Connection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection(&self, location: &Location, store: Option<&Store>) -> Arc<Connection> {
        let mut connections = self.connections();
        let password = store.map(|store| &store.password);
        let login_epoch = self.access.clusters.login_epoch();
        if let Some(open) = connections.get(location)
            && (open.password.as_ref(), open.login_epoch) == (password, login_epoch)
        {
            return Arc::clone(open);
        }

        let connection = Arc::new(Connection {
            password: password.cloned(),
            login_epoch,
            client: DetachedCell::new(),
            calls: Semaphore::new(CALLS_PER_CLUSTER),
            moved: RwLock::default(),
        });
        connections.insert(location.clone(), Arc::clone(&connection));
        connection
    }

    fn forget(&self, used: &Arc<Connection>) {
        self.connections().retain(|_, open| !Arc::ptr_eq(open, used));
    }

    /// Converts an HSM's error for the API caller, and drops the connection if it is unusable.
    fn translate(
        &self,
        location: &Location,
        used: &Arc<Connection>,
        error: &casemate_sdk::Error,
    ) -> Error {
        match error.refusal() {
            Some(
                Refusal::EncryptedDataInvalid
                | Refusal::EncryptedDataLength
                | Refusal::WrappedKeyInvalid
                | Refusal::WrappedKeyLength,
            ) => invalid_ciphertext(),
            Some(Refusal::SignatureInvalid | Refusal::SignatureLength) => {
                Error::new(Code::KMSInvalidMacException, "")
            }
            Some(Refusal::ObjectLimit) => cluster_full(),
            // The next call logs in again, at the cluster's current addresses.
            None
            | Some(
                Refusal::LogInRequired
                | Refusal::TicketInvalid
                | Refusal::ClusterRestored
                | Refusal::PasswordIncorrect
                | Refusal::UserLocked
                | Refusal::LogInDelayed(_),
            ) => {
                self.forget(used);
                unavailable(location, error)
            }
            Some(_) => unavailable(location, error),
        }
    }
}

const fn has_ended_login(error: &casemate_sdk::Error) -> bool {
    matches!(error.refusal(), Some(Refusal::LogInRequired | Refusal::TicketInvalid))
}
