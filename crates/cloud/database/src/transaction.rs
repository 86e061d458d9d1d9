//! Writing records.

use std::collections::{HashMap, HashSet};

use casemate_aws_wire::{AccountId, UnixMillis};

use crate::engine::{Boxed, Connection, Engine, Purpose, Row, Statement};
use crate::journal::{self, Change};
use crate::locks::{Exclude, Writer, advisory_lock};
use crate::records::{BATCH_ROWS, Selection, Stored, count, placeholders, select, select_many};
use crate::unknown::Type;
use crate::writes::Write;
use crate::{Database, Record, Result, Writes};

/// A transaction that has handled more does not remember the further rows that it reads.
const REMEMBERED_BYTES_MAX: usize = 4 << 20;

impl Database {
    /// Starts a transaction that excludes every other writer, so it must be rare and short. Its
    /// owner must not write through the `Database` or wait for anything slow.
    pub async fn begin(&self) -> Result<Transaction> {
        self.transaction(Exclude::Everyone).await
    }

    /// Like [`Self::begin`], but excludes only the transactions of `account` and those that
    /// exclude everyone. It is serializable if all writers of the records it reads do the same.
    pub async fn begin_for(&self, account: &AccountId) -> Result<Transaction> {
        self.transaction(Exclude::Account(account)).await
    }

    /// Like [`Self::begin_for`], for records whose writers agree on another lock than an account's,
    /// such as the name of their table.
    pub async fn begin_named(&self, lock: &str) -> Result<Transaction> {
        self.transaction(Exclude::Account(lock)).await
    }

    /// Like [`Self::begin_for`], for a tenant's call. Every other kind of writer goes first.
    pub async fn begin_call(&self, account: &AccountId) -> Result<Transaction> {
        self.transaction(Exclude::Call(account)).await
    }

    async fn transaction(&self, exclude: Exclude<'_>) -> Result<Transaction> {
        let writer = self.writer(Purpose::Write, exclude).await?;
        let mode =
            if matches!(exclude, Exclude::Everyone) { Mode::Exclusive } else { Mode::Account };
        Ok(Transaction::new(writer, self, mode))
    }

    /// A transaction that takes no lock and ignores writes. Running a request's code with it first
    /// refuses a request that is unauthorized or invalid before it can delay any writer.
    pub async fn rehearse(&self) -> Result<Transaction> {
        let writer = Box::pin(self.mock_writer()).await?;
        Ok(Transaction::new(writer, self, Mode::Rehearsal))
    }

    /// Inserts or replaces one record, excluding every other writer.
    pub async fn put<R: Record>(&self, record: &R) -> Result<()> {
        self.begin().await?.put_and_commit(record).await
    }

    /// Inserts or replaces one record of `account`.
    pub async fn put_for<R: Record>(&self, account: &AccountId, record: &R) -> Result<()> {
        self.begin_for(account).await?.put_and_commit(record).await
    }

    /// Inserts or replaces one record, under the lock of [`Self::begin_named`].
    pub async fn put_named<R: Record>(&self, lock: &str, record: &R) -> Result<()> {
        self.begin_named(lock).await?.put_and_commit(record).await
    }

    /// Deletes one record if it exists, excluding every other writer.
    pub async fn delete<R: Record>(&self, id: &str) -> Result<()> {
        let mut transaction = self.begin().await?;
        transaction.delete::<R>(id).await?;
        transaction.commit().await
    }

    /// Changes a record atomically and returns it, or `None` if it does not exist. It excludes
    /// every other writer.
    pub async fn update<R: Record>(
        &self,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        self.begin().await?.update_and_commit(id, change).await
    }

    /// Like [`Self::update`], for a record of `account`.
    pub async fn update_for<R: Record>(
        &self,
        account: &AccountId,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        self.begin_for(account).await?.update_and_commit(id, change).await
    }
}

/// A write transaction. Dropping it rolls it back.
pub struct Transaction {
    writer: Writer,
    database: Database,
    changes: Vec<Change>,
    /// The rows that it has read or deleted and not written since, by table and id. They are not
    /// verified. A put takes the unknown members from here, which spares it a read.
    earlier: HashMap<&'static str, HashMap<String, Stored>>,
    bytes: usize,
    written_bytes: usize,
    mode: Mode,
}

#[derive(PartialEq)]
enum Mode {
    /// It also seals its changes. Operator commands exit before the next poll, and front ends of
    /// release 0.3.0 see only sealed changes.
    Exclusive,
    Account,
    Rehearsal,
}

impl Transaction {
    fn new(writer: Writer, database: &Database, mode: Mode) -> Self {
        let (changes, earlier, bytes, written_bytes) = Default::default();
        Self { writer, database: database.clone(), changes, earlier, bytes, written_bytes, mode }
    }

    pub(crate) const fn connection(&mut self) -> &mut Connection {
        &mut self.writer.connection
    }

    async fn select<R: Record>(&mut self, selection: Selection<'_>) -> Result<Vec<R>> {
        let rows = select(&mut self.writer.connection, R::TABLE, selection).await?;
        self.decode(rows)
    }

    fn decode<R: Record>(&mut self, rows: Vec<Stored>) -> Result<Vec<R>> {
        self.bytes += rows.iter().map(|row| row.body.len()).sum::<usize>();
        let records = self.database.decode(&rows)?;
        if self.mode != Mode::Rehearsal && self.bytes <= REMEMBERED_BYTES_MAX {
            self.remember(R::TABLE, rows);
        }
        Ok(records)
    }

    fn remember(&mut self, table: &'static str, rows: Vec<Stored>) {
        for row in rows {
            self.earlier.entry(table).or_default().insert(row.id.clone(), row);
        }
    }

    /// The size of the records that were read and put so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the records that it has inserted or changed, all of which go to the backup.
    #[must_use]
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// The record with this id.
    pub async fn get<R: Record>(&mut self, id: &str) -> Result<Option<R>> {
        Ok(self.select(Selection::Id(id)).await?.pop())
    }

    /// See [`Database::get_many`].
    pub async fn get_many<R: Record>(&mut self, ids: &[String]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for ids in ids.chunks(BATCH_ROWS) {
            let rows = select_many(&mut self.writer.connection, R::TABLE, ids).await?;
            records.extend(self.decode(rows)?);
        }
        Ok(records)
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

    /// The number of records in a scope.
    pub async fn count<R: Record>(&mut self, scope: &str) -> Result<usize> {
        count(&mut self.writer.connection, R::TABLE, scope).await
    }

    /// The number of records whose ids lie between the two, in one scope or in all.
    pub async fn count_between<R: Record>(
        &mut self,
        scope: Option<&str>,
        after: &str,
        before: &str,
    ) -> Result<usize> {
        let clause = if scope.is_some() { "AND scope = $3" } else { "" };
        let select = Statement::new(format!(
            "SELECT COUNT(*) FROM {} WHERE id > $1 AND id < $2 {clause}",
            R::TABLE
        ));
        let row = self.writer.connection.one(select.text(after).text(before).texts(scope)).await?;
        Ok(usize::try_from(row.integer(0)?).unwrap_or(usize::MAX))
    }

    /// Also excludes the transactions that lock `name`, for records that accounts share. Locks
    /// must always be taken in the same order.
    pub async fn lock(&mut self, name: &str) -> Result<()> {
        if self.mode == Mode::Rehearsal {
            return Ok(());
        }
        match self.database.engine() {
            Engine::Sqlite => Ok(()),
            Engine::Postgres => {
                self.writer.connection.execute(Statement::script(advisory_lock(name))).await
            }
        }
    }

    /// See [`Database::now`].
    pub async fn now(&mut self) -> Result<UnixMillis> {
        self.writer.connection.now().await
    }

    /// Inserts or replaces a record, which keeps the stored members that its type does not know.
    /// Storing an unchanged record notifies nobody. Replacing one that the transaction has not
    /// read takes two more statements.
    pub async fn put<R: Record>(&mut self, record: &R) -> Result<()> {
        self.put_many(std::slice::from_ref(record)).await
    }

    /// Like [`Self::put`], for records with distinct ids.
    pub async fn put_many<R: Record>(&mut self, records: &[R]) -> Result<()> {
        for records in records.chunks(BATCH_ROWS) {
            let rows = records.iter().map(Stored::of_record).collect::<Result<_>>()?;
            self.write(Type::of::<R>(), rows).await?;
        }
        Ok(())
    }

    /// Like [`Self::put`], for a record that had the id `old_id`.
    pub async fn rename<R: Record>(&mut self, old_id: &str, record: &R) -> Result<()> {
        self.delete::<R>(old_id).await?;
        if let Some(earlier) = self.earlier.get_mut(R::TABLE)
            && let Some(row) = earlier.remove(old_id)
        {
            earlier.insert(record.id(), row);
        }
        self.put(record).await
    }

    /// Makes each of the writes.
    pub async fn apply(&mut self, writes: Writes) -> Result<()> {
        for write in writes.0 {
            match write {
                Write::Put(record_type, row) => self.write(record_type, vec![row]).await?,
                Write::Delete(table, id) => self.delete_one(table, &id).await?,
            }
        }
        Ok(())
    }

    fn write(&mut self, record_type: Type, mut rows: Vec<Stored>) -> Boxed<'_, ()> {
        self.bytes += rows.iter().map(|row| row.body.len()).sum::<usize>();
        Box::pin(async move {
            if self.mode == Mode::Rehearsal {
                return Ok(());
            }
            let table = record_type.table;
            let earlier = self.earlier.get(table);
            let is_unread = |row: &mut Stored| {
                row.body.starts_with('{') && earlier.is_none_or(|it| !it.contains_key(&row.id))
            };
            let unread = Vec::from_iter(rows.extract_if(.., is_unread));
            // Most of these are new, and need only this statement.
            let existing = self.insert(table, unread).await?;
            if !existing.is_empty() {
                let ids = Vec::from_iter(existing.iter().map(|row| row.id.clone()));
                let found = select_many(&mut self.writer.connection, table, &ids).await?;
                self.remember(table, found);
                rows.extend(existing);
            }
            for row in &mut rows {
                let Some(old) = self.earlier.get(table).and_then(|it| it.get(&row.id)) else {
                    continue;
                };
                // A row that is not authentic is reported, and replaced whole.
                let authenticator = &self.database.shared.authenticator;
                if let Ok(old) = authenticator.verify(old.place(table), &old.body) {
                    let content = std::mem::take(&mut row.body);
                    row.body = record_type.rewrite(&row.id, content, &[&old])?;
                }
            }
            self.upsert(table, &rows).await
        })
    }

    /// Inserts the rows whose ids are free, and returns the others.
    async fn insert(&mut self, table: &str, mut rows: Vec<Stored>) -> Result<Vec<Stored>> {
        let first = self.changes.len();
        self.store(table, &rows, "NOTHING").await?;
        let inserted = HashSet::<&str>::from_iter(self.changes[first..].iter().map(|it| &*it.id));
        rows.retain(|row| !inserted.contains(row.id.as_str()));
        Ok(rows)
    }

    /// Inserts or replaces rows whose bodies already have their unknown members.
    pub(crate) async fn upsert(&mut self, table: &str, rows: &[Stored]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        if let Some(earlier) = self.earlier.get_mut(table) {
            rows.iter().for_each(|row| drop(earlier.remove(&row.id)));
        }
        let update = format!(
            "UPDATE SET scope = excluded.scope, body = excluded.body \
             WHERE {table}.body <> excluded.body"
        );
        self.store(table, rows, &update).await
    }

    /// Adds a MAC to each row's body.
    async fn store(&mut self, table: &str, rows: &[Stored], on_conflict: &str) -> Result<()> {
        if self.mode == Mode::Rehearsal || rows.is_empty() {
            return Ok(());
        }
        let authenticator = &self.database.shared.authenticator;
        let bodies = rows.iter().map(|row| authenticator.attach(row.place(table), &row.body));
        let bodies = bodies.collect::<Result<Vec<_>>>()?;
        let values = rows.iter().zip(&bodies).flat_map(|(row, body)| [&row.id, &row.scope, body]);
        let values: Vec<_> = values.map(String::as_str).collect();
        let rows = rows.len();
        let sql = format!(
            "INSERT INTO {table} (id, scope, body) VALUES {} ON CONFLICT (id) DO {on_conflict} \
             RETURNING id, scope",
            placeholders(rows, 3)
        );
        let recurs = rows == 1 || rows == BATCH_ROWS;
        let insert = if recurs { Statement::new(sql) } else { Statement::uncached(sql) };
        let changed = self.change(table, insert.texts(values)).await?.len();
        self.written_bytes += bodies.iter().map(String::len).sum::<usize>() * changed / rows;
        Ok(())
    }

    /// Runs a statement that returns the id and scope of each row that it changes.
    async fn change(&mut self, table: &str, statement: Statement<'_>) -> Result<Vec<Row>> {
        let rows = self.writer.connection.fetch(statement).await?;
        for row in &rows {
            let (id, scope) = (row.text(0)?.into(), row.text(1)?.into());
            self.changes.push(Change { table: table.into(), id, scope });
        }
        Ok(rows)
    }

    /// Deletes a record if it exists. If the transaction puts it again, it counts as replaced.
    pub async fn delete<R: Record>(&mut self, id: &str) -> Result<()> {
        self.delete_one(R::TABLE, id).await
    }

    async fn delete_one(&mut self, table: &'static str, id: &str) -> Result<()> {
        if self.mode == Mode::Rehearsal {
            return Ok(());
        }
        let sql = format!("DELETE FROM {table} WHERE id = $1 RETURNING id, scope, body");
        let rows = self.change(table, Statement::new(sql).text(id)).await?;
        // As in a read, the MAC is checked against the id that was asked for.
        let as_asked = |row| Ok(Stored { id: id.into(), ..Stored::of(row)? });
        self.remember(table, rows.iter().map(as_asked).collect::<Result<_>>()?);
        Ok(())
    }

    /// Deletes those of the records that exist.
    pub async fn delete_many<R: Record>(&mut self, ids: &[String]) -> Result<()> {
        if self.mode == Mode::Rehearsal {
            return Ok(());
        }
        for ids in ids.chunks(BATCH_ROWS) {
            let (table, list) = (R::TABLE, placeholders(1, ids.len()));
            // A cached plan could date from when the table was small, and would then scan it.
            let sql = format!("DELETE FROM {table} WHERE id IN {list} RETURNING id, scope");
            let ids = Vec::from_iter(ids.iter().map(String::as_str));
            self.change(table, Statement::uncached(sql).texts(ids)).await?;
        }
        Ok(())
    }

    /// Deletes the records of a scope.
    pub async fn delete_scope<R: Record>(&mut self, scope: &str) -> Result<()> {
        self.delete_where(R::TABLE, "scope = $1", scope).await
    }

    /// Deletes the records that have the id of an `Other` in `scope`.
    pub async fn delete_matching<R: Record, Other: Record>(&mut self, scope: &str) -> Result<()> {
        let condition = format!("id IN (SELECT id FROM {} WHERE scope = $1)", Other::TABLE);
        self.delete_where(R::TABLE, &condition, scope).await
    }

    pub(crate) async fn delete_where(
        &mut self,
        table: &str,
        condition: &str,
        value: &str,
    ) -> Result<()> {
        if self.mode == Mode::Rehearsal {
            return Ok(());
        }
        let delete =
            Statement::new(format!("DELETE FROM {table} WHERE {condition} RETURNING id, scope"));
        self.change(table, delete.text(value)).await.map(drop)
    }

    /// Makes the writes durable, and invalidates this process's caches before it returns.
    pub fn commit(self) -> Boxed<'static, ()> {
        Box::pin(self.finish())
    }

    async fn finish(mut self) -> Result<()> {
        if self.mode == Mode::Rehearsal {
            return Ok(());
        }
        let connection = &mut self.writer.connection;
        if self.changes.is_empty() {
            return connection.rollback().await;
        }
        if self.mode == Mode::Exclusive {
            Box::pin(journal::seal(connection, &self.changes)).await?;
        } else {
            journal::append(connection, &self.changes).await?;
        }
        let committed = self.database.commit(&mut self.writer).await;
        // A commit whose answer was lost may have succeeded.
        self.database.shared.feed.publish(Some(&self.changes));
        committed
    }

    async fn put_and_commit<R: Record>(mut self, record: &R) -> Result<()> {
        self.put(record).await?;
        self.commit().await
    }

    async fn update_and_commit<R: Record>(
        mut self,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        let Some(mut record) = self.get(id).await? else { return Ok(None) };
        change(&mut record);
        self.put_and_commit(&record).await?;
        Ok(Some(record))
    }
}
