//! Splits work that grows with an account into statements of a bounded size.
//!
//! Every statement has a time limit, so a single one over all of an account's rows would fail for
//! good once the account is large enough. Each size here takes a small part of that limit.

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

/// Comparisons of a row's id and scope with texts. It displays as SQL, with parameters from `$1` on.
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

    /// A statement whose only parameters are those of this condition.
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

/// The rows that meet a condition, as consecutive ranges of ids.
pub(crate) struct Slices {
    pub(crate) table: &'static str,
    /// The rows that no slice has covered yet. Absent after the last slice.
    rest: Option<Condition>,
    rows: usize,
}

impl Slices {
    /// Each slice has up to `rows` rows. With `usize::MAX`, the only slice takes no round trip.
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

        // Of two lower bounds, SQLite might seek to the earlier one.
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
