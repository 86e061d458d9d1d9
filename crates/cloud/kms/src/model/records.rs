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

/// The cluster that holds a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Location {
    Service(String),
    Store(String),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HsmObject {
    pub(crate) location: Location,
    /// `CKA_ID`, chosen before the object is created.
    pub(crate) id: String,
    /// Where the object was created. Only the id says which object is meant.
    pub(crate) reference: u64,
    #[serde(skip)]
    handle: OnceLock<Object>,
}

impl HsmObject {
    pub(crate) const fn new(location: Location, id: String, reference: u64) -> Self {
        Self { location, id, reference, handle: OnceLock::new() }
    }

    /// A handle that reaches the object under `reference` only if it is this one.
    pub(crate) fn at(&self, reference: u64) -> Object {
        let pinned = || Object::with_id(reference, self.id.as_bytes());
        if reference == self.reference { self.handle.get_or_init(pinned).clone() } else { pinned() }
    }
}

/// The intent to destroy the HSM object with this `CKA_ID`. Nothing else is ever destroyed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Disposal {
    pub(crate) id: String,
    pub(crate) location: Location,
    pub(crate) due: UnixMillis,
    /// Once set, no key can adopt the object.
    pub(crate) started: bool,
    /// Set while the object is being created, and the disposal is then never due. At this time the
    /// record is deleted and the object is kept, because a crash and a lost commit look the same.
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

/// A custom key store.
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
    /// Stored before it is set in the cluster, so that a crash cannot lose it.
    pub(crate) next_password: Option<Encrypted>,
}
record!(Store, "kms_stores", |it| id: it.id.clone(), scope: path(&it.account, &it.region));
