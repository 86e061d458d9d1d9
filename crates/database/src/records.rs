//! Reading records.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{Connection, Row, Statement};
use crate::{Database, Result};

/// A type that is stored in a table of its own.
pub trait Record: Serialize + DeserializeOwned + Send + Sync {
    /// The table, created by a `Migration::Tables`.
    const TABLE: &'static str;

    /// Unique within the table.
    fn id(&self) -> String;

    /// The list in which the record appears, such as its account and region.
    fn scope(&self) -> String;
}

pub(crate) enum Selection<'a> {
    Id(&'a str),
    Scope(&'a str),
    Page { scope: &'a str, after: &'a str, limit: usize },
    All,
}

pub(crate) async fn select(
    connection: &mut Connection,
    table: &'static str,
    selection: Selection<'_>,
) -> Result<Vec<Row>> {
    let (clause, keys) = match selection {
        Selection::Id(id) => ("WHERE id = $1", vec![id]),
        Selection::Scope(scope) => ("WHERE scope = $1 ORDER BY id", vec![scope]),
        Selection::Page { scope, after, .. } => {
            ("WHERE scope = $1 AND id > $2 ORDER BY id LIMIT $3", vec![scope, after])
        }
        Selection::All => ("ORDER BY id", vec![]),
    };
    // PostgreSQL rejects NUL in text, so no record has such a key.
    if keys.iter().any(|key| key.contains('\0')) {
        return Ok(Vec::new());
    }
    let mut select = Statement::new(format!("SELECT body FROM {table} {clause}")).texts(keys);
    if let Selection::Page { limit, .. } = selection {
        select = select.integer(limit);
    }
    connection.fetch(select).await
}

pub(crate) async fn count(
    connection: &mut Connection,
    table: &'static str,
    scope: &str,
) -> Result<usize> {
    let select = Statement::new(format!("SELECT COUNT(*) FROM {table} WHERE scope = $1"));
    Ok(usize::try_from(connection.one(select.text(scope)).await?.integer(0)?).unwrap_or(usize::MAX))
}

pub(crate) fn decode<R: Record>(rows: Vec<Row>) -> Result<Vec<R>> {
    rows.into_iter().map(|row| Ok(serde_json::from_str(row.text(0)?)?)).collect()
}

impl Database {
    async fn select(&self, table: &'static str, selection: Selection<'_>) -> Result<Vec<Row>> {
        select(&mut self.shared.pool.acquire().await?, table, selection).await
    }

    /// The number of records in a scope.
    pub async fn count<R: Record>(&self, scope: &str) -> Result<usize> {
        count(&mut self.shared.pool.acquire().await?, R::TABLE, scope).await
    }

    /// The record with this id.
    pub async fn get<R: Record>(&self, id: &str) -> Result<Option<R>> {
        Ok(decode(self.select(R::TABLE, Selection::Id(id)).await?)?.pop())
    }

    /// The records of a scope, in id order.
    pub async fn list<R: Record>(&self, scope: &str) -> Result<Vec<R>> {
        decode(self.select(R::TABLE, Selection::Scope(scope)).await?)
    }

    /// Up to `limit` records of a scope whose ids sort after `after`.
    pub async fn page<R: Record>(&self, scope: &str, after: &str, limit: usize) -> Result<Vec<R>> {
        decode(self.select(R::TABLE, Selection::Page { scope, after, limit }).await?)
    }

    /// Like [`Self::page`], but returns the ids of the records whose JSON contains all `words`.
    /// It reads the scope until it has `limit` ids, so it suits the small records of a
    /// `Migration::SearchTable` only.
    pub async fn search<R: Record>(
        &self,
        scope: &str,
        after: &str,
        words: &[String],
        limit: usize,
    ) -> Result<Vec<String>> {
        if after.contains('\0') {
            return Ok(Vec::new());
        }
        let (mut conditions, mut values) = (String::new(), Vec::new());
        for (parameter, word) in (4..).zip(words) {
            let quoted = serde_json::to_string(word)?;
            let (condition, value) =
                (self.shared.pool.dialect.contains)(parameter, &quoted[1..quoted.len() - 1]);
            conditions.extend(["AND ", &condition, " "]);
            values.push(value);
        }
        let select = Statement::new(format!(
            "SELECT id FROM {} WHERE scope = $1 AND id > $2 {conditions}ORDER BY id LIMIT $3",
            R::TABLE
        ));
        let select = select.text(scope).text(after).integer(limit);
        let rows = self.read(select.texts(values.iter().map(String::as_str))).await?;
        rows.iter().map(|row| row.text(0).map(String::from)).collect()
    }

    /// The whole table, in id order.
    pub async fn all<R: Record>(&self) -> Result<Vec<R>> {
        decode(self.select(R::TABLE, Selection::All).await?)
    }
}
