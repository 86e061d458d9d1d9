//! Fills an empty database from exports. An import that was interrupted can be resumed.

use std::collections::BTreeMap;

use casemate_aws_wire::ids;

use super::{Entry, is_own};
use crate::engine::{Connection, Purpose, Statement};
use crate::locks::Exclude;
use crate::properties::{self, Property};
use crate::records::{BATCH_ROWS, placeholders};
use crate::tables::{is_table_name, record_tables};
use crate::{Database, Error, Position, Result, blobs, journal, schema};

const MAX_VERSION: u32 = 1_000;

/// An import in progress. Until it finishes, [`Database::open`] refuses the database.
pub struct Import {
    database: Database,
    checkpoint: Option<String>,
}

/// The final state of each record in a batch, by id: its scope and body, or `None` if it is
/// deleted.
type Rows<'a> = BTreeMap<&'a str, Option<[&'a str; 2]>>;

impl Import {
    /// Starts an import into an empty database, or resumes an unfinished import of the same
    /// `source`.
    pub async fn open(url: &str, source: &str) -> Result<Self> {
        let database = Database::open_unfinished(url).await?;
        let mut writer = database.writer(Purpose::Bulk, Exclude::Everyone).await?;
        let connection = &mut writer.connection;

        let unfinished = properties::get(connection, Property::ImportSource).await?;
        match unfinished {
            Some(begun) if begun == source => {}
            Some(begun) if !is_empty(connection).await? => return Err(Error::OtherImport(begun)),
            None if !is_empty(connection).await? => return Err(Error::NotEmpty),
            _ => {
                properties::set(connection, Property::ImportSource, source).await?;
                properties::remove(connection, Property::ImportCheckpoint).await?;
            }
        }

        let checkpoint = properties::get(connection, Property::ImportCheckpoint).await?;
        database.commit(&mut writer).await?;
        Ok(Self { database, checkpoint })
    }

    /// The checkpoint of the last [`Self::apply`] that committed, in this process or an earlier
    /// one.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&str> {
        self.checkpoint.as_deref()
    }

    /// The database that is being filled, for changes that must be made before it goes into use.
    #[must_use]
    pub fn database(&self) -> &Database {
        &self.database
    }

    /// Applies the entries and stores `checkpoint` in one transaction. Applying a stream a second
    /// time is harmless.
    pub async fn apply(&mut self, entries: &[Entry], checkpoint: &str) -> Result<()> {
        let mut writer = self.database.writer(Purpose::Bulk, Exclude::Everyone).await?;
        let connection = &mut writer.connection;
        if properties::get(connection, Property::ImportSource).await?.is_none() {
            // Another process has finished the import, and the database may be in use.
            return Err(Error::NotEmpty);
        }

        Box::pin(apply(connection, entries)).await?;
        properties::set(connection, Property::ImportCheckpoint, checkpoint).await?;
        self.database.commit(&mut writer).await?;

        self.database.shared.feed.publish(None);
        self.checkpoint = Some(checkpoint.into());
        Ok(())
    }

    /// Ends the import. `position` is that of the last export that was applied. The database gets a
    /// new incarnation, and its journal continues after that position.
    pub async fn finish(self, position: &Position) -> Result<Database> {
        let mut writer = self.database.writer(Purpose::Bulk, Exclude::Everyone).await?;
        let connection = &mut writer.connection;

        for property in [Property::ImportSource, Property::ImportCheckpoint, Property::Shipped] {
            properties::remove(connection, property).await?;
        }

        properties::set(connection, Property::Incarnation, &ids::hex("", 32)).await?;
        properties::set(connection, Property::Origin, &serde_json::to_string(position)?).await?;
        journal::restart(connection, position.number).await?;

        self.database.commit(&mut writer).await?;
        Ok(self.database)
    }
}

async fn is_empty(connection: &mut Connection) -> Result<bool> {
    for table in record_tables(connection).await?.into_iter().chain([journal::BLOBS.into()]) {
        let select = Statement::uncached(format!("SELECT 1 FROM {table} LIMIT 1"));
        if !connection.fetch(select).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn apply(connection: &mut Connection, entries: &[Entry]) -> Result<()> {
    let mut tables = record_tables(connection).await?;
    let mut records = BTreeMap::<&String, Rows<'_>>::new();

    for entry in entries {
        match entry {
            Entry::Schema { component, version }
                if !is_own(component) && *version <= MAX_VERSION =>
            {
                schema::mark_applied(connection, component, 1..=i64::from(*version)).await?;
            }
            Entry::Table { name } if tables.contains(name) => {}
            Entry::Table { name } if is_table_name(name) => {
                schema::create_table(connection, name).await?;
                tables.push(name.clone());
            }
            Entry::Record { table, id, scope, body } if tables.contains(table) => {
                records.entry(table).or_default().insert(id, Some([scope, body]));
            }
            Entry::Deleted { table, id } if tables.contains(table) => {
                records.entry(table).or_default().insert(id, None);
            }
            Entry::BlobPart { name, part, bytes } => {
                blobs::put_part(connection, name, (*part).into(), bytes).await?;
            }
            Entry::BlobDeleted { name } => blobs::delete(connection, name).await?,
            _ => return Err(Error::InvalidEntry(format!("{entry:?}"))),
        }
    }

    for (table, rows) in &records {
        write_rows(connection, table, rows).await?;
    }
    Ok(())
}

async fn write_rows(connection: &mut Connection, table: &str, rows: &Rows<'_>) -> Result<()> {
    let (mut deleted, mut values) = (Vec::new(), Vec::new());
    for (id, row) in rows {
        match row {
            Some([scope, body]) => values.extend([*id, *scope, *body]),
            None => deleted.push(*id),
        }
    }

    for ids in deleted.chunks(BATCH_ROWS) {
        let delete = format!("DELETE FROM {table} WHERE id IN {}", placeholders(1, ids.len()));
        connection.execute(Statement::uncached(delete).texts(ids.iter().copied())).await?;
    }

    for values in values.chunks(BATCH_ROWS * 3) {
        let upsert = Statement::new(format!(
            "INSERT INTO {table} (id, scope, body) VALUES {} ON CONFLICT (id) DO UPDATE \
             SET scope = excluded.scope, body = excluded.body",
            placeholders(values.len() / 3, 3)
        ));
        connection.execute(upsert.texts(values.iter().copied())).await?;
    }
    Ok(())
}
