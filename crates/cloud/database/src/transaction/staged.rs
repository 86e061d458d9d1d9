//! The writes that a transaction has not sent to the database yet. They are overlaid on what the
//! transaction reads, and can be undone. This module does no I/O.

use std::collections::BTreeMap;

use crate::Range;
use crate::engine::{Dialect, Statement};
use crate::journal::Change;
use crate::records::{BATCH_ROWS, Selection, Stored, placeholders};

struct Pending {
    /// The scope of the row that the database has under this id, if it has one.
    stored_scope: Option<String>,
    /// The row to store, with the MAC in its body, or `None` to delete the row.
    row: Option<Stored>,
}

#[derive(Default)]
pub(super) struct Staged {
    /// The pending writes, by table and id.
    tables: BTreeMap<String, BTreeMap<String, Pending>>,
    /// For each write since [`Self::keep`], the table, the id and the pending write that it
    /// replaced.
    undo: Vec<(String, String, Option<Pending>)>,
}

impl Staged {
    pub(super) fn is_empty(&self) -> bool {
        self.tables.values().all(BTreeMap::is_empty)
    }

    fn of_table(&self, table: &str) -> impl Iterator<Item = (&String, &Pending)> {
        self.tables.get(table).into_iter().flatten()
    }

    /// The number of a table's rows that have a staged write.
    pub(super) fn len(&self, table: &str) -> usize {
        self.tables.get(table).map_or(0, BTreeMap::len)
    }

    /// The staged version of a row: `None` if it has no staged write, and `Some(None)` if its
    /// deletion is staged.
    pub(super) fn row(&self, table: &str, id: &str) -> Option<Option<&Stored>> {
        Some(self.tables.get(table)?.get(id)?.row.as_ref())
    }

    /// The staged versions of all rows, each with its table and id.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&str, &str, Option<&Stored>)> {
        self.tables.iter().flat_map(|(table, rows)| {
            rows.iter().map(|(id, pending)| (table.as_str(), id.as_str(), pending.row.as_ref()))
        })
    }

    /// Stages a put, or a deletion if `row` is `None`. `scope` is the row's scope before this
    /// write, or `None` if the row does not exist.
    pub(super) fn set(
        &mut self,
        table: &str,
        id: &str,
        scope: Option<String>,
        row: Option<Stored>,
    ) {
        let rows = self.tables.entry(table.into()).or_default();
        let stored_scope = rows.get(id).map_or(scope, |it| it.stored_scope.clone());
        let replaced = rows.insert(id.into(), Pending { stored_scope, row });
        self.undo.push((table.into(), id.into(), replaced));
    }

    /// Protects the writes so far from [`Self::undo`].
    pub(super) fn keep(&mut self) {
        self.undo.clear();
    }

    /// Takes back the writes since [`Self::keep`].
    pub(super) fn undo(&mut self) {
        while let Some((table, id, replaced)) = self.undo.pop() {
            let rows = self.tables.entry(table).or_default();
            match replaced {
                Some(pending) => rows.insert(id, pending),
                None => rows.remove(&id),
            };
        }
    }

    /// Adjusts the database's count of a range, `stored`, for the staged writes.
    pub(super) fn count(&self, range: &Range, stored: usize) -> usize {
        let (mut added, mut removed) = (0, 0);
        for (id, Pending { stored_scope, row }) in self.of_table(range.table) {
            added += usize::from(row.as_ref().is_some_and(|it| range.contains(id, &it.scope)));
            removed += usize::from(stored_scope.as_ref().is_some_and(|it| range.contains(id, it)));
        }
        stored.saturating_add(added).saturating_sub(removed)
    }

    /// Applies the staged writes to `stored`, the database's rows for a selection. Staged writes
    /// can remove rows, so the caller must have raised the selection's limit by [`Self::len`] when
    /// it read `stored`.
    pub(super) fn select(
        &self,
        table: &str,
        selection: Selection<'_>,
        mut stored: Vec<Stored>,
    ) -> Vec<Stored> {
        if self.len(table) == 0 {
            return stored;
        }

        stored.retain(|row| self.row(table, &row.id).is_none());
        let written = self.of_table(table).filter_map(|(_, pending)| pending.row.as_ref());
        stored.extend(written.filter(|row| selection.contains(row)).cloned());

        stored.sort_by(|a, b| a.id.cmp(&b.id));
        stored.truncate(selection.limit().unwrap_or(usize::MAX));
        stored
    }

    /// Converts the staged writes to SQL statements, and appends their journal entries to
    /// `changes`. A row that moves to another scope gets an entry for both scopes.
    pub(super) fn into_statements(
        self,
        dialect: &Dialect,
        changes: &mut Vec<Change>,
    ) -> Vec<Statement<'static>> {
        let mut statements = Vec::new();
        for (table, rows) in self.tables {
            let (mut puts, mut deletions) = (Vec::new(), Vec::new());
            for (id, Pending { stored_scope, row }) in rows {
                let new_scope = row.as_ref().map(|it| it.scope.clone());
                let former_scope = stored_scope.filter(|it| Some(it) != new_scope.as_ref());
                match row {
                    Some(row) => puts.extend([row.id, row.scope, row.body]),
                    None => deletions.extend(former_scope.is_some().then(|| id.clone())),
                }

                let change = |scope| Change::new(&table, id.clone(), scope);
                changes.extend(former_scope.into_iter().chain(new_scope).map(change));
            }

            statements.extend(batches(deletions, 1, |rows| delete(dialect, &table, rows)));
            statements.extend(batches(puts, 3, |rows| upsert(dialect, &table, rows)));
        }
        statements
    }
}

fn delete(dialect: &Dialect, table: &str, rows: usize) -> String {
    format!("DELETE FROM {table} WHERE id IN {} AND {}", placeholders(1, rows), dialect.in_write)
}

fn upsert(dialect: &Dialect, table: &str, rows: usize) -> String {
    format!(
        "INSERT INTO {table} (id, scope, body) SELECT * FROM (VALUES {}) AS staged WHERE {} \
         ON CONFLICT (id) DO UPDATE SET scope = excluded.scope, body = excluded.body",
        placeholders(rows, 3),
        dialect.in_write
    )
}

/// Splits `values`, which has `columns` values for each row, into statements of up to
/// [`BATCH_ROWS`] rows. `sql` returns the statement's text for a number of rows.
fn batches(
    values: Vec<String>,
    columns: usize,
    sql: impl Fn(usize) -> String,
) -> Vec<Statement<'static>> {
    let (mut values, mut statements) = (values.into_iter(), Vec::new());
    while values.len() > 0 {
        let rows = BATCH_ROWS.min(values.len() / columns);
        let recurs = rows == 1 || rows == BATCH_ROWS;
        let empty = if recurs { Statement::new(sql(rows)) } else { Statement::uncached(sql(rows)) };
        statements.push(values.by_ref().take(rows * columns).fold(empty, Statement::owned_text));
    }
    statements
}
