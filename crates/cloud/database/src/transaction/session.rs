//! A session is one transaction in the database, which one or several callers use in turn. It
//! remembers the rows that it has read, and holds writes back until the commit to save round trips.

use super::staged::Staged;
use crate::engine::{Connection, Purpose, Statement};
use crate::journal::published::WriteId;
use crate::journal::{self, Change};
use crate::locks::{Exclude, Turn, Writer, advisory_lock};
use crate::presumption::{count_guard, row_guards, time_guard};
use crate::reads::Fetched;
use crate::records::{Selection, Stored, select};
use crate::{Database, Engine, EngineError, Error, Range, Reads, Result, lock};

/// When the remembered rows exceed this size, the session forgets them.
const FETCHED_BYTES_MAX: usize = 4 << 20;

/// Where a session's rows come from.
pub(super) enum Source {
    /// The database, under the locks.
    Locked,
    /// This process's memory, until a round trip is needed. The guards go ahead of that round trip.
    Presumed { is_wanted: bool },
    /// The database, without a lock.
    Rehearsal(Rehearsal),
}

#[derive(Default)]
pub(super) struct Rehearsal {
    /// All reads that were needed so far.
    pub(super) reads: Reads,
    /// Whether lists and counts are taken to be empty instead of being read.
    pub(super) guesses: bool,
}

pub(super) struct Session {
    writer: Writer,
    database: Database,
    fetched: Fetched,
    pub(super) staged: Staged,
    /// The changes made by the writes that have left `staged`. The commit adds them to the journal.
    changes: Vec<Change>,
    /// Whether the commit numbers its changes at once, instead of leaving that to a poll. A
    /// transaction that excludes everyone does so, because operator commands exit before the next
    /// poll.
    numbers_changes: bool,
    /// Whether writes were handed to the connection since [`Self::keep`], and so cannot be undone.
    has_flushed: bool,
    /// Whether later attempts may presume this session's rows.
    pub(super) is_remembered: bool,
    /// The further locks that were taken at the start.
    locks: Vec<String>,
    pub(super) source: Source,
}

impl Session {
    /// Takes the locks and reads in one round trip.
    pub(super) async fn begin(
        database: &Database,
        exclude: Exclude<'_>,
        turn: Turn,
        reads: &Reads,
    ) -> Result<Self> {
        let (writer, fetched) = database.begin_in(turn, Purpose::Write, exclude, reads).await?;
        let numbers_changes = matches!(exclude, Exclude::Everyone);
        let is_remembered = matches!(exclude, Exclude::Call(_));
        let locks = reads.locks.clone();
        Ok(Self { fetched, numbers_changes, is_remembered, locks, ..Self::new(database, writer) })
    }

    /// Starts from the `presumed` rows, without a round trip. The locks and the guards of those rows
    /// precede every other statement.
    pub(super) fn presume(
        database: &Database,
        exclude: Exclude<'_>,
        turn: Turn,
        presumed: Fetched,
    ) -> Self {
        let mut writer = database.begin_later(turn, exclude);
        let in_time = time_guard(writer.connection.dialect(), database.shared.feed.earliest_now());
        for guard in row_guards(&presumed).into_iter().chain([in_time]) {
            writer.connection.defer(guard);
        }

        let source = Source::Presumed { is_wanted: false };
        Self { fetched: presumed, source, ..Self::new(database, writer) }
    }

    /// Starts a rehearsal on `writer`, which must not be in a transaction.
    pub(super) fn rehearse(database: &Database, writer: Writer) -> Self {
        Self { source: Source::Rehearsal(Rehearsal::default()), ..Self::new(database, writer) }
    }

    fn new(database: &Database, writer: Writer) -> Self {
        Self {
            writer,
            database: database.clone(),
            fetched: Fetched::default(),
            staged: Staged::default(),
            changes: Vec::new(),
            numbers_changes: false,
            has_flushed: false,
            is_remembered: false,
            locks: Vec::new(),
            source: Source::Locked,
        }
    }

    /// In a rehearsal, notes that the real transaction will need `reads`.
    pub(super) fn note_reads(&mut self, reads: &Reads) {
        if let Source::Rehearsal(rehearsal) = &mut self.source {
            rehearsal.reads = std::mem::take(&mut rehearsal.reads).and(reads.clone());
        }
    }

    /// Returns whether the list or count in `reads` is to be taken as empty, and notes it if so.
    fn guess(&mut self, reads: &Reads) -> bool {
        let guesses = matches!(self.source, Source::Rehearsal(Rehearsal { guesses: true, .. }));
        if guesses {
            self.note_reads(reads);
        }
        guesses
    }

    /// Fetches those of the `reads` that the session does not remember, so that [`Self::row`] can
    /// answer for them.
    pub(super) async fn read(&mut self, reads: &Reads) -> Result<()> {
        self.note_reads(reads);
        if self.fetched.bytes() > FETCHED_BYTES_MAX {
            self.fetched = Fetched::default();
        }

        // Even a fetch of nothing would send the deferred locks and guards.
        if matches!(self.source, Source::Presumed { .. }) && self.fetched.covers(reads) {
            return Ok(());
        }
        self.fetched.fill(&mut self.writer.connection, reads).await
    }

    /// Like [`Self::read`], for rows given by table and id. Rows with a staged write are skipped.
    pub(super) async fn read_rows(
        &mut self,
        rows: impl IntoIterator<Item = (&str, &String)>,
    ) -> Result<()> {
        let unwritten = rows.into_iter().filter(|(table, id)| self.staged.row(table, id).is_none());
        let reads = unwritten.fold(Reads::default(), |all, it| all.rows(it.0, [it.1.clone()]));
        self.read(&reads).await
    }

    /// Returns a row that was just read, or its staged version if it has one. The MAC is not
    /// verified.
    pub(super) fn row(&self, table: &str, id: &str) -> Option<&Stored> {
        self.staged.row(table, id).unwrap_or_else(|| self.fetched.row(table, id))
    }

    /// Stages the put or deletion of a row that was just read. Returns whether this changes the
    /// row.
    pub(super) fn write(&mut self, table: &str, id: &str, row: Option<Stored>) -> bool {
        let present = self.row(table, id);
        if present == row.as_ref() {
            return false;
        }
        let scope = present.map(|it| it.scope.clone());
        self.staged.set(table, id, scope, row);
        true
    }

    pub(super) async fn select(
        &mut self,
        table: &'static str,
        selection: Selection<'_>,
    ) -> Result<Vec<Stored>> {
        let stored = if let Selection::Scope(scope) = selection {
            let reads = Reads::default().list_of(table, scope);
            if !self.guess(&reads) {
                self.read(&reads).await?;
            }
            self.fetched.list(table, scope).to_vec()
        } else {
            let wider = selection.with_more_rows(self.staged.len(table));
            select(&mut self.writer.connection, table, wider).await?
        };

        self.fetched.note_selected(table, &stored, FETCHED_BYTES_MAX);
        Ok(self.staged.select(table, selection, stored))
    }

    pub(super) async fn count(&mut self, range: Range) -> Result<usize> {
        let reads = Reads::default().count(range.clone());
        if self.guess(&reads) {
            return Ok(0);
        }

        self.read(&reads).await?;
        let stored = self.fetched.count(&range).ok_or(EngineError::NoRow)?;
        Ok(self.staged.count(&range, stored))
    }

    /// Whether `range` has fewer than `limit` rows. A session that presumes its rows presumes this
    /// too, unless it has itself written to the table.
    pub(super) async fn has_fewer(&mut self, range: Range, limit: usize) -> Result<bool> {
        if matches!(self.source, Source::Presumed { .. }) && self.staged.len(range.table) == 0 {
            self.writer.connection.defer(count_guard(&range, limit));
            return Ok(true);
        }
        Ok(self.count(range).await? < limit)
    }

    /// Takes the advisory lock `name` with the next round trip.
    pub(super) fn lock(&mut self, name: &str) {
        if let Source::Rehearsal(rehearsal) = &mut self.source {
            return rehearsal.reads.locks.push(name.into());
        }
        if self.locks.iter().any(|held| held == name) {
            return;
        }

        // The lock's previous holder may have changed rows that were read before the lock was
        // taken.
        self.fetched = Fetched::default();

        if self.database.engine() == Engine::Postgres {
            self.writer.connection.defer(Statement::script(advisory_lock(name)));
        }
    }

    /// Returns the connection without sending the staged writes. It is only for statements that
    /// neither read nor write records.
    pub(super) const fn connection_as_is(&mut self) -> &mut Connection {
        &mut self.writer.connection
    }

    /// Returns the connection for an arbitrary statement. The staged writes are sent before that
    /// statement, and the remembered rows are forgotten.
    pub(super) fn connection(&mut self) -> &mut Connection {
        let staged = std::mem::take(&mut self.staged);
        for statement in staged.into_statements(self.writer.connection.dialect(), &mut self.changes)
        {
            self.writer.connection.defer(statement);
        }
        (self.fetched, self.has_flushed) = (Fetched::default(), true);
        &mut self.writer.connection
    }

    /// Runs a statement that returns the id, scope and size of each row that it deletes. Returns
    /// the sum of the sizes.
    pub(super) async fn delete(&mut self, table: &str, statement: Statement<'_>) -> Result<usize> {
        let mut bytes = 0;
        for row in self.connection().fetch(statement).await? {
            let (id, scope) = (row.text(0)?.into(), row.text(1)?.into());
            self.changes.push(Change::new(table, id, scope));
            bytes += usize::try_from(row.integer(2)?).unwrap_or(0);
        }
        Ok(bytes)
    }

    /// Whether the session has uncommitted writes.
    pub(super) fn has_writes(&self) -> bool {
        !self.staged.is_empty() || !self.changes.is_empty()
    }

    /// Protects the writes so far from [`Self::undo`].
    pub(super) fn keep(&mut self) {
        self.staged.keep();
        self.has_flushed = false;
        if let Source::Presumed { is_wanted } = &mut self.source {
            *is_wanted = true;
        }
    }

    /// Undoes the writes since [`Self::keep`]. If any were already handed to the connection, the
    /// whole transaction fails instead.
    pub(super) fn undo(&mut self) {
        self.staged.undo();
        if self.has_flushed {
            self.writer.connection.close();
        }
        self.writer.connection.resume();
    }

    /// Makes the writes durable, and invalidates this process's caches before it returns.
    pub(super) async fn commit(&mut self) -> Result<()> {
        // The caller has given up, and its attempt will be repeated under the lock.
        if matches!(self.source, Source::Presumed { is_wanted: false }) {
            self.writer.connection.close();
            return Err(Error::Outdated);
        }

        let mut rows = Fetched::default();
        if self.is_remembered {
            rows = std::mem::take(&mut self.fetched);
            self.staged
                .rows()
                .for_each(|(table, id, row)| rows.note(table, id.into(), row.cloned()));
        }
        let committed = self.send_commit().await;

        // After a failure, it is unknown which of the rows are current.
        let mut memory = lock(&self.database.shared.presumptions.memory);
        self.changes.iter().for_each(|change| memory.forget(&change.table, &change.id));
        match committed {
            Ok(()) => memory.note_all(rows.rows()),
            Err(_) => rows.rows().for_each(|(table, id, _)| memory.forget(table, id)),
        }
        committed
    }

    async fn send_commit(&mut self) -> Result<()> {
        // This queues the staged writes, and collects their changes.
        self.connection();
        let connection = &mut self.writer.connection;
        if self.changes.is_empty() {
            // This round trip also carries any guards, because the caller's answer depends on them.
            return connection.rollback().await;
        }

        let write = WriteId::random();
        self.changes.iter_mut().for_each(|change| change.write = Some(write));
        if self.numbers_changes {
            Box::pin(journal::number_changes(connection, &self.changes)).await?;
        } else {
            journal::append(connection, &self.changes)?;
        }

        let committed = self.database.commit(&mut self.writer).await;

        // The caches are invalidated even after a failure, because a commit whose answer was lost
        // may have succeeded. If the commit has certainly failed, the caches keep their records,
        // which they might be unable to read again.
        let has_failed = committed.as_ref().is_err_and(Error::rules_out_commit);
        if !has_failed && self.writer.connection.has_sent() {
            self.database.shared.feed.publish(Some(&self.changes));
        }
        if committed.is_ok() {
            self.database.shared.feed.note_published(write);
        }
        committed
    }
}
