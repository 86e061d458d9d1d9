//! Splits work that grows with an account into *slices*: ranges of ids that each take one
//! statement.
//!
//! Every statement has a time limit, so a single statement over all of an account's rows would
//! always fail once the account is large enough. The sizes here are chosen so that a slice takes a
//! small part of that limit.

use std::fmt::{self, Display};

use crate::Result;
use crate::engine::{Connection, Statement};

/// The rows that one statement reads from an index alone.
pub(crate) const INDEX_ROWS: usize = 100_000;
/// The records that one statement searches for words.
pub(crate) const SEARCH_ROWS: usize = 20_000;
/// The rows that one statement deletes.
pub(crate) const DELETION_ROWS: usize = 5_000;
/// The whole records that one statement returns or measures.
pub(crate) const RECORD_ROWS: usize = 2_000;

/// A SQL condition on a row's id and scope. `Display` writes the SQL, with parameters from `$1` on,
/// and [`Self::values`] gives their values.
#[derive(Clone, Default)]
pub(crate) struct Condition {
    terms: Vec<(&'static str, String)>,
    is_impossible: bool,
}

impl Condition {
    /// Adds a comparison, such as `scope =`.
    pub(crate) fn and(mut self, comparison: &'static str, value: &str) -> Self {
        // PostgreSQL rejects NUL in text, so no record has such a key.
        if value.contains('\0') {
            self.is_impossible = true;
        } else {
            self.terms.push((comparison, value.into()));
        }
        self
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &str> {
        self.terms.iter().map(|(_, value)| value.as_str())
    }

    /// Builds a statement from `sql`, whose only parameters must be those of this condition.
    pub(crate) fn bind(&self, sql: String) -> Statement<'static> {
        self.values().map(String::from).fold(Statement::new(sql), Statement::owned_text)
    }
}

impl Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", !self.is_impossible)?;
        for (parameter, (comparison, _)) in (1..).zip(&self.terms) {
            write!(formatter, " AND {comparison} ${parameter}")?;
        }
        Ok(())
    }
}

/// Divides the rows that meet a condition into consecutive ranges of ids.
pub(crate) struct Slices {
    pub(crate) table: &'static str,
    /// The condition for the rows that no slice has covered yet. `None` after the last slice.
    rest: Option<Condition>,
    rows: usize,
}

impl Slices {
    /// Prepares slices of up to `rows` rows. With `usize::MAX`, there is a single slice, and no
    /// query is needed to find its end.
    pub(crate) const fn new(table: &'static str, condition: Condition, rows: usize) -> Self {
        Self { table, rest: Some(condition), rows }
    }

    /// The condition for the next slice.
    pub(crate) async fn next(&mut self, connection: &mut Connection) -> Result<Option<Condition>> {
        let Some(slice) = self.rest.take() else { return Ok(None) };
        if self.rows == usize::MAX {
            return Ok(Some(slice));
        }

        let Self { table, rows, .. } = *self;
        let find_end =
            format!("SELECT id FROM {table} WHERE {slice} ORDER BY id LIMIT 1 OFFSET {rows}");
        let found = connection.fetch(slice.bind(find_end)).await?;
        let Some(row) = found.first() else { return Ok(Some(slice)) };
        let end = row.text(0)?;

        // The new lower bound replaces the old one. Given both, SQLite might seek to the earlier.
        let mut rest = slice.clone();
        rest.terms.retain(|(comparison, _)| !comparison.starts_with("id >"));
        self.rest = Some(rest.and("id >=", end));

        let mut slice = slice;
        slice.terms.retain(|(comparison, _)| *comparison != "id <");
        Ok(Some(slice.and("id <", end)))
    }
}

/// The number of rows that meet a condition.
pub(crate) async fn count(
    connection: &mut Connection,
    table: &'static str,
    condition: Condition,
) -> Result<usize> {
    let mut slices = Slices::new(table, condition, INDEX_ROWS);
    let mut total = 0;
    while let Some(slice) = slices.next(connection).await? {
        let count = slice.bind(format!("SELECT COUNT(*) FROM {table} WHERE {slice}"));
        total += connection.one(count).await?.integer(0)?;
    }
    Ok(usize::try_from(total).unwrap_or(usize::MAX))
}
