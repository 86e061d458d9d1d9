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

/// Returns how `restore merge` treats the trail's tables. It adds the lost history's public keys,
/// and the log files that were still waiting for a digest. A chain that the database already has is
/// not changed, because signing catches up with the digests in the store.
#[must_use]
pub fn merge_rules() -> Rules {
    Rules::appended(&[PublicKey::TABLE, Delivered::TABLE, Chain::TABLE])
}

/// The table of the keys that have signed digests.
pub const KEYS_TABLE: &str = PublicKey::TABLE;

/// Adds the public keys from a backup that the database lacks. `entries` are the backup's entries
/// of the key table, with their ids. An entry with an invalid MAC causes an error, but the other
/// keys are still added.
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

/// A log file that no digest lists yet. A digest takes the files' hashes from these records instead
/// of the store, so that a file that someone changes or adds in the store is never signed.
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

/// A stream's chain. `head` is its newest digest, which the next digest names even if the store has
/// lost it.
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
    /// The key as a DER-encoded PKCS #1 `RSAPublicKey`.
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
