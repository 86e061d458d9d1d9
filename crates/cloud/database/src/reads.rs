//! Batched reads. A caller names the records, lists and counts that it will need in a [`Reads`], so
//! that all of them are fetched in one round trip.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::engine::{Access, Connection, Row, Statement, TableLocks};
use crate::records::{BATCH_ROWS, Selection, Stored, found_rows, placeholders, rows_by_id};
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
    /// Those of the `counts` that are only compared with a limit.
    quotas: BTreeSet<Range>,
    /// The tables and ids of the records that probably do not exist.
    likely_absent: BTreeSet<(String, String)>,
    /// The further locks that a rehearsal has asked for, in their order.
    pub(crate) locks: Vec<String>,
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

    /// Adds a count that is needed only for [`crate::Transaction::has_fewer`]. Unlike
    /// [`Self::count`], it does not rule out a write in one round trip.
    pub fn quota(mut self, range: Range) -> Self {
        self.quotas.insert(range.clone());
        self.count(range)
    }

    /// Declares that the records named so far probably do not exist, as with a new id. An attempt
    /// then presumes so, unless it remembers them.
    pub fn likely_absent(mut self) -> Self {
        for (table, ids) in &self.ids {
            self.likely_absent.extend(ids.iter().map(|id| (table.clone(), id.clone())));
        }
        self
    }

    /// Returns the rows to presume for these reads, or `None` if the database must be asked.
    /// `recall` returns a remembered row, with `Some(None)` for one that did not exist.
    pub(crate) fn presume(
        &self,
        recall: impl Fn(&str, &str) -> Option<Option<Stored>>,
    ) -> Option<Fetched> {
        if !self.lists.is_empty() || self.counts != self.quotas {
            return None;
        }

        let mut presumed = Fetched::default();
        for (table, ids) in &self.ids {
            for id in ids {
                let is_new = || self.likely_absent.contains(&(table.clone(), id.clone()));
                let row = recall(table, id).or_else(|| is_new().then_some(None))?;
                presumed.note(table, id.clone(), row);
            }
        }
        Some(presumed)
    }

    /// Adds all that `other` names.
    pub fn and(mut self, other: Self) -> Self {
        self.lists.extend(other.lists);
        self.counts.extend(other.counts);
        self.quotas.extend(other.quotas);
        self.likely_absent.extend(other.likely_absent);
        self.locks.extend(other.locks);
        other.ids.into_iter().fold(self, |reads, (table, ids)| reads.rows(&table, ids))
    }

    /// Fails if one of the reads needs a table that another session has locked against reading.
    pub(crate) fn check_tables(&self, locks: &TableLocks) -> Result<()> {
        let by_id = self.ids.iter().filter(|(_, ids)| !ids.is_empty()).map(|(table, _)| &**table);
        let listed = self.lists.iter().map(|(table, _)| *table);
        let counted = self.counts.iter().map(|range| range.table);

        by_id.chain(listed).chain(counted).try_for_each(|table| locks.check(table, Access::Read))
    }

    /// The tables and ids of the single records.
    pub(crate) fn ids(&self) -> impl Iterator<Item = (&str, &String)> {
        self.ids.iter().flat_map(|(table, ids)| ids.iter().map(|id| (table.as_str(), id)))
    }

    pub(crate) fn rows(mut self, table: &str, ids: impl IntoIterator<Item = String>) -> Self {
        self.ids.entry(table.into()).or_default().extend(ids);
        self
    }
}

/// The rows and counts that have been read, as they are stored. Their MACs are not verified yet.
#[derive(Clone, Default)]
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

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn has_read(&self, table: &str, id: &str) -> bool {
        self.known(table, id).is_some()
    }

    /// Whether all of `reads` have been read.
    pub(crate) fn covers(&self, reads: &Reads) -> bool {
        reads.ids().all(|(table, id)| self.has_read(table, id))
            && reads.lists.iter().all(|list| self.lists.contains_key(list))
            && reads.counts.iter().all(|range| self.counts.contains_key(range))
    }

    /// Returns `None` if the row has not been read.
    pub(crate) fn known(&self, table: &str, id: &str) -> Option<&Option<Stored>> {
        self.rows.get(table)?.get(id)
    }

    /// The single rows that have been read, each with its table and id.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&str, &str, Option<&Stored>)> {
        self.rows.iter().flat_map(|(table, rows)| {
            rows.iter().map(|(id, row)| (table.as_str(), id.as_str(), row.as_ref()))
        })
    }

    /// Names the single rows that have been read.
    pub(crate) fn names(&self) -> Reads {
        self.rows().fold(Reads::default(), |all, (table, id, _)| all.rows(table, [id.into()]))
    }

    /// Returns `None` both if the row does not exist and if it has not been read.
    pub(crate) fn row(&self, table: &str, id: &str) -> Option<&Stored> {
        self.known(table, id)?.as_ref()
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
    pub(crate) fetched: Fetched,
}

impl<'a> Found<'a> {
    pub(crate) const fn new(database: &'a Database, fetched: Fetched) -> Self {
        Self { database, fetched }
    }

    /// Whether this record was named in the reads. It need not exist.
    #[must_use]
    pub fn covers<R: Record>(&self, id: &str) -> bool {
        self.fetched.has_read(R::TABLE, id)
    }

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

    /// Reads the records of many small scopes in one round trip, in no particular order.
    pub async fn list_many<R: Record>(&self, scopes: &[String]) -> Result<Vec<R>> {
        let asked = HashSet::<&str>::from_iter(scopes.iter().map(String::as_str));
        // PostgreSQL rejects NUL in text, so no record has such a scope.
        let valid =
            Vec::from_iter(scopes.iter().map(String::as_str).filter(|it| !it.contains('\0')));

        let mut statements = Vec::new();
        for scopes in valid.chunks(BATCH_ROWS) {
            let list = placeholders(1, scopes.len());
            let select = format!("SELECT id, scope, body FROM {} WHERE scope IN {list}", R::TABLE);
            statements.push(Statement::uncached(select).texts(scopes.iter().copied()));
        }

        let answers = self.shared.pool.connection().fetch_all(statements).await?;
        let rows = answers.iter().flatten().map(Stored::of).collect::<Result<Vec<_>>>()?;
        self.decode(rows.iter().filter(|row| asked.contains(&*row.scope)))
    }

    /// The number of records in a scope.
    pub async fn count<R: Record>(&self, scope: &str) -> Result<usize> {
        let range = Range::scope::<R>(scope);
        let found = self.read_all(&Reads::default().count(range.clone())).await?;
        Ok(found.fetched.count(&range).ok_or(EngineError::NoRow)?)
    }
}
