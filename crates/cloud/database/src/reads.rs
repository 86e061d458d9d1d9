//! Batched reads. A caller names the records, lists and counts that it will need in a [`Reads`], so
//! that all of them are fetched in one round trip.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::engine::{Access, Connection, Row, Statement, TableLocks};
use crate::records::{BATCH_ROWS, Selection, Stored, found_rows, rows_by_id};
use crate::slices::{self, Condition, INDEX_ROWS};
use crate::writes::Write;
use crate::{Database, EngineError, Record, Result, Writes};

/// The records, lists and counts that a caller is going to need.
#[derive(Clone, Default)]
#[must_use]
pub struct Reads {
    /// The ids of single records, by table.
    ids: BTreeMap<String, BTreeSet<String>>,
    lists: BTreeSet<List>,
    counts: BTreeSet<Range>,
}

/// A table and a scope.
type List = (&'static str, String);

/// The rows of a table that a count includes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[must_use]
pub struct Range {
    pub(crate) table: &'static str,
    scope: Option<String>,
    /// A lower and an upper bound on the ids. Both are exclusive.
    between: Option<(String, String)>,
}

impl Range {
    /// The records of a scope.
    pub fn scope<R: Record>(scope: &str) -> Self {
        Self { table: R::TABLE, scope: Some(scope.into()), between: None }
    }

    /// The records whose ids lie strictly between `after` and `before`, in one scope or in all.
    pub fn between<R: Record>(scope: Option<&str>, after: String, before: String) -> Self {
        Self { table: R::TABLE, scope: scope.map(String::from), between: Some((after, before)) }
    }

    pub(crate) fn contains(&self, id: &str, scope: &str) -> bool {
        self.scope.as_ref().is_none_or(|it| it == scope)
            && self.between.as_ref().is_none_or(|(after, before)| &**after < id && id < &**before)
    }

    pub(crate) fn condition(&self) -> Condition {
        let mut condition = Condition::default();
        if let Some(scope) = &self.scope {
            condition = condition.and("scope =", scope);
        }
        if let Some((after, before)) = &self.between {
            condition = condition.and("id >", after).and("id <", before);
        }
        condition
    }

    /// The statement that counts the range's rows. It stops at [`INDEX_ROWS`], and a larger range
    /// must be counted in slices.
    fn statement(&self) -> Statement<'static> {
        let (table, condition) = (self.table, self.condition());
        condition.bind(format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {table} WHERE {condition} LIMIT {INDEX_ROWS}) AS found"
        ))
    }
}

impl Reads {
    /// Adds a record that will be read, put or deleted. It need not exist.
    pub fn record<R: Record>(self, id: impl Into<String>) -> Self {
        self.rows(R::TABLE, [id.into()])
    }

    /// Like [`Self::record`], for several.
    pub fn records<R: Record>(self, ids: impl IntoIterator<Item = String>) -> Self {
        self.rows(R::TABLE, ids)
    }

    /// Adds the records that `writes` put or delete.
    pub fn written_by(self, writes: &Writes) -> Self {
        let rows = writes.0.iter().map(Write::row);
        rows.fold(self, |reads, (table, id)| reads.rows(table, [id.clone()]))
    }

    /// Adds the records of a scope.
    pub fn list<R: Record>(self, scope: &str) -> Self {
        self.list_of(R::TABLE, scope)
    }

    pub(crate) fn list_of(mut self, table: &'static str, scope: &str) -> Self {
        self.lists.insert((table, scope.into()));
        self
    }

    /// Adds a count.
    pub fn count(mut self, range: Range) -> Self {
        self.counts.insert(range);
        self
    }

    /// Adds all that `other` names.
    pub fn and(mut self, other: Self) -> Self {
        self.lists.extend(other.lists);
        self.counts.extend(other.counts);
        other.ids.into_iter().fold(self, |reads, (table, ids)| reads.rows(&table, ids))
    }

    /// Fails if one of the reads needs a table that another session has locked against reading.
    pub(crate) fn check_tables(&self, locks: &TableLocks) -> Result<()> {
        let by_id = self.ids.iter().filter(|(_, ids)| !ids.is_empty()).map(|(table, _)| &**table);
        let listed = self.lists.iter().map(|(table, _)| *table);
        let counted = self.counts.iter().map(|range| range.table);

        by_id.chain(listed).chain(counted).try_for_each(|table| locks.check(table, Access::Read))
    }

    pub(crate) fn rows(mut self, table: &str, ids: impl IntoIterator<Item = String>) -> Self {
        self.ids.entry(table.into()).or_default().extend(ids);
        self
    }
}

/// The rows and counts that have been read, as they are stored. Their MACs are not verified yet.
#[derive(Default)]
pub(crate) struct Fetched {
    /// By table and id. `None` for a row that does not exist.
    rows: BTreeMap<String, BTreeMap<String, Option<Stored>>>,
    lists: BTreeMap<List, Vec<Stored>>,
    counts: BTreeMap<Range, usize>,
    bytes: usize,
}

impl Fetched {
    /// The approximate size of the remembered rows, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    fn has_read(&self, table: &str, id: &str) -> bool {
        self.rows.get(table).is_some_and(|rows| rows.contains_key(id))
    }

    /// Returns `None` both if the row does not exist and if it has not been read.
    pub(crate) fn row(&self, table: &str, id: &str) -> Option<&Stored> {
        self.rows.get(table)?.get(id)?.as_ref()
    }

    pub(crate) fn list(&self, table: &'static str, scope: &str) -> &[Stored] {
        self.lists.get(&(table, scope.into())).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn count(&self, range: &Range) -> Option<usize> {
        self.counts.get(range).copied()
    }

    pub(crate) fn note(&mut self, table: &str, id: String, row: Option<Stored>) {
        self.bytes += id.len() + row.as_ref().map_or(0, |it| it.body.len());
        self.rows.entry(table.into()).or_default().insert(id, row);
    }

    /// Remembers the rows that a selection has found, as long as the total stays within
    /// `bytes_max`.
    pub(crate) fn note_selected(&mut self, table: &str, rows: &[Stored], bytes_max: usize) {
        for row in rows {
            if self.bytes + row.body.len() <= bytes_max {
                self.note(table, row.id.clone(), Some(row.clone()));
            }
        }
    }

    /// Fetches those of the `reads` that have not been read yet. The same round trip carries the
    /// connection's deferred statements.
    pub(crate) async fn fill(&mut self, connection: &mut Connection, reads: &Reads) -> Result<()> {
        let mut batches = Vec::new();
        for (table, ids) in &reads.ids {
            let unread = Vec::from_iter(ids.iter().filter(|id| !self.has_read(table, id)).cloned());
            batches.extend(unread.chunks(BATCH_ROWS).map(|ids| (table, ids.to_vec())));
        }
        let mut statements = Vec::from_iter(batches.iter().map(|it| rows_by_id(it.0, &it.1)));

        let mut lists = Vec::new();
        for list in reads.lists.iter().filter(|it| !self.lists.contains_key(it)) {
            if let Some(statement) = Selection::Scope(&list.1).statement(list.0) {
                lists.push(list);
                statements.push(statement);
            }
        }

        let ranges = Vec::from_iter(reads.counts.iter().filter(|it| self.count(it).is_none()));
        statements.extend(ranges.iter().map(|range| range.statement()));

        // The answers come in the order of the statements: batches of ids, lists, and counts.
        let mut answers = connection.fetch_all(statements).await?.into_iter();
        for ((table, ids), answer) in batches.iter().zip(&mut answers) {
            self.note_batch(table, ids, &answer)?;
        }
        for (list, answer) in lists.into_iter().zip(&mut answers) {
            let rows = Selection::Scope(&list.1).complete(connection, list.0, &answer).await?;
            self.bytes += rows.iter().map(|row| row.body.len()).sum::<usize>();
            self.lists.insert(list.clone(), rows);
        }
        for (range, answer) in ranges.into_iter().zip(answers) {
            let count = answer.first().ok_or(EngineError::NoRow)?.integer(0)?;
            let mut count = usize::try_from(count).unwrap_or(usize::MAX);
            if count >= INDEX_ROWS {
                count = slices::count(connection, range.table, range.condition()).await?;
            }
            self.counts.insert(range.clone(), count);
        }
        Ok(())
    }

    fn note_batch(&mut self, table: &str, ids: &[String], rows: &[Row]) -> Result<()> {
        let mut absent = HashSet::<&String>::from_iter(ids);
        for row in found_rows(ids, rows)? {
            absent.remove(&row.id);
            self.note(table, row.id.clone(), Some(row));
        }
        for id in ids.iter().filter(|id| absent.contains(id)) {
            self.note(table, id.clone(), None);
        }
        Ok(())
    }
}

/// The result of [`Database::read_all`].
pub struct Found<'a> {
    database: &'a Database,
    fetched: Fetched,
}

impl Found<'_> {
    /// Verifies and returns the records with these ids. An id is skipped if it does not exist, or
    /// was not named in the reads.
    pub fn get_many<R: Record>(&self, ids: &[String]) -> Result<Vec<R>> {
        self.database.decode(ids.iter().filter_map(|id| self.fetched.row(R::TABLE, id)))
    }
}

impl Database {
    /// Reads records of several tables in one round trip. The reads do not share a snapshot.
    pub async fn read_all(&self, reads: &Reads) -> Result<Found<'_>> {
        let mut fetched = Fetched::default();
        fetched.fill(&mut self.shared.pool.connection(), reads).await?;
        Ok(Found { database: self, fetched })
    }

    /// The number of records in a scope.
    pub async fn count<R: Record>(&self, scope: &str) -> Result<usize> {
        let range = Range::scope::<R>(scope);
        let found = self.read_all(&Reads::default().count(range.clone())).await?;
        Ok(found.fetched.count(&range).ok_or(EngineError::NoRow)?)
    }
}
