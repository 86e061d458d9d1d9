//! The records of external key stores.
//!
//! These records have a separate schema and separate tables, because a front end of release 0.4.0
//! may share the database. That release does not see these tables. It therefore refuses to use an
//! external key store's keys, and cannot lose the new data when it rewrites a key's record.

use casemate_aws_wire::{AccountId, Region, UnixMillis};
use casemate_database::{Encrypted, Migration, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::records::ConnectionState;
use super::{path, record};

/// The tables of external key stores.
pub(crate) const EXTERNAL_SCHEMA: Schema = Schema {
    component: "kms-external",
    migrations: &[Migration::Tables(&["kms_external_stores", "kms_outer_keys"])],
};

/// A custom key store for keys that encrypt twice: first in a service cluster, and then in the
/// customer's key manager behind an XKS proxy.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExternalStore {
    pub(crate) id: String,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) name: String,
    pub(crate) created: UnixMillis,
    pub(crate) state: ConnectionState,
    pub(crate) error_code: Option<String>,
    pub(crate) proxy: Proxy,
}
record!(ExternalStore, "kms_external_stores", |it| id: it.id.clone(),
    scope: path(&it.account, &it.region));

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proxy {
    pub(crate) endpoint: String,
    pub(crate) path: String,
    pub(crate) access_key_id: String,
    pub(crate) secret: Encrypted,
}

/// Links a KMS key to its outer key: the key behind the XKS proxy that adds the second encryption.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct OuterKey {
    /// The id of the KMS key's record.
    pub(crate) key: String,
    pub(crate) store: String,
    pub(crate) xks_key_id: String,
}
record!(OuterKey, "kms_outer_keys", |it| id: it.key.clone(),
    scope: path(&it.store, &it.xks_key_id));

impl OuterKey {
    /// The `XksKeyConfiguration` structure.
    pub(crate) fn configuration(&self) -> Value {
        json!({ "Id": self.xks_key_id })
    }
}
