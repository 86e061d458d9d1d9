//! The [`Record`] trait, and the reads of records outside a transaction. Every table of records has
//! the columns `id`, `scope` and `body`, and the body is the record's JSON with a MAC.

use std::collections::{BTreeSet, HashSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::authentication::mac::{self, Place};
use crate::engine::{Boxed, Connection, Purpose, Row, Statement};
use crate::slices::{Condition, RECORD_ROWS, SEARCH_ROWS, Slices};
use crate::{Database, Entry, Result};

/// The most rows that one batched statement reads or writes.
pub(crate) const BATCH_ROWS: usize = 200;

/// A type that is stored in a table of its own. `docs/internals/formats.md` says how it may change.
pub trait Record: Serialize + DeserializeOwned + Send + Sync {
    /// The table, created by a `Migration::Tables`.
    const TABLE: &'static str;

    /// The record's primary key, which is unique within the table.
    fn id(&self) -> String;

    /// The key under which the record is listed together with others, such as its account and
    /// region.
    fn scope(&self) -> String;
}

/// A row of a table of records. Its MAC has not been verified.
#[derive(Clone, PartialEq)]
pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) scope: String,
    pub(crate) body: String,
}

impl Stored {
    /// Serializes a record into a row, whose body has no MAC yet.
    pub(crate) fn of_record<R: Record>(record: &R) -> Result<Self> {
        Ok(Self { id: record.id(), scope: record.scope(), body: serde_json::to_string(record)? })
    }

    pub(crate) fn of(row: &Row) -> Result<Self> {
        Ok(Self { id: row.text(0)?.into(), scope: row.text(1)?.into(), body: row.text(2)?.into() })
    }

    pub(crate) fn place<'a>(&'a self, table: &'a str) -> Place<'a> {
        Place { table, id: &self.id, scope: &self.scope }
    }
}

/// Which rows of a table to read.
#[derive(Clone, Copy)]
pub(crate) enum Selection<'a> {
    Id(&'a str),
    Scope(&'a str),
    Page { scope: &'a str, after: &'a str, limit: usize },
    Scan { after: &'a str, limit: usize },
    All,
}

impl<'a> Selection<'a> {
    /// Builds the query, or returns `None` if no row can match. For `Scope` and `All`, the query
    /// reads only the first page, and [`Self::complete`] reads the rest.
    pub(crate) fn statement(self, table: &str) -> Option<Statement<'a>> {
        let (clause, keys) = match self {
            Self::Id(id) => ("WHERE id = $1", vec![id]),
            Self::Scope(scope) => ("WHERE scope = $1 ORDER BY id LIMIT $2", vec![scope]),
            Self::Page { scope, after, .. } => {
                ("WHERE scope = $1 AND id > $2 ORDER BY id LIMIT $3", vec![scope, after])
            }
            Self::Scan { after, .. } => ("WHERE id > $1 ORDER BY id LIMIT $2", vec![after]),
            Self::All => ("ORDER BY id LIMIT $1", vec![]),
        };
        // PostgreSQL rejects NUL in text, so no record has such a key.
        if keys.iter().any(|key| key.contains('\0')) {
            return None;
        }

        let select = Statement::new(format!("SELECT id, scope, body FROM {table} {clause}"));
        let limit = if self.is_paged() { Some(RECORD_ROWS) } else { self.limit() };
        Some(limit.into_iter().fold(select.texts(keys), Statement::integer))
    }

    const fn is_paged(self) -> bool {
        matches!(self, Self::Scope(_) | Self::All)
    }

    /// Whether further pages may follow the answer to [`Self::statement`].
    const fn has_more(self, answer: &[Row]) -> bool {
        self.is_paged() && answer.len() >= RECORD_ROWS
    }

    /// Returns all selected rows, given the `answer` to [`Self::statement`]. It fetches further
    /// pages if there are any.
    pub(crate) async fn complete(
        self,
        connection: &mut Connection,
        table: &str,
        answer: &[Row],
    ) -> Result<Vec<Stored>> {
        let mut rows = self.rows(answer)?;
        let mut has_more = self.has_more(answer);

        while let Some(Stored { id: after, .. }) = rows.last().filter(|_| has_more) {
            let page = match self {
                Self::Scope(scope) => Selection::Page { scope, after, limit: RECORD_ROWS },
                _ => Selection::Scan { after, limit: RECORD_ROWS },
            };
            let answer = page.fetch(connection, table).await?;

            has_more = self.has_more(&answer);
            rows.extend(self.rows(&answer)?);
        }
        Ok(rows)
    }

    async fn fetch(self, connection: &mut Connection, table: &str) -> Result<Vec<Row>> {
        let Some(statement) = self.statement(table) else { return Ok(Vec::new()) };
        connection.fetch(statement).await
    }

    /// Decodes an answer. Each row gets the id or scope that was asked for, not the one that the
    /// server returned, so that a row from elsewhere fails the check of its MAC.
    fn rows(self, answer: &[Row]) -> Result<Vec<Stored>> {
        let as_asked = |row: &Row| {
            let mut row = Stored::of(row)?;
            match self {
                Self::Id(id) => id.clone_into(&mut row.id),
                Self::Scope(scope) | Self::Page { scope, .. } => scope.clone_into(&mut row.scope),
                Self::Scan { .. } | Self::All => {}
            }
            Ok(row)
        };
        answer.iter().map(as_asked).collect()
    }

    pub(crate) const fn limit(self) -> Option<usize> {
        match self {
            Self::Page { limit, .. } | Self::Scan { limit, .. } => Some(limit),
            Self::Id(_) | Self::Scope(_) | Self::All => None,
        }
    }

    pub(crate) const fn with_more_rows(mut self, rows: usize) -> Self {
        if let Self::Page { limit, .. } | Self::Scan { limit, .. } = &mut self {
            *limit = limit.saturating_add(rows);
        }
        self
    }

    /// Whether `row` matches this selection, ignoring the limit.
    pub(crate) fn contains(self, row: &Stored) -> bool {
        match self {
            Self::Id(id) => row.id == id,
            Self::Scope(scope) => row.scope == scope,
            Self::Page { scope, after, .. } => row.scope == scope && *row.id > *after,
            Self::Scan { after, .. } => *row.id > *after,
            Self::All => true,
        }
    }
}

pub(crate) async fn select(
    connection: &mut Connection,
    table: &str,
    selection: Selection<'_>,
) -> Result<Vec<Stored>> {
    let answer = selection.fetch(connection, table).await?;
    selection.complete(connection, table, &answer).await
}

/// Builds SQL placeholders, such as `($1, $2), ($3, $4)` for two rows of two columns.
pub(crate) fn placeholders(rows: usize, columns: usize) -> String {
    let row = |row: usize| {
        let parameters: Vec<_> =
            (1..=columns).map(|it| format!("${}", row * columns + it)).collect();
        format!("({})", parameters.join(", "))
    };
    (0..rows).map(row).collect::<Vec<_>>().join(", ")
}

/// Reads the rows with these ids, of which there may be up to [`BATCH_ROWS`]. The rows come in no
/// particular order, and ids that do not exist are skipped.
pub(crate) async fn select_many(
    connection: &mut Connection,
    table: &str,
    ids: &[String],
) -> Result<Vec<Stored>> {
    found_rows(ids, &connection.fetch(rows_by_id(table, ids)).await?)
}

pub(crate) fn rows_by_id<'a>(table: &str, ids: &'a [String]) -> Statement<'a> {
    // A look-up yields only one value for each key, so the body and the scope are joined with a
    // line break. Compact JSON contains none.
    look_up(&format!("body || '\n' || scope FROM {table} WHERE id = column1"), ids)
}

/// Decodes the answer to [`rows_by_id`].
pub(crate) fn found_rows(ids: &[String], answer: &[Row]) -> Result<Vec<Stored>> {
    let asked: HashSet<_> = ids.iter().map(String::as_str).collect();
    let mut rows = Vec::with_capacity(ids.len());
    for row in answer {
        let (id, (body, scope)) = (row.text(1)?, row.text(0)?.split_once('\n').unwrap_or_default());
        if asked.contains(id) {
            rows.push(Stored { id: id.into(), scope: scope.into(), body: body.into() });
        }
    }
    Ok(rows)
}

/// Builds a statement that runs `SELECT {query}` once for each key, which the query refers to as
/// `column1`. The query must yield at most one value. The statement returns a row of the value and
/// the key for each key that has a value.
///
/// Unlike an IN list, the subquery gets the plan of a single look-up, which stays good when the
/// table grows. The keys are padded to one of a few lengths, so that few statements are prepared.
pub(crate) fn look_up<'a>(query: &str, keys: &'a [String]) -> Statement<'a> {
    const ABSENT: &str = "\u{fffd}";
    let length = keys.len().next_power_of_two().min(BATCH_ROWS).max(keys.len());

    // The LIMIT keeps the planner from evaluating the subquery a second time for the outer WHERE.
    let sql = format!(
        "SELECT value, column1 FROM (SELECT (SELECT {query}) AS value, column1 \
         FROM (VALUES {}) AS wanted LIMIT {length}) AS found WHERE value IS NOT NULL",
        placeholders(length, 1)
    );

    let keys = keys.iter().map(|key| if key.contains('\0') { ABSENT } else { key });
    let padded = keys.chain(std::iter::repeat(ABSENT)).take(length);
    Statement::new(sql).texts(padded)
}

impl Database {
    /// Verifies the rows' MACs and parses the records. It fails if any row is not authentic,
    /// because skipping a row could drop a policy's Deny.
    pub(crate) fn decode<'a, R: Record>(
        &self,
        rows: impl IntoIterator<Item = &'a Stored>,
    ) -> Result<Vec<R>> {
        let decode = |row: &Stored| {
            let content = self.shared.authenticator.verify(row.place(R::TABLE), &row.body)?;
            Ok(serde_json::from_str(&content)?)
        };
        rows.into_iter().map(decode).collect()
    }

    /// Verifies and parses the record in an entry of an export, as if it had been read from this
    /// database. Returns `None` if the entry is not a record of this type.
    pub fn decode_entry<R: Record>(&self, entry: Entry) -> Result<Option<R>> {
        match entry {
            Entry::Record { table, id, scope, body } if table == R::TABLE => {
                Ok(self.decode(&[Stored { id, scope, body }])?.pop())
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn select<'a>(
        &'a self,
        table: &'a str,
        selection: Selection<'a>,
    ) -> Boxed<'a, Vec<Stored>> {
        Box::pin(async move {
            let mut connection = self.shared.pool.connection();
            let answer = selection.fetch(&mut connection, table).await?;
            if !selection.has_more(&answer) {
                return selection.rows(&answer);
            }

            // Callers rely on a consistent list. One that needs several pages is therefore read
            // again from the start, in a snapshot.
            connection.defer_begin(Purpose::Snapshot, "");
            select(&mut connection, table, selection).await
        })
    }

    /// The record with this id.
    pub async fn get<R: Record>(&self, id: &str) -> Result<Option<R>> {
        Ok(self.decode(&self.select(R::TABLE, Selection::Id(id)).await?)?.pop())
    }

    /// Like [`Self::get`], but does not verify the MAC and so needs no keys. The result must never
    /// be used to decide on a write.
    pub async fn get_unverified<R: Record>(&self, id: &str) -> Result<Option<R>> {
        let row = self.select(R::TABLE, Selection::Id(id)).await?.pop();
        Ok(row.and_then(|it| serde_json::from_str(&mac::split(&it.body).0).ok()))
    }

    /// Returns the records with these ids, in no particular order. The ids must be distinct, and
    /// those that do not exist are skipped.
    pub async fn get_many<R: Record>(&self, ids: &[String]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for ids in ids.chunks(BATCH_ROWS) {
            let rows = select_many(&mut self.shared.pool.connection(), R::TABLE, ids).await?;
            records.extend(self.decode(&rows)?);
        }
        Ok(records)
    }

    /// Returns those of the `scopes` that contain at least one record.
    pub async fn occupied_scopes<R: Record>(&self, scopes: &[String]) -> Result<BTreeSet<String>> {
        let mut occupied = BTreeSet::new();
        let query = format!("scope FROM {} WHERE scope = column1 ORDER BY id LIMIT 1", R::TABLE);
        for scopes in scopes.chunks(BATCH_ROWS) {
            for row in self.read(look_up(&query, scopes)).await? {
                occupied.insert(row.text(0)?.to_owned());
            }
        }
        Ok(occupied)
    }

    /// Like [`Self::get_many`], but reads only the beginning of each record's JSON. `R` must have
    /// only the members that precede `member`, and none of those may contain an object. If they
    /// take more than 1,024 characters, the whole records are read instead.
    ///
    /// The result is not verified, so it must never be used to decide on access.
    pub async fn get_heads<R: Record>(&self, ids: &[String], member: &str) -> Result<Vec<R>> {
        let separator = format!(",\"{member}\":");
        let mut records = Vec::new();
        let head = |row: &Row| {
            let (head, _) = row.text(0).ok()?.split_once(&separator)?;
            serde_json::from_str(&[head, "}"].concat()).ok()
        };

        for ids in ids.chunks(BATCH_ROWS) {
            let mut connection = self.shared.pool.connection();
            let query = format!("substr(body, 1, 1024) FROM {} WHERE id = column1", R::TABLE);
            let rows = connection.fetch(look_up(&query, ids)).await?;

            match rows.iter().map(head).collect::<Option<Vec<R>>>() {
                Some(heads) => records.extend(heads),
                None => {
                    records
                        .extend(self.decode(&select_many(&mut connection, R::TABLE, ids).await?)?);
                }
            }
        }
        Ok(records)
    }

    /// The records of a scope, in id order.
    pub async fn list<R: Record>(&self, scope: &str) -> Result<Vec<R>> {
        self.decode(&self.select(R::TABLE, Selection::Scope(scope)).await?)
    }

    /// Up to `limit` records of a scope whose ids sort after `after`.
    pub async fn page<R: Record>(&self, scope: &str, after: &str, limit: usize) -> Result<Vec<R>> {
        self.decode(&self.select(R::TABLE, Selection::Page { scope, after, limit }).await?)
    }

    /// Like [`Self::page`], but returns only the ids of the records whose JSON contains all
    /// `words`. The ids are not verified.
    ///
    /// The database examines the scope's records until it has `limit` matches, so use words only on
    /// the small records of a `Migration::SearchTable`. Without words, no body is examined.
    pub async fn search<R: Record>(
        &self,
        scope: &str,
        after: &str,
        words: &[String],
        limit: usize,
    ) -> Result<Vec<String>> {
        let range = Condition::default().and("scope =", scope).and("id >", after);
        let rows_per_slice = if words.is_empty() { usize::MAX } else { SEARCH_ROWS };
        let slices = Slices::new(R::TABLE, range, rows_per_slice);

        let rows = self.containing("id", slices, words, limit).await?;
        rows.iter().map(|row| row.text(0).map(String::from)).collect()
    }

    /// The records outside `scope` whose JSON contains `word`, in id order. The database reads the
    /// whole table.
    pub async fn mentioning<R: Record>(&self, word: &str, scope: &str) -> Result<Vec<R>> {
        let slices =
            Slices::new(R::TABLE, Condition::default().and("scope <>", scope), SEARCH_ROWS);

        let rows = self.containing("id, scope, body", slices, &[word.into()], usize::MAX).await?;
        self.decode(&rows.iter().map(Stored::of).collect::<Result<Vec<_>>>()?)
    }

    /// The `columns` of the first `limit` rows whose JSON contains all `words`.
    fn containing<'a>(
        &'a self,
        columns: &'a str,
        mut slices: Slices,
        words: &'a [String],
        limit: usize,
    ) -> Boxed<'a, Vec<Row>> {
        Box::pin(async move {
            let mut connection = self.shared.pool.connection();
            let mut rows = Vec::new();
            while rows.len() < limit
                && let Some(slice) = slices.next(&mut connection).await?
            {
                let mut sql = format!("SELECT {columns} FROM {} WHERE {slice}", slices.table);
                let mut values = Vec::from_iter(slice.values().map(String::from));
                for word in words {
                    let quoted = serde_json::to_string(word)?;
                    let escaped = &quoted[1..quoted.len() - 1];
                    let (condition, value) =
                        (connection.dialect().contains)(values.len() + 1, escaped);
                    sql.extend([" AND ", &condition]);
                    values.push(value);
                }
                sql += &format!(" ORDER BY id LIMIT ${}", values.len() + 1);

                let select = values.into_iter().fold(Statement::new(sql), Statement::owned_text);
                rows.extend(connection.fetch(select.integer(limit - rows.len())).await?);
            }
            Ok(rows)
        })
    }

    /// Up to `limit` records of any scope whose ids sort after `after`.
    pub async fn scan<R: Record>(&self, after: &str, limit: usize) -> Result<Vec<R>> {
        self.decode(&self.select(R::TABLE, Selection::Scan { after, limit }).await?)
    }

    /// The whole table, in id order.
    pub async fn all<R: Record>(&self) -> Result<Vec<R>> {
        self.decode(&self.select(R::TABLE, Selection::All).await?)
    }
}
