//! Properties, which are single values that describe this database itself. Unlike records, they are
//! neither listed in the journal nor exported.

use crate::engine::{Connection, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Result};

pub(crate) const TABLE_PREFIX: &str = "table/";

#[derive(Clone, Copy)]
pub(crate) enum Property<'a> {
    /// A value of `Database::set_note`.
    Note(&'a str),
    /// Registers a table as one that holds records.
    Table(&'a str),
    /// The earliest revision on which an incremental export may build.
    FirstContinued,
    /// See `Position::incarnation`.
    Incarnation,
    /// The position of the last export that is in the backup store.
    Shipped,
    /// The position from which the database was restored.
    Origin,
    /// The source of an import. It is set only while the import is unfinished.
    ImportSource,
    ImportCheckpoint,
    /// A value that is written only to test whether commits work.
    WriteProbe,
}

impl Property<'_> {
    fn name(self) -> String {
        match self {
            Self::Note(name) => format!("note/{name}"),
            Self::Table(name) => format!("{TABLE_PREFIX}{name}"),
            Self::FirstContinued => "first-continued".into(),
            Self::Incarnation => "incarnation".into(),
            Self::Shipped => "shipped".into(),
            Self::Origin => "origin".into(),
            Self::ImportSource => "import-source".into(),
            Self::ImportCheckpoint => "import-checkpoint".into(),
            Self::WriteProbe => "write-probe".into(),
        }
    }
}

pub(crate) async fn get(
    connection: &mut Connection,
    property: Property<'_>,
) -> Result<Option<String>> {
    let select = Statement::new("SELECT value FROM properties WHERE name = $1");
    let row = connection.fetch(select.text(&property.name())).await?.pop();
    row.map(|row| row.text(0).map(String::from)).transpose()
}

pub(crate) async fn set(
    connection: &mut Connection,
    property: Property<'_>,
    value: &str,
) -> Result<()> {
    let upsert = Statement::new(
        "INSERT INTO properties VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = $2",
    );
    connection.execute(upsert.text(&property.name()).text(value)).await
}

pub(crate) async fn remove(connection: &mut Connection, property: Property<'_>) -> Result<()> {
    let delete = Statement::new("DELETE FROM properties WHERE name = $1");
    connection.execute(delete.text(&property.name())).await
}

impl Database {
    /// Returns the value that [`Self::set_note`] has stored under `name`.
    pub async fn note(&self, name: &str) -> Result<Option<String>> {
        get(&mut self.shared.pool.connection(), Property::Note(name)).await
    }

    /// Stores or removes a small value that belongs to this database and not to its records: no
    /// export includes it, and no import changes it.
    pub async fn set_note(&self, name: &str, value: Option<&str>) -> Result<()> {
        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
        match value {
            Some(value) => set(&mut writer.connection, Property::Note(name), value).await?,
            None => remove(&mut writer.connection, Property::Note(name)).await?,
        }
        self.commit(&mut writer).await
    }
}
