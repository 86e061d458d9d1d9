//! The schema, and the records besides keys and grants.

use std::sync::OnceLock;

use casemate_aws_wire::{AccountId, Region, UnixMillis};
use casemate_database::{Encrypted, Migration, Schema};
use casemate_sdk::Object;
use serde::{Deserialize, Serialize};

use super::{arn, path, record};
use crate::wire::enumeration;

pub(crate) const SCHEMA: Schema = Schema {
    component: "kms",
    migrations: &[
        Migration::Tables(&[
            "kms_keys",
            "kms_aliases",
            "kms_grants",
            "kms_retirable_grants",
            "kms_stores",
            "kms_disposals",
            "kms_timers",
            "kms_key_counts",
            "kms_last_uses",
        ]),
        Migration::SearchTable("kms_search"),
    ],
};

/// The HSM cluster that holds a key's material.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Location {
    /// A service cluster, by name. The operator runs these clusters for all accounts.
    Service(String),
    /// The customer's cluster behind a custom key store, by the store's id.
    Store(String),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HsmObject {
    pub(crate) location: Location,
    /// `CKA_ID`, chosen before the object is created.
    pub(crate) id: String,
    /// The HSM's reference to the object when it was created. This is only a hint, because a
    /// restore can change references. The id identifies the object.
    pub(crate) reference: u64,
    #[serde(skip)]
    handle: OnceLock<Object>,
}

impl HsmObject {
    pub(crate) const fn new(location: Location, id: String, reference: u64) -> Self {
        Self { location, id, reference, handle: OnceLock::new() }
    }

    /// Returns a handle for `reference` that carries this object's id, so that the HSM rejects the
    /// handle if the reference belongs to another object.
    pub(crate) fn at(&self, reference: u64) -> Object {
        let pinned = || Object::with_id(reference, self.id.as_bytes());
        if reference == self.reference { self.handle.get_or_init(pinned).clone() } else { pinned() }
    }
}

/// A record of the intent to destroy the HSM object with this `CKA_ID`. KMS destroys no key
/// material without such a record.
#[derive(Serialize, Deserialize)]
pub(crate) struct Disposal {
    pub(crate) id: String,
    pub(crate) location: Location,
    pub(crate) due: UnixMillis,
    /// Set when the destruction begins. From then on, no key can take the object into use.
    pub(crate) started: bool,
    /// Set while the object is being created, during which the disposal is never due.
    ///
    /// If the record still exists at this time, the record is deleted and the object is kept. KMS
    /// cannot tell a crash before the key was stored from a stored key that the database has lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<UnixMillis>,
}

impl Disposal {
    pub(crate) const fn at(due: UnixMillis, id: String, location: Location) -> Self {
        Self { id, location, due, started: false, expires: None }
    }
}
record!(Disposal, "kms_disposals", |it| id: it.id.clone());

/// When a key next needs maintenance. Ids sort by due time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) due: UnixMillis,
    pub(crate) key: String,
}
record!(Timer, "kms_timers", |it| id: format!("{:020}/{}", it.due, it.key));

/// The number of keys of an account in a region, or of a custom key store.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyCount {
    pub(crate) owner: String,
    pub(crate) keys: usize,
}
record!(KeyCount, "kms_key_counts", |it| id: it.owner.clone());

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LastUse {
    pub(crate) key: String,
    pub(crate) operation: String,
    pub(crate) time: UnixMillis,
    pub(crate) request_id: String,
}
record!(LastUse, "kms_last_uses", |it| id: it.key.clone());

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Alias {
    pub(crate) name: String,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) key_id: String,
    pub(crate) created: UnixMillis,
    pub(crate) updated: UnixMillis,
}
record!(Alias, "kms_aliases", |it| id: arn(&it.region, &it.account, &it.name),
    scope: path(&it.account, &it.region));

enumeration! {
    enum ConnectionState {
        Connected = "CONNECTED", Connecting = "CONNECTING",
        Failed = "FAILED", Disconnected = "DISCONNECTED",
    }
}

/// A custom key store that keeps its keys in a customer's CloudHSM cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    pub(crate) id: String,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) name: String,
    pub(crate) created: UnixMillis,
    pub(crate) cluster_id: String,
    pub(crate) lineage: String,
    pub(crate) trust_anchor: String,
    pub(crate) state: ConnectionState,
    pub(crate) error_code: Option<String>,
    pub(crate) password: Encrypted,
    /// The password that will replace `password`. It is stored before the cluster gets it, so that
    /// a crash cannot lose it.
    pub(crate) next_password: Option<Encrypted>,
}
record!(Store, "kms_stores", |it| id: it.id.clone(), scope: path(&it.account, &it.region));
