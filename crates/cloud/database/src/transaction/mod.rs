//! Write transactions. A transaction that names its reads in advance takes two round trips:
//!
//! ```text
//! [BEGIN, locks, named reads] ──▶ decide in memory ──▶ [writes, journal, COMMIT]
//! ```
//!
//! Each bracket is one round trip. A row that was not named takes another round trip when it is
//! first read, put or deleted. `presumption` saves the first round trip.
//!
//! A [`Transaction`] is one caller's handle on a `Session`, which is the transaction in the
//! database. A caller either has the session alone, or shares it in turn with other callers of the
//! same lock (`group`). A *rehearsal* takes no lock and discards its writes: it runs a request's
//! code in advance, to refuse bad requests early and to learn which reads to name.

mod group;
mod session;
mod staged;
mod start;

use std::collections::HashMap;

use casemate_aws_wire::UnixMillis;
use tokio::sync::OwnedMutexGuard;

pub use self::group::Outcome;
pub(crate) use self::group::Waiting;
use self::session::{Session, Source};
use crate::engine::{Access, Boxed, Connection, Engine, Statement};
use crate::journal::Change;
use crate::presumption::Attempt;
use crate::reads::Fetched;
use crate::records::{BATCH_ROWS, Selection, Stored, placeholders};
use crate::slices::{DELETION_ROWS, Slices};
use crate::unknown::Type;
use crate::writes::Write;
use crate::{Database, Error, Found, Range, Reads, Record, Result, Writes};

/// The longest id and scope together. PostgreSQL can refuse an index row of 2,704 bytes or more.
const KEY_BYTES_MAX: usize = 2_600;

/// A write transaction. Its reads see its own writes, and dropping it rolls the writes back.
pub struct Transaction {
    session: OwnedMutexGuard<Session>,
    database: Database,
    mode: Mode,
    /// The attempt that the commit settles, if the transaction has presumed its rows.
    pub(crate) attempt: Option<Attempt>,
    /// The rows that this transaction has deleted, by table and id. If it puts a record under the
    /// same id again, that record inherits the deleted row's unknown members.
    deleted: HashMap<(&'static str, String), Stored>,
    bytes: usize,
    written_bytes: usize,
    /// The number of bytes by which this transaction's writes have grown each table.
    growth: HashMap<String, i64>,
}

enum Mode {
    Alone,
    Shared { outcome: Outcome, follows_writes: bool },
    Rehearsal,
}

impl Transaction {
    fn new(database: &Database, session: OwnedMutexGuard<Session>, mode: Mode) -> Self {
        Self {
            session,
            database: database.clone(),
            mode,
            attempt: None,
            deleted: HashMap::new(),
            bytes: 0,
            written_bytes: 0,
            growth: HashMap::new(),
        }
    }

    /// Whether the transaction has started from remembered rows, which its commit must confirm.
    #[must_use]
    pub fn is_presumed(&self) -> bool {
        matches!(self.session.source, Source::Presumed { .. })
    }

    /// Fails with [`Error::Outdated`] unless the transaction sees exactly these rows.
    pub(crate) async fn compare(&mut self, premises: &Fetched) -> Result<()> {
        self.prefetch(&premises.names()).await?;
        let holds = premises.rows().all(|(table, id, row)| self.session.row(table, id) == row);
        if holds { Ok(()) } else { Err(Error::Outdated) }
    }

    /// Evicts a record from this process's caches, because the transaction has found it changed.
    /// A repeated call then need not wait for the next poll.
    pub fn evict<R: Record>(&self, cached: &R) {
        let change = Change::new(R::TABLE, cached.id(), cached.scope());
        self.database.shared.feed.publish(Some(&[change]));
    }

    /// Fetches `reads` in one round trip, so that their later use needs none.
    pub fn prefetch<'a>(&'a mut self, reads: &'a Reads) -> Boxed<'a, ()> {
        Box::pin(self.session.read(reads))
    }

    /// Returns a copy of the single records that `reads` names. `database` must be the transaction's.
    pub async fn copy<'a>(&mut self, database: &'a Database, reads: &Reads) -> Result<Found<'a>> {
        self.prefetch(reads).await?;

        let mut rows = Fetched::default();
        for (table, id) in reads.ids() {
            rows.note(table, id.clone(), self.session.row(table, id).cloned());
        }
        Ok(Found::new(database, rows))
    }

    /// Makes a rehearsal take each list and count to be empty, which saves their round trips. A
    /// refusal of such a rehearsal is not reliable.
    pub fn guess_lists(&mut self) {
        if let Source::Rehearsal(rehearsal) = &mut self.session.source {
            rehearsal.guesses = true;
        }
    }

    const fn is_rehearsal(&self) -> bool {
        matches!(self.mode, Mode::Rehearsal)
    }

    pub(crate) fn connection(&mut self) -> &mut Connection {
        debug_assert!(!matches!(self.mode, Mode::Shared { .. }), "it could not be undone");
        self.session.connection()
    }

    /// If this transaction sees uncommitted writes of other callers that share its commit, returns
    /// the outcome of that commit. An answer that is based on those writes is valid only once the
    /// commit has succeeded.
    #[must_use]
    pub fn basis(&self) -> Option<Outcome> {
        match &self.mode {
            Mode::Shared { outcome, follows_writes: true } => Some(outcome.clone()),
            _ => None,
        }
    }

    /// Ends a rehearsal, and returns the reads that the same code is likely to need in a real
    /// transaction.
    pub fn into_reads(mut self) -> Reads {
        match &mut self.session.source {
            Source::Rehearsal(rehearsal) => std::mem::take(&mut rehearsal.reads),
            Source::Locked | Source::Presumed { .. } => Reads::default(),
        }
    }

    /// The size of the records that were read and put so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the records that this transaction has inserted or changed. All of these bytes go
    /// to the backup.
    #[must_use]
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// The number of bytes by which this transaction's writes have grown a table. It is negative if
    /// the table has shrunk.
    #[must_use]
    pub fn growth(&self, table: &str) -> i64 {
        self.growth.get(table).copied().unwrap_or(0)
    }

    fn note_growth(&mut self, table: &str, before: usize, after: usize) {
        let growth = self.growth.entry(table.into()).or_default();
        *growth =
            growth.saturating_add_unsigned(after as u64).saturating_sub_unsigned(before as u64);
    }

    /// The record with this id.
    pub async fn get<R: Record>(&mut self, id: &str) -> Result<Option<R>> {
        Ok(self.get_many(&[id.into()]).await?.pop())
    }

    /// See [`Database::get_many`].
    pub async fn get_many<R: Record>(&mut self, ids: &[String]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for ids in ids.chunks(BATCH_ROWS) {
            self.read_rows(R::TABLE, ids).await?;

            let rows = ids.iter().filter_map(|id| self.session.row(R::TABLE, id));
            self.bytes += rows.clone().map(|row| row.body.len()).sum::<usize>();
            records.extend(self.database.decode(rows)?);
        }
        Ok(records)
    }

    fn read_rows<'a>(&'a mut self, table: &'a str, ids: &'a [String]) -> Boxed<'a, ()> {
        Box::pin(self.session.read_rows(Vec::from_iter(ids.iter().map(|id| (table, id)))))
    }

    /// The records of a scope, in id order.
    pub async fn list<R: Record>(&mut self, scope: &str) -> Result<Vec<R>> {
        self.select(Selection::Scope(scope)).await
    }

    /// Up to `limit` records of a scope whose ids sort after `after`.
    pub async fn page<R: Record>(
        &mut self,
        scope: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<R>> {
        self.select(Selection::Page { scope, after, limit }).await
    }

    /// The whole table, in id order.
    pub async fn all<R: Record>(&mut self) -> Result<Vec<R>> {
        self.select(Selection::All).await
    }

    async fn select<R: Record>(&mut self, selection: Selection<'_>) -> Result<Vec<R>> {
        let rows: Boxed<'_, _> = Box::pin(self.session.select(R::TABLE, selection));
        let rows = rows.await?;
        self.bytes += rows.iter().map(|row| row.body.len()).sum::<usize>();
        self.database.decode(&rows)
    }

    /// The number of records in a scope.
    pub async fn count<R: Record>(&mut self, scope: &str) -> Result<usize> {
        self.count_in(Range::scope::<R>(scope)).await
    }

    /// The number of records in a range.
    pub fn count_in(&mut self, range: Range) -> Boxed<'_, usize> {
        Box::pin(self.session.count(range))
    }

    /// Whether a range has fewer than `limit` records. Name the range with [`Reads::quota`].
    pub fn has_fewer(&mut self, range: Range, limit: usize) -> Boxed<'_, bool> {
        Box::pin(self.session.has_fewer(range, limit))
    }

    /// Takes the additional lock `name` before the next read or write, to protect records that
    /// several accounts share. Locks must always be taken in the same order, so a transaction that
    /// shares its commit with other callers must not call this.
    pub fn lock(&mut self, name: &str) {
        debug_assert!(!matches!(self.mode, Mode::Shared { .. }), "its order is not known");
        self.session.lock(name);
    }

    /// See [`Database::now`].
    pub async fn now(&mut self) -> Result<UnixMillis> {
        self.session.connection_as_is().now().await
    }

    /// Inserts or replaces a record. Members of the stored version that the record's type does not
    /// know are preserved. Storing an unchanged record writes nothing and invalidates no cache.
    pub async fn put<R: Record>(&mut self, record: &R) -> Result<()> {
        self.put_many(std::slice::from_ref(record)).await
    }

    /// Like [`Self::put`], for several records.
    pub async fn put_many<R: Record>(&mut self, records: &[R]) -> Result<()> {
        for records in records.chunks(BATCH_ROWS) {
            let mut writes = Writes::default();
            records.iter().try_for_each(|record| writes.put(record))?;
            self.apply(writes).await?;
        }
        Ok(())
    }

    /// Inserts a record with a new, random id. Unlike [`Self::put`], it does not read the row
    /// first.
    pub fn put_new<R: Record>(&mut self, record: &R) -> Result<()> {
        self.stage_put(Type::of::<R>(), Stored::of_record(record)?)
    }

    /// Like [`Self::put`], for a record that had the id `old_id`.
    pub async fn rename<R: Record>(&mut self, old_id: &str, record: &R) -> Result<()> {
        self.delete::<R>(old_id).await?;
        if let Some(row) = self.deleted.remove(&(R::TABLE, old_id.into())) {
            self.deleted.insert((R::TABLE, record.id()), row);
        }
        self.put(record).await
    }

    /// Deletes a record if it exists. If the transaction later puts the same id, the record counts
    /// as replaced, and so keeps its unknown members.
    pub async fn delete<R: Record>(&mut self, id: &str) -> Result<()> {
        let mut writes = Writes::default();
        writes.delete::<R>(id);
        self.apply(writes).await
    }

    /// Applies the writes in their order.
    pub fn apply(&mut self, writes: Writes) -> Boxed<'_, ()> {
        Box::pin(async move {
            if self.is_rehearsal() {
                self.session.note_reads(&Reads::default().written_by(&writes));
            } else {
                self.session.read_rows(Vec::from_iter(writes.0.iter().map(Write::row))).await?;
            }

            for write in writes.0 {
                match write {
                    Write::Put(record_type, row) => self.stage_put(record_type, row)?,
                    Write::Delete(table, id) => self.stage_deletion(table, id)?,
                }
            }
            Ok(())
        })
    }

    fn stage_put(&mut self, record_type: Type, mut row: Stored) -> Result<()> {
        self.bytes += row.body.len();
        if self.is_rehearsal() {
            return Ok(());
        }

        let table = record_type.table;
        let deleted = self.deleted.remove(&(table, row.id.clone()));
        let earlier = deleted.as_ref().or_else(|| self.session.row(table, &row.id));
        let authenticator = &self.database.shared.authenticator;

        // The unknown members of the earlier version are carried over, which applies only to JSON
        // objects. An earlier row that is not authentic is reported, and nothing is taken from it.
        if let Some(earlier) = earlier.filter(|_| row.body.starts_with('{'))
            && let Ok(earlier) = authenticator.verify(earlier.place(table), &earlier.body)
        {
            row.body = record_type.rewrite(&row.id, row.body, &[&earlier])?;
        }
        self.stage(table, row)
    }

    /// Adds the MAC to a row and stages its write. Unless the id is new, its stored row must just
    /// have been read.
    fn stage(&mut self, table: &str, mut row: Stored) -> Result<()> {
        self.check_storable(table, &row)?;
        self.check_unlocked(table)?;
        row.body = self.database.shared.authenticator.attach(row.place(table), &row.body)?;

        let (id, bytes) = (row.id.clone(), row.body.len());
        let before = self.session.row(table, &id).map_or(0, |it| it.body.len());
        if self.session.write(table, &id, Some(row)) {
            self.written_bytes += bytes;
            self.note_growth(table, before, bytes);
        }
        Ok(())
    }

    /// Refuses a row that PostgreSQL might not store, if the commit is shared. The server's error
    /// would otherwise fail every caller that shares the commit.
    fn check_storable(&self, table: &str, Stored { id, scope, .. }: &Stored) -> Result<()> {
        let is_shared = matches!(self.mode, Mode::Shared { .. });
        let is_doubtful =
            id.contains('\0') || scope.contains('\0') || id.len() + scope.len() > KEY_BYTES_MAX;
        if is_shared && is_doubtful && self.database.engine() == Engine::Postgres {
            return Err(Error::UnstorableName(table.into()));
        }
        Ok(())
    }

    /// Refuses a write to a table that another session has locked, if the commit is shared. Waiting
    /// for the table would otherwise fail every caller that shares the commit.
    fn check_unlocked(&self, table: &str) -> Result<()> {
        match self.mode {
            Mode::Shared { .. } => {
                self.database.shared.pool.table_locks.check(table, Access::Write)
            }
            Mode::Alone | Mode::Rehearsal => Ok(()),
        }
    }

    fn stage_deletion(&mut self, table: &'static str, id: String) -> Result<()> {
        let present = self.session.row(table, &id).filter(|_| !self.is_rehearsal());
        if let Some(row) = present.cloned() {
            self.check_unlocked(table)?;
            self.session.write(table, &id, None);
            self.note_growth(table, row.body.len(), 0);
            self.deleted.insert((table, id), row);
        }
        Ok(())
    }

    /// Inserts or replaces rows with exactly these bodies, adding only the MAC. The caller is
    /// responsible for preserving unknown members.
    pub(crate) async fn upsert(&mut self, table: &str, rows: Vec<Stored>) -> Result<()> {
        if self.is_rehearsal() {
            return Ok(());
        }
        self.read_rows(table, &Vec::from_iter(rows.iter().map(|row| row.id.clone()))).await?;
        rows.into_iter().try_for_each(|row| self.stage(table, row))
    }

    /// Deletes the records with these ids, without reading them. Ids that do not exist are ignored.
    pub async fn delete_many<R: Record>(&mut self, ids: &[String]) -> Result<()> {
        for ids in ids.chunks(BATCH_ROWS) {
            let condition = format!("id IN {}", placeholders(1, ids.len()));
            let ids = Vec::from_iter(ids.iter().map(String::as_str));
            self.delete_where(R::TABLE, &condition, &ids).await?;
        }
        Ok(())
    }

    /// Deletes the records of a scope.
    pub async fn delete_scope<R: Record>(&mut self, scope: &str) -> Result<()> {
        self.delete_slices(R::TABLE, Range::scope::<R>(scope)).await
    }

    /// Deletes each record of type `R` that has the same id as a record of type `Other` in `scope`.
    pub async fn delete_matching<R: Record, Other: Record>(&mut self, scope: &str) -> Result<()> {
        self.delete_slices(R::TABLE, Range::scope::<Other>(scope)).await
    }

    /// Deletes the rows of `table` that have the id of a row in `range`.
    fn delete_slices<'a>(&'a mut self, table: &'a str, range: Range) -> Boxed<'a, ()> {
        Box::pin(async move {
            if self.is_rehearsal() {
                return Ok(());
            }

            let mut slices = Slices::new(range.table, range.condition(), DELETION_ROWS);
            while let Some(slice) = slices.next(self.connection()).await? {
                let condition = format!("id IN (SELECT id FROM {} WHERE {slice})", range.table);
                self.delete_where(table, &condition, &Vec::from_iter(slice.values())).await?;
            }
            Ok(())
        })
    }

    pub(crate) fn delete_where<'a>(
        &'a mut self,
        table: &'a str,
        condition: &str,
        values: &'a [&'a str],
    ) -> Boxed<'a, ()> {
        debug_assert!(!matches!(self.mode, Mode::Shared { .. }), "it could not be undone");
        let sql = format!(
            "DELETE FROM {table} WHERE {condition} RETURNING id, scope, CAST(octet_length(body) AS BIGINT)"
        );
        let delete = Statement::uncached(sql).texts(values.iter().copied());

        Box::pin(async move {
            if self.is_rehearsal() {
                return Ok(());
            }
            let bytes = self.session.delete(table, delete).await?;
            self.note_growth(table, bytes, 0);
            Ok(())
        })
    }

    /// Makes the writes durable, and invalidates this process's caches before it returns.
    pub fn commit(self) -> Boxed<'static, ()> {
        let Self { mut session, mode, attempt, .. } = self;
        let commit = async move {
            match mode {
                Mode::Rehearsal => Ok(()),
                Mode::Alone => session.commit().await,
                Mode::Shared { outcome, .. } => {
                    session.keep();
                    drop(session);
                    outcome.committed().await
                }
            }
        };

        match attempt {
            Some(attempt) => Box::pin(attempt.settle(commit)),
            None => Box::pin(commit),
        }
    }
}
