//! The AWS KMS API. Metadata is in the database, and each version of a key's material is one
//! non-extractable key in an HSM cluster.
//!
//! The crate uses these terms:
//!
//! - A *front end* is a process that serves the API. Several can share one database.
//! - A *service cluster* is an HSM cluster that the operator runs for the keys of all accounts. A
//!   custom key store uses a customer's own cluster instead, or adds an XKS proxy.
//! - A *disposal* is a record that schedules the destruction of one HSM object.
//! - The *key check* regularly compares the keys' records with the objects in the clusters.
//! - A *charge* is what something counts against a limit, such as a cache entry's memory.
//!
//! A call enters through the table in `api`. `request` finds and authorizes the key, usually from
//! the caches in `state`. The handler then calls a cluster through `hsm`, or changes records
//! through `storage` and commits them together with the call's event.
//!
//! ```text
//! api, maintenance     one function per operation; deletion, rotation and expiry in the background
//! inventory            compares the clusters with the database
//! at_risk, lockout     keys that are about to be lost, or whose policy nobody can change
//! deleted_key          brings back a deleted key
//! references           finds records that others name, and that are missing
//! probes               tests the clusters and the custom key stores
//! preload              fills the caches ahead of use
//! request              key lookup and authorization for one call
//! material, state      creation and disposal of key material; caches
//! object_counts        each account's objects in the service clusters
//! hsm, external        calls to clusters, and to the proxies of external key stores
//! storage              database writes
//! model, ciphertext    records, algorithms and formats, without I/O
//! ```
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is the `Error` sent to the client")]

mod api;
mod at_risk;
#[cfg(test)]
mod charges;
mod ciphertext;
mod closing;
mod deleted_key;
mod errors;
mod external;
mod grant_scan;
mod hsm;
mod inventory;
mod key_reader;
mod key_types;
mod limits;
mod lockout;
mod lost_record;
mod maintenance;
mod material;
mod merge;
mod model;
mod object_counts;
mod parsed_policies;
mod postponement;
mod preload;
mod private_key;
mod probes;
mod public_key;
mod references;
#[cfg(test)]
mod released_members;
mod request;
mod state;
mod storage;
mod store_clusters;
mod stored_policies;
mod stored_secrets;
mod tagged;
mod usage;
mod wire;
mod withheld;

pub use api::{action_scopes, actions, visit_exposed_keys};
pub use at_risk::{CalledKey, ExpiringKey, KeysAtRisk};
pub use deleted_key::{AbsentKey, DeletedKey};
pub use external::{EndpointConfig, Endpoints, ExternalKeys};
pub use hsm::{Clusters, CustomerCluster};
pub use inventory::{Inventory, InventoryEntry, KeyCheck, LocationCheck, Remark};
pub use key_types::{KeyType, key_types};
pub use lockout::{PolicyRepair, restore_key_access, visit_locked_keys};
pub use lost_record::LostRecord;
pub use merge::{LostMaterial, SCHEMAS, merge_rules, migrate, prepare_merge};
pub use object_counts::objects_by_account;
pub use postponement::postpone_deletions;
pub use probes::StoreHealth;
pub use references::gaps;
pub use state::{Kms, Quotas};
pub use store_clusters::{STORE_TABLES, store_clusters};
pub use stored_policies::{visit_policies, visit_unbound_principals};
pub use stored_secrets::{KeptPassword, reencrypt_secrets, replace_store_passwords};
pub use tagged::key_tags;
pub use usage::{OWNED_TABLES, keys_by_account};
pub use withheld::GRANTS;
