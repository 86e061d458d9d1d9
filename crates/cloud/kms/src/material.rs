//! Creates and rotates key material.
//!
//! An HSM and the database cannot commit together, so a creation has three steps:
//!
//! 1. A `Disposal` record is written, which names the future object but is not due.
//! 2. The object is created in the cluster.
//! 3. The transaction that stores the key deletes the record again (`storage::adopt`).
//!
//! The object is destroyed only if the creation is known to have failed. If the outcome is unknown,
//! as after a crash, the object is kept.

use std::time::Duration;

use casemate_aws_wire::{AccountId, Code, Error, Result, UnixMillis, ids};
use casemate_crypto::digest::sha256;
use casemate_database::{Reads, Record as _, Transaction};
use casemate_sdk::{AttributeType, Attributes, Client};

use crate::errors::{cluster_full, ensure, invalid_state, limit_exceeded};
use crate::hsm::keys::{self, Created};
use crate::model::algorithms::Spec;
use crate::model::key::{Key, Material, Origin, Rotation, RotationType};
use crate::model::records::{Disposal, HsmObject, Location};
use crate::object_counts::{self, ObjectCount, ObjectQuota};
use crate::state::Kms;
use crate::storage;

/// How long a creation may take until the key is stored. This is longer than any call to a cluster.
const CREATION_TIMEOUT: Duration = Duration::from_mins(15);
const ON_DEMAND_ROTATIONS_MAX: usize = 25;

/// Derives a `KeyMaterialId`. `identity` is the fingerprint of imported material, or else the
/// `CKA_ID` of the generated object.
pub(crate) fn material_id(key: &Key, identity: &[u8]) -> String {
    hex::encode(sha256(&[key.id.as_bytes(), identity]))
}

impl Kms {
    /// Records how many more objects a service cluster can hold, which decides where new material
    /// goes.
    pub fn set_free_space(&self, service_cluster: &str, objects: u64) {
        self.hsms.free_space().0.insert(service_cluster.into(), objects);
    }

    /// Creates an HSM object for `key` by calling `create`.
    ///
    /// All stored objects are created through this function, so it also counts the object against
    /// the account's quota.
    pub(crate) async fn create_material(
        &self,
        key: &Key,
        quota: ObjectQuota,
        location: Location,
        template: Attributes,
        create: impl FnOnce(&Client, Attributes) -> casemate_sdk::Result<Created>
        + Clone
        + Send
        + 'static,
    ) -> Result<Material> {
        ensure(self.hsms.free_space().of(&location) > 0, cluster_full)?;

        let id = ids::hex("kms-", 32);
        let expires = Some(UnixMillis::now() + CREATION_TIMEOUT);
        let disposal =
            Disposal { expires, ..Disposal::at(UnixMillis::MAX, id.clone(), location.clone()) };
        let is_charged = matches!(location, Location::Service(_));
        self.record_creation(&disposal, is_charged.then_some((&key.account, quota))).await?;

        let template = template.id(id.as_bytes());
        let created = self.hsms.call(&location, move |client| create(client, template)).await;
        let created = created.inspect_err(|_| {
            self.abandon_creation(&key.account, id.clone(), None);
            if is_charged {
                self.refund(&key.account);
            }
        })?;

        let reference = created.key.reference();
        let reference =
            reference.ok_or_else(|| Error::internal("the HSM created a session key"))?;
        let identity = created.fingerprint.as_deref().unwrap_or(id.as_bytes());
        Ok(Material {
            id: material_id(key, identity),
            object: Some(HsmObject::new(location, id, reference)),
            public_key: created.public_key.into(),
            ..Material::default()
        })
    }

    /// Writes the record of a creation. For an object in a service cluster, `payer` is the account
    /// to charge, with its quota.
    ///
    /// The write depends only on the object counts, so it takes no account's lock. All accounts can
    /// share the transaction, and a rotation does not wait behind an account's API calls.
    async fn record_creation(
        &self,
        disposal: &Disposal,
        payer: Option<(&AccountId, ObjectQuota)>,
    ) -> Result<()> {
        let reads = Reads::default().records::<ObjectCount>(payer.map(|it| it.0.to_string()));
        let mut tx = self.database.join_named(Disposal::TABLE, reads).await?;

        let charged = match payer {
            Some((account, quota)) => object_counts::charge(&mut tx, account, quota).await,
            None => Ok(()),
        };
        if charged.is_ok() {
            tx.put_new(disposal)?;
        }
        // Even a refusal waits for the commit, because it may be based on uncommitted charges of
        // other calls in the shared transaction.
        tx.commit().await?;
        charged
    }

    /// Awaits `store`, the transaction that stores a key with the new `object`. If the transaction
    /// fails, the object's destruction is scheduled.
    pub(crate) async fn storing<T>(
        &self,
        account: &AccountId,
        object: Option<HsmObject>,
        store: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        store.await.inspect_err(|error| {
            // After a client error, nothing was committed, so the object can be destroyed at once.
            // After a server error, the commit may still succeed.
            let due = (error.status < 500).then(UnixMillis::now);
            object.into_iter().for_each(|it| self.abandon_creation(account, it.id, due));
        })
    }

    /// Schedules the destruction of the object of a failed creation, in the background. The
    /// destruction is due at `due`, or by default when the creation would have timed out.
    ///
    /// If the key's commit succeeded after all, that commit has deleted the `Disposal` under the
    /// same account lock. Nothing is then left to update, and the object is kept.
    fn abandon_creation(&self, account: &AccountId, id: String, due: Option<UnixMillis>) {
        let database = self.database.clone();
        let account = account.clone();
        let schedule = move |it: &mut Disposal| {
            it.due = it.expires.take().map_or(it.due, |end| due.unwrap_or(end));
        };
        tokio::spawn(async move {
            if let Err(error) = database.update_for(&account, &id, schedule).await {
                tracing::warn!(id, %error, "the material of a failed call stays in its cluster");
            }
        });
    }

    /// Stops counting the object of a failed creation, in the background. Otherwise the calls that
    /// fail during an outage would use up the account's quota.
    fn refund(&self, account: &AccountId) {
        let database = self.database.clone();
        let accounts = [account.clone()];
        let refund = async move {
            let mut tx = database.begin_named(Disposal::TABLE).await?;
            object_counts::release(&mut tx, &accounts).await?;
            tx.commit().await
        };
        tokio::spawn(async move {
            if let Err(error) = refund.await {
                tracing::debug!(%error, "a failed creation counts until the next key check");
            }
        });
    }

    pub(crate) async fn generate_material(
        &self,
        key: &Key,
        quota: ObjectQuota,
    ) -> Result<Material> {
        self.generate(key, quota, key.spec, keys::functions(key.spec, key.usage)).await
    }

    /// Generates an HSM key for `key`: in the cluster of its custom key store, or else in a service
    /// cluster that has free capacity.
    pub(crate) async fn generate(
        &self,
        key: &Key,
        quota: ObjectQuota,
        spec: Spec,
        functions: &[AttributeType],
    ) -> Result<Material> {
        let locations = match &key.store {
            Some(store) if key.origin != Origin::Xks => vec![Location::Store(store.clone())],
            _ => self.hsms.locations_with_room().await?,
        };

        let mut result = Err(cluster_full());
        for location in locations {
            let template = keys::template(spec, functions, &key.arn());
            let generate = move |client: &Client, template| keys::generate(client, spec, template);
            result = self.create_material(key, quota, location, template, generate).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Generates the material for a rotation. Returns `None` if the key's owner imports its
    /// material.
    pub(crate) async fn next_material(
        &self,
        key: &Key,
        quota: ObjectQuota,
        kind: RotationType,
    ) -> Result<Option<Material>> {
        check_rotation(key, kind)?;
        match key.origin {
            Origin::External => Ok(None),
            _ => self.generate_material(key, quota).await.map(Some),
        }
    }
}

/// Makes new material current in every region. Earlier material stays for decryption.
pub(crate) async fn rotate(
    tx: &mut Transaction,
    key: &Key,
    generated: Option<Material>,
    kind: RotationType,
) -> Result<()> {
    let mut key = storage::reload(tx, key).await?;
    check_rotation(&key, kind)?;

    let material = if let Some(material) = generated {
        storage::adopt(tx, &material).await?;
        material
    } else {
        let ready = |key: &Key| key.pending_material.as_ref().is_some_and(Material::is_usable);
        let everywhere = ready(&key) && storage::related(tx, &key).await?.iter().all(ready);
        key.pending_material.take().filter(|_| everywhere).ok_or_else(|| {
            let arn = key.arn();
            invalid_state(format!("No available key material pending rotation for the key: {arn}."))
        })?
    };

    key.materials.push(Material { rotated: Some((UnixMillis::now(), kind)), ..material });
    if kind == RotationType::Automatic {
        key.rotation = key.rotation.map(|it| Rotation::starting_now(it.period_days));
    }
    storage::save_shared(tx, &mut key).await
}

fn check_rotation(key: &Key, kind: RotationType) -> Result<()> {
    key.require_enabled()?;
    let due_within =
        |time: Duration| key.next_rotation().is_some_and(|next| next <= UnixMillis::now() + time);
    let conflict = |message| Error::new(Code::ConflictException, message);

    if kind == RotationType::Automatic {
        return ensure(due_within(Duration::ZERO), || conflict("The rotation is no longer due."));
    }

    ensure(!due_within(Duration::from_mins(20)), || {
        conflict("An automatic rotation is due within 20 minutes.")
    })?;

    let rotations = key.materials.iter().filter_map(|material| material.rotated);
    ensure(rotations.filter(|(_, it)| *it == kind).count() < ON_DEMAND_ROTATIONS_MAX, || {
        limit_exceeded(format!(
            "The on-demand rotations limit has been reached for the given keyId. No more \
             on-demand rotations can be performed for this key: {}",
            key.arn()
        ))
    })
}
