//! Single values that describe this database. They are neither journaled nor exported.

use crate::engine::{Connection, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Result};

pub(crate) const TABLE_PREFIX: &str = "table/";

#[derive(Clone, Copy)]
pub(crate) enum Property<'a> {
    Note(&'a str),
    /// This table holds records.
    Table(&'a str),
    /// No increment continues a position before this revision.
    FirstContinued,
    Incarnation,
    Shipped,
    /// The position from which the database was restored.
    Origin,
    ImportSource,
    ImportCheckpoint,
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
    /// What [`Self::set_note`] stored.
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
