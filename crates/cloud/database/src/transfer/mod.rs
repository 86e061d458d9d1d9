//! Copies a database as a stream of entries that does not depend on the engine.

mod compare;
mod export;
mod import;

use serde::{Deserialize, Serialize};

pub use self::export::{Export, Since};
pub use self::import::Import;

/// One step in rebuilding a database. Backups store the serialized form, so it must keep loading.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A component's tables have this version.
    Schema {
        /// See [`crate::Schema::component`].
        component: String,
        /// The number of migrations.
        version: u32,
    },
    /// A table of records exists. It precedes the table's records.
    Table {
        /// See [`crate::Record::TABLE`].
        name: String,
    },
    /// A record has this content.
    Record {
        /// Its table.
        table: String,
        /// Its id.
        id: String,
        /// Its scope.
        scope: String,
        /// Its JSON.
        body: String,
    },
    /// A record does not exist.
    Deleted {
        /// Its table.
        table: String,
        /// Its id.
        id: String,
    },
    /// A blob has this part. Part 0 replaces the blob, and the others follow in order.
    BlobPart {
        /// The blob's name.
        name: String,
        /// The index of the part.
        part: u32,
        /// Up to 1 MiB.
        #[serde(with = "base64_bytes")]
        bytes: Vec<u8>,
    },
    /// A blob does not exist.
    BlobDeleted {
        /// The blob's name.
        name: String,
    },
}

/// Omits the contents.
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

/// Whether this crate owns the component's tables, which are never copied.
fn is_own(component: &str) -> bool {
    [crate::schema::OWN.component, crate::journal::COMPONENT, "history"].contains(&component)
}
