//! The `Kms` service object, with the caches and rate limiters that one front end holds in memory.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Error, Region, Result, SmallString, UnixMillis};
use casemate_database::{Cache, Charge, Database, Record, Secrets, Views, footprint};
use casemate_iam::policy::Policy;
use casemate_iam::{AccountLimiter, Quota};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::external::{Endpoints, External};
use crate::hsm::{Clusters, Pool};
use crate::key_reader::{KeyReader, StoredKey};
use crate::limits::KEYS_CACHED;
use crate::model::deadline::RefusedCall;
use crate::model::disposal_queue::DisposalQueue;
use crate::model::grant::Grant;
use crate::model::grant_index::Grants;
use crate::model::key::{Key, KeyState, Origin};
use crate::model::records::{Alias, LastUse};
use crate::parsed_policies::ParsedPolicies;
use crate::withheld::WithheldGrants;
use crate::{preload, storage};

/// The limit for each account. A search can occupy a database connection for as long as it takes to
/// read all of the account's keys.
const SEARCHES_PER_SECOND: u32 = 10;

/// The default quotas, for accounts that have no individual ones. Each front end enforces the rates
/// separately.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quotas {
    /// KMS keys in a region.
    pub keys: usize,
    /// Aliases of one key.
    pub aliases_per_key: usize,
    /// Grants on one key.
    pub grants_per_key: usize,
    /// Custom key stores of both types in a region.
    pub custom_key_stores: usize,
    /// All KMS requests.
    pub requests_per_second: u32,
    /// Requests that change metadata.
    pub writes_per_second: u32,
    /// Operations with asymmetric keys.
    pub asymmetric_per_second: u32,
    /// RSA key generations, each of which can occupy a core for a second.
    pub rsa_generations_per_second: u32,
    /// An account's objects in the service clusters. This quota is configured under `[limits]`, and
    /// is `None` unless it is enforced.
    #[serde(skip)]
    pub objects: Option<u32>,
}

impl Default for Quotas {
    fn default() -> Self {
        Self {
            keys: 100_000,
            aliases_per_key: 50,
            grants_per_key: 50_000,
            custom_key_stores: 10,
            requests_per_second: 10_000,
            writes_per_second: 200,
            asymmetric_per_second: 1_000,
            rsa_generations_per_second: 5,
            objects: None,
        }
    }
}

/// The KMS service.
pub struct Kms {
    pub(crate) database: Database,
    pub(crate) secrets: Secrets,
    pub(crate) hsms: Pool,
    pub(crate) external: External,
    pub(crate) quotas: Quotas,
    pub(crate) write_rate: AccountLimiter,
    pub(crate) asymmetric_rate: AccountLimiter,
    pub(crate) rsa_generation_rate: AccountLimiter,
    pub(crate) search_rate: AccountLimiter,
    pub(crate) keys: Cache<LoadedKey>,
    pub(crate) key_reader: Arc<KeyReader>,
    /// The index of each key's grants, by the id of the key's record.
    pub(crate) grants: Views<Grants>,
    /// The grants that lost writes have revoked, under [`crate::withheld::SCOPE`].
    pub(crate) withheld_grants: Views<WithheldGrants>,
    /// Held while a key's grants are scanned because their index is too large for the cache.
    pub(crate) grant_scan: tokio::sync::Mutex<()>,
    pub(crate) aliases: Cache<Alias>,
    /// All `Disposal` records, under the empty scope.
    pub(crate) disposals: Views<DisposalQueue>,
    pub(crate) policies: ParsedPolicies,
    pub(crate) accepts_localstack_tags: AtomicBool,
    /// The session key of each service cluster's probe.
    pub(crate) probe_keys: Mutex<BTreeMap<String, casemate_sdk::SecretKey>>,
    /// The latest use of each key that maintenance has yet to store, by the id of the key's record.
    unsaved_uses: Mutex<BTreeMap<String, LastUse>>,
    /// The same for the calls that keys have refused while pending deletion.
    unsaved_refusals: Mutex<BTreeMap<String, RefusedCall>>,
}

/// A key as the cache holds it: the record, with its parsed policy.
pub(crate) struct LoadedKey {
    pub(crate) record: Key,
    pub(crate) arn: String,
    pub(crate) parsed_policy: Arc<Policy>,
    /// False if the key certainly has no grants. Most keys thus need no entry in [`Kms::grants`].
    may_have_grants: AtomicBool,
    pub(crate) use_recorded_at: AtomicI64,
    pub(crate) refusal_recorded_at: AtomicI64,
}

impl LoadedKey {
    pub(crate) fn new(
        mut record: Key,
        parsed_policy: Arc<Policy>,
        has_grants: bool,
        used_at: UnixMillis,
    ) -> Self {
        record.materials.shrink_to_fit();
        record.imports.shrink_to_fit();
        Self {
            arn: record.arn(),
            record,
            parsed_policy,
            may_have_grants: has_grants.into(),
            use_recorded_at: used_at.0.into(),
            refusal_recorded_at: 0.into(),
        }
    }

    pub(crate) fn may_have_grants(&self) -> bool {
        self.may_have_grants.load(Ordering::Acquire)
    }

    pub(crate) fn note_grant(&self) {
        self.may_have_grants.store(true, Ordering::Release);
    }

    /// Estimates the memory of this cache entry. The parsed policy is shared with other keys.
    pub(crate) fn charge(&self) -> Charge {
        /// The memory of an HSM object's handle, which is allocated at the object's first use.
        const HANDLE_BYTES: usize = 96;
        let handles = HANDLE_BYTES * (self.materials.len() + self.imports.len());
        let bytes = footprint::<Self>(&(&self.record, &self.arn)) + self.arn.len() + handles;
        let policy = &self.parsed_policy;
        Charge::new(&self.account, bytes).sharing(policy, policy.footprint())
    }
}

impl Deref for LoadedKey {
    type Target = Key;

    fn deref(&self) -> &Key {
        &self.record
    }
}

impl Kms {
    /// The last error of each failing XKS proxy, by the proxy's endpoint and address.
    #[must_use]
    pub fn failing_proxies(&self) -> BTreeMap<String, String> {
        self.external.endpoints.failures()
    }

    /// Returns the certificate chains, in DER, that XKS proxies have presented since the last call.
    ///
    /// The map's key is the position of the endpoint in the configuration, and the position of the
    /// address in that endpoint. Both count from 1.
    #[must_use]
    pub fn take_proxy_certificates(&self) -> BTreeMap<(usize, usize), Vec<Vec<u8>>> {
        self.external.endpoints.take_certificates()
    }

    /// Migrates the schema and creates the service. The caller must also run [`Kms::maintain`].
    pub async fn open(
        database: Database,
        secrets: Secrets,
        clusters: Arc<dyn Clusters>,
        endpoints: Endpoints,
        quotas: Quotas,
    ) -> Result<Arc<Self>> {
        crate::migrate(&database).await?;
        storage::complete_search_entries(&database).await?;

        Ok(Arc::new(Self {
            hsms: Pool::new(clusters, database.clone(), secrets.clone()),
            external: External::new(endpoints, database.clone(), secrets.clone()),
            keys: Cache::new(&database, KEYS_CACHED, preload::KEYS.rules)
                .charging(LoadedKey::charge)
                .marking(&database, Grant::TABLE, LoadedKey::note_grant),
            key_reader: KeyReader::new(database.clone()),
            grants: Views::new(&database, KEYS_CACHED),
            withheld_grants: Views::new(&database, 1),
            grant_scan: ().into(),
            aliases: Cache::new(&database, KEYS_CACHED, preload::ALIASES.rules)
                .charging(|it: &Alias| Charge::new(&it.account, footprint::<Alias>(it))),
            disposals: Views::new(&database, 1),
            policies: ParsedPolicies::default(),
            accepts_localstack_tags: AtomicBool::default(),
            write_rate: AccountLimiter::with_quota(Quota::KmsWrites, quotas.writes_per_second),
            asymmetric_rate: AccountLimiter::with_quota(
                Quota::AsymmetricOperations,
                quotas.asymmetric_per_second,
            ),
            rsa_generation_rate: AccountLimiter::with_quota(
                Quota::RsaGenerations,
                quotas.rsa_generations_per_second,
            ),
            search_rate: AccountLimiter::new(SEARCHES_PER_SECOND),
            probe_keys: Mutex::default(),
            unsaved_uses: Mutex::default(),
            unsaved_refusals: Mutex::default(),
            database,
            secrets,
            quotas,
        }))
    }

    pub(crate) async fn key(&self, record_id: &str) -> Result<Option<Arc<LoadedKey>>> {
        self.keys.get_or_load(record_id, || self.load_key(record_id)).await
    }

    /// Returns the keys in the order of `record_ids`. Keys that are not cached are read in one
    /// batch.
    pub(crate) async fn keys(&self, record_ids: &[&str]) -> Vec<Result<Option<Arc<LoadedKey>>>> {
        join_all(record_ids.iter().map(|id| self.key(id))).await
    }

    pub(crate) async fn key_in(&self, region: &Region, id: &str) -> Result<Option<Arc<LoadedKey>>> {
        let record_id = SmallString::<72>::from_iter([region, "/", id]);
        if let Some(key) = self.keys.get(&record_id) {
            return Ok(Some(key));
        }

        // A write evicts its key, so the next write would have to read the key again. A presumed
        // key is for this call alone, and must not enter the cache.
        if let Some(record) = self.database.presume::<Key>(&record_id)?
            && let Some(key) =
                self.assemble(StoredKey { record, has_grants: true, used_at: None }, None)
        {
            return Ok(Some(Arc::new(key)));
        }
        self.key(&record_id).await
    }

    /// Reads a key from the database. This bypasses the cache, which can lag behind another front
    /// end's write by up to a second.
    pub(crate) async fn load_key(&self, record_id: &str) -> Result<Option<LoadedKey>> {
        // The unsaved use is read before the database. A use is removed from memory only after it
        // is stored, so this order cannot miss one.
        let unsaved = self.unsaved_uses().get(record_id).map(|used| used.time);
        let Some(stored) = self.key_reader.read(record_id).await? else { return Ok(None) };
        let key = self.assemble(stored, unsaved);
        key.map(Some).ok_or_else(|| Error::internal("a stored key policy is malformed"))
    }

    /// Builds the cache entry for a stored key. Returns `None` if the key's policy is malformed.
    pub(crate) fn assemble(
        &self,
        stored: StoredKey,
        unsaved_use: Option<UnixMillis>,
    ) -> Option<LoadedKey> {
        let StoredKey { record, has_grants, used_at } = stored;
        let parsed_policy = self.policies.get(&record.policy)?;
        let used_at = unsaved_use.max(used_at).unwrap_or(UnixMillis::EPOCH);
        Some(LoadedKey::new(record, parsed_policy, has_grants, used_at))
    }

    pub(crate) async fn alias(&self, arn: &str) -> Result<Option<Arc<Alias>>> {
        Ok(self.aliases.get_or_load(arn, || self.database.get(arn)).await?)
    }

    /// The key's state, which is `Unavailable` while its custom key store is not connected.
    pub(crate) async fn key_state(&self, key: &Key) -> Result<KeyState> {
        let (Some(store), None) = (&key.store, key.deletion) else { return Ok(key.state()) };
        let is_connected = match key.origin {
            Origin::Xks => self.external.connected_store(store).await?.is_some(),
            _ => self.hsms.connected_store(store).await?.is_some(),
        };
        Ok(if is_connected { key.state() } else { KeyState::Unavailable })
    }

    pub(crate) fn unsaved_refusals(&self) -> MutexGuard<'_, BTreeMap<String, RefusedCall>> {
        self.unsaved_refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn unsaved_uses(&self) -> MutexGuard<'_, BTreeMap<String, LastUse>> {
        self.unsaved_uses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
