//! Copies a database as a stream of entries that does not depend on the engine. Backups and
//! restores are built on this.
//!
//! An [`Export`] reads either the whole database, or an *increment* with the records and blobs that
//! have changed since an earlier export. An [`Import`] applies a full export and its increments to
//! an empty database. `compare` checks such a copy against the original.

mod compare;
mod export;
mod import;

use serde::{Deserialize, Serialize};

pub use self::export::{Export, Since};
pub use self::import::Import;

/// One step in rebuilding a database. Backups store entries in serialized form, so every form that
/// was released must remain readable.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// Sets the schema version of a component.
    Schema {
        /// See [`crate::Schema::component`].
        component: String,
        /// The number of migrations.
        version: u32,
    },
    /// Declares a table of records. This entry precedes the table's records.
    Table {
        /// See [`crate::Record::TABLE`].
        name: String,
    },
    /// Inserts or replaces a record.
    Record {
        /// The record's table.
        table: String,
        /// The record's id.
        id: String,
        /// The record's scope.
        scope: String,
        /// The record's JSON as it is stored, including the MAC.
        body: String,
    },
    /// Deletes a record.
    Deleted {
        /// The record's table.
        table: String,
        /// The record's id.
        id: String,
    },
    /// Stores one part of a blob. Part 0 replaces the whole blob, and the other parts follow in
    /// order.
    BlobPart {
        /// The blob's name.
        name: String,
        /// The index of the part.
        part: u32,
        /// The content of the part, up to 1 MiB.
        #[serde(with = "base64_bytes")]
        bytes: Vec<u8>,
    },
    /// Deletes a blob.
    BlobDeleted {
        /// The blob's name.
        name: String,
    },
}

/// Shows only the names, and omits the contents of records and blobs.
impl std::fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Schema { component, version } => {
                write!(formatter, "schema {component} {version}")
            }
            Self::Table { name } => write!(formatter, "table {name}"),
            Self::Record { table, id, .. } => write!(formatter, "record {table} {id}"),
            Self::Deleted { table, id } => write!(formatter, "deleted {table} {id}"),
            Self::BlobPart { name, part, .. } => write!(formatter, "blob {name} {part}"),
            Self::BlobDeleted { name } => write!(formatter, "deleted blob {name}"),
        }
    }
}

mod base64_bytes {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(input)?).map_err(serde::de::Error::custom)
    }
}

/// Whether the component is one of this crate's internal ones. Their schema versions are never
/// exported or imported.
fn is_own(component: &str) -> bool {
    [crate::schema::OWN.component, crate::journal::COMPONENT, "history"].contains(&component)
}
