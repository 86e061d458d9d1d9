//! Finds out which tables of the database hold records.
//!
//! Migrations and imports register each table in the database, so that a process also knows the
//! tables of components that it has not opened, and those of a later release. Releases before 0.8.0
//! register none, and recognize a table by its index in the current schema.

use std::collections::BTreeSet;

use crate::engine::{Connection, Statement};
use crate::properties::{self, Property, TABLE_PREFIX};
use crate::{Database, Result};

/// Whether a name is safe to format into SQL.
pub(crate) fn is_table_name(name: &str) -> bool {
    name.len() <= 48
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

async fn names(connection: &mut Connection, select: Statement<'_>) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for row in connection.fetch(select).await? {
        names.extend(Some(row.text(0)?).filter(|it| is_table_name(it)).map(String::from));
    }
    Ok(names)
}

pub(crate) async fn registered(connection: &mut Connection) -> Result<BTreeSet<String>> {
    let start = TABLE_PREFIX.len() + 1;
    let select =
        format!("SELECT substr(name, {start}) FROM properties WHERE name LIKE '{TABLE_PREFIX}%'");
    names(connection, Statement::new(select)).await
}

async fn indexed(connection: &mut Connection) -> Result<BTreeSet<String>> {
    let select = Statement::new(connection.dialect().indexed_tables);
    names(connection, select).await
}

pub(crate) async fn register(connection: &mut Connection, table: &str) -> Result<()> {
    properties::set(connection, Property::Table(table), "").await
}

/// Lists all tables of records, whether registered or recognized by their index, sorted by name.
pub(crate) async fn record_tables(connection: &mut Connection) -> Result<Vec<String>> {
    let mut tables = registered(connection).await?;
    tables.append(&mut indexed(connection).await?);
    Ok(tables.into_iter().collect())
}

impl Database {
    /// The tables of records that the backups of releases before 0.8.0 leave out.
    pub async fn tables_hidden_from_earlier_releases(&self) -> Result<Vec<String>> {
        let connection = &mut self.shared.pool.connection();
        let (all, seen) = (registered(connection).await?, indexed(connection).await?);
        Ok(all.difference(&seen).cloned().collect())
    }
}
