//! Blobs, which are large opaque values such as encrypted backups. Database triggers add their
//! changes to the journal.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use crate::engine::{Connection, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Error, Result, Transaction};

/// Both engines limit one value to about 1 GB, so a blob is stored in parts.
const PART_BYTES: u64 = 1 << 20;

pub(crate) async fn delete(connection: &mut Connection, name: &str) -> Result<()> {
    connection.execute(Statement::new("DELETE FROM blobs WHERE name = $1").text(name)).await
}

/// Stores one part of a blob. Storing part 0 first deletes all existing parts.
pub(crate) async fn put_part(
    connection: &mut Connection,
    name: &str,
    part: i64,
    bytes: &[u8],
) -> Result<()> {
    if part == 0 {
        delete(connection, name).await?;
    }
    let upsert = Statement::new(
        "INSERT INTO blobs VALUES ($1, $2, $3) ON CONFLICT (name, part) DO UPDATE SET bytes = excluded.bytes",
    );
    connection.execute(upsert.text(name).integer(part).bytes(bytes)).await
}

async fn put(connection: &mut Connection, name: &str, mut source: impl Read) -> Result<()> {
    let mut bytes = Vec::new();
    for part in 0.. {
        bytes.clear();
        source.by_ref().take(PART_BYTES).read_to_end(&mut bytes).map_err(Error::Blob)?;
        if bytes.is_empty() {
            if part == 0 {
                delete(connection, name).await?;
            }
            break;
        }
        put_part(connection, name, part, &bytes).await?;
    }
    Ok(())
}

/// Returns the size of every blob, by name. This is cheap, because both engines know a value's
/// length without reading the value.
pub(crate) async fn sizes(connection: &mut Connection) -> Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::<String, u64>::new();
    let select = Statement::new("SELECT name, CAST(LENGTH(bytes) AS BIGINT) FROM blobs");
    for row in connection.fetch(select).await? {
        *sizes.entry(row.text(0)?.into()).or_default() += row.integer(1)?.unsigned_abs();
    }
    Ok(sizes)
}

/// A transaction commits changes of blobs only if it also changes a record. These methods must not
/// be called in a rehearsal.
impl Transaction {
    /// See [`Database::put_blob_from`].
    pub async fn put_blob_from(&mut self, name: &str, source: impl Read) -> Result<()> {
        put(self.connection(), name, source).await
    }

    /// Deletes a blob if it exists.
    pub async fn delete_blob(&mut self, name: &str) -> Result<()> {
        delete(self.connection(), name).await
    }
}

impl Database {
    /// The size of every blob, by name.
    pub async fn blob_sizes(&self) -> Result<BTreeMap<String, u64>> {
        sizes(&mut self.shared.pool.connection()).await
    }

    /// Stores or replaces a blob atomically. An empty blob counts as absent.
    pub async fn put_blob(&self, name: &str, bytes: &[u8]) -> Result<()> {
        self.put_blob_from(name, bytes).await
    }

    /// Like [`Self::put_blob`], but holds only one part in memory at a time. The transaction stays
    /// open while `source` is read, so `source` must be as fast as a local file.
    pub async fn put_blob_from(&self, name: &str, source: impl Read) -> Result<()> {
        let mut writer = self.writer(Purpose::Write, Exclude::Account(name)).await?;
        put(&mut writer.connection, name, source).await?;
        self.commit(&mut writer).await
    }

    /// The blob with this name.
    pub async fn get_blob(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let mut blob = Vec::new();
        Ok(self.get_blob_into(name, &mut blob).await?.then_some(blob))
    }

    /// Like [`Self::get_blob`], but writes to `sink` and holds only one part in memory at a time.
    /// Returns whether the blob exists.
    pub async fn get_blob_into(&self, name: &str, mut sink: impl Write) -> Result<bool> {
        let mut snapshot = self.shared.pool.connection();
        snapshot.begin(Purpose::Snapshot, "").await?;

        let mut parts = 0_i64;
        let select = || Statement::new("SELECT bytes FROM blobs WHERE name = $1 AND part = $2");
        while let Some(row) = snapshot.fetch(select().text(name).integer(parts)).await?.pop() {
            sink.write_all(row.bytes(0)?).map_err(Error::Blob)?;
            parts += 1;
        }

        snapshot.rollback().await?;
        Ok(parts > 0)
    }

    /// Deletes a blob if it exists.
    pub async fn delete_blob(&self, name: &str) -> Result<()> {
        self.put_blob(name, &[]).await
    }
}
