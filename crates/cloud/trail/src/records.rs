//! What the trail keeps in the database.

use std::collections::BTreeMap;

use casemate_aws_wire::{Blob, UnixMillis};
use casemate_database::{Database, Entry, Migration, Record, Result, Rules, Schema};
use serde::{Deserialize, Serialize};

use crate::digest::{Link, LogFile};
use crate::layout::{Stream, name_of};

/// The trail's tables.
pub const SCHEMA: Schema = Schema {
    component: "trail",
    migrations: &[Migration::Tables(&[Delivered::TABLE, Chain::TABLE, PublicKey::TABLE])],
};

/// A merge adds a lost history's keys, and the files that it left for the next digest to list. A
/// chain that the database has catches up from the store.
#[must_use]
pub fn merge_rules() -> Rules {
    Rules::appended(&[PublicKey::TABLE, Delivered::TABLE, Chain::TABLE])
}

/// The table of the keys that have signed digests.
pub const KEYS_TABLE: &str = PublicKey::TABLE;

/// Adds the keys that the database lacks, from a backup's entries by id. It verifies their MACs.
pub async fn add_keys(database: &Database, entries: Vec<(String, Entry)>) -> Result<()> {
    database.migrate(&SCHEMA).await?;
    let mut result = Ok(());
    for (id, entry) in entries {
        if database.get::<PublicKey>(&id).await?.is_none() {
            match database.decode_entry::<PublicKey>(entry) {
                Ok(Some(key)) => database.put_named(PublicKey::TABLE, &key).await?,
                refused => result = result.and_then(|()| refused.map(drop)),
            }
        }
    }
    result
}

/// The name of each chain's newest digest, by `ACCOUNT/REGION`.
pub async fn newest_digests(database: &Database) -> Result<BTreeMap<String, String>> {
    let newest = |chain: Chain| Some((chain.id(), name_of(&chain.head?.key).to_owned()));
    Ok(database.all::<Chain>().await?.into_iter().filter_map(newest).collect())
}

/// A log file that no digest lists yet. Digests take their hashes from here and not from the
/// store, so that a file that someone changes or adds there is never signed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Delivered {
    pub(crate) stream: Stream,
    pub(crate) file: LogFile,
}

impl Record for Delivered {
    const TABLE: &'static str = "trail_files";

    fn id(&self) -> String {
        self.file.s3_object.clone()
    }

    fn scope(&self) -> String {
        self.stream.id()
    }
}

/// The newest digest of a stream. The next one names it even if the store has lost it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Chain {
    pub(crate) stream: Stream,
    pub(crate) head: Option<Link>,
}

impl Record for Chain {
    const TABLE: &'static str = "trail_chains";

    fn id(&self) -> String {
        self.stream.id()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

/// A key that has signed digests.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublicKey {
    pub(crate) fingerprint: String,
    /// `RSAPublicKey` in DER.
    pub(crate) pkcs1: Blob,
    pub(crate) created: UnixMillis,
}

impl Record for PublicKey {
    const TABLE: &'static str = "trail_keys";

    fn id(&self) -> String {
        self.fingerprint.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}
