//! Reading records.

use std::collections::{BTreeSet, HashSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::authentication::mac::{self, Place};
use crate::engine::{Connection, Row, Statement};
use crate::{Database, Entry, Result};

/// Rows in one statement.
pub(crate) const BATCH_ROWS: usize = 200;

/// A type that is stored in a table of its own. `docs/internals/formats.md` says how it may change.
pub trait Record: Serialize + DeserializeOwned + Send + Sync {
    /// The table, created by a `Migration::Tables`.
    const TABLE: &'static str;

    /// Unique within the table.
    fn id(&self) -> String;

    /// The list in which the record appears, such as its account and region.
    fn scope(&self) -> String;
}

/// A row of a table of records. Nothing has verified it.
#[derive(Clone, PartialEq)]
pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) scope: String,
    pub(crate) body: String,
}

impl Stored {
    /// Its body has no MAC yet.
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

#[derive(Clone, Copy)]
pub(crate) enum Selection<'a> {
    Id(&'a str),
    Scope(&'a str),
    Page { scope: &'a str, after: &'a str, limit: usize },
    Scan { after: &'a str, limit: usize },
    All,
}

impl<'a> Selection<'a> {
    /// `None` if it can select nothing.
    pub(crate) fn statement(self, table: &str) -> Option<Statement<'a>> {
        let (clause, keys) = match self {
            Self::Id(id) => ("WHERE id = $1", vec![id]),
            Self::Scope(scope) => ("WHERE scope = $1 ORDER BY id", vec![scope]),
            Self::Page { scope, after, .. } => {
                ("WHERE scope = $1 AND id > $2 ORDER BY id LIMIT $3", vec![scope, after])
            }
            Self::Scan { after, .. } => ("WHERE id > $1 ORDER BY id LIMIT $2", vec![after]),
            Self::All => ("ORDER BY id", vec![]),
        };
        // PostgreSQL rejects NUL in text, so no record has such a key.
        if keys.iter().any(|key| key.contains('\0')) {
            return None;
        }

        let select = Statement::new(format!("SELECT id, scope, body FROM {table} {clause}"));
        Some(self.limit().into_iter().fold(select.texts(keys), Statement::integer))
    }

    /// The rows have the id or scope that was asked for, whatever the server answers, so that their
    /// MACs are checked against it.
    pub(crate) fn rows(self, answer: &[Row]) -> Result<Vec<Stored>> {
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

    /// Whether it would select `row` if it had no limit.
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
    let Some(statement) = selection.statement(table) else { return Ok(Vec::new()) };
    selection.rows(&connection.fetch(statement).await?)
}

/// `($1, $2), ($3, $4)` for two rows of two columns.
pub(crate) fn placeholders(rows: usize, columns: usize) -> String {
    let row = |row: usize| {
        let parameters: Vec<_> =
            (1..=columns).map(|it| format!("${}", row * columns + it)).collect();
        format!("({})", parameters.join(", "))
    };
    (0..rows).map(row).collect::<Vec<_>>().join(", ")
}

/// Those of up to [`BATCH_ROWS`] records that exist, in no order.
pub(crate) async fn select_many(
    connection: &mut Connection,
    table: &str,
    ids: &[String],
) -> Result<Vec<Stored>> {
    found_rows(ids, &connection.fetch(rows_by_id(table, ids)).await?)
}

pub(crate) fn rows_by_id<'a>(table: &str, ids: &'a [String]) -> Statement<'a> {
    // A look-up yields one value, and compact JSON has no line break.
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

/// Runs `SELECT {query}`, which yields at most one value, with each key as `column1`. Each row has
/// a value and its key.
///
/// Unlike an IN list, the subquery gets the plan of a single look-up, which stays good when the
/// table grows. The keys are padded to one of a few lengths, so that few statements are prepared.
fn look_up<'a>(query: &str, keys: &'a [String]) -> Statement<'a> {
    const ABSENT: &str = "\u{fffd}";
    let length = keys.len().next_power_of_two().min(BATCH_ROWS).max(keys.len());
    // The limit keeps the subquery from being evaluated again for the condition.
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
    /// Fails if any row is not authentic, because skipping one could drop a Deny.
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

    /// The record in an entry of an export, verified as if it were stored. `None` for another entry.
    pub fn decode_entry<R: Record>(&self, entry: Entry) -> Result<Option<R>> {
        match entry {
            Entry::Record { table, id, scope, body } if table == R::TABLE => {
                Ok(self.decode(&[Stored { id, scope, body }])?.pop())
            }
            _ => Ok(None),
        }
    }

    pub(crate) async fn select(
        &self,
        table: &str,
        selection: Selection<'_>,
    ) -> Result<Vec<Stored>> {
        select(&mut self.shared.pool.acquire().await?, table, selection).await
    }

    /// The record with this id.
    pub async fn get<R: Record>(&self, id: &str) -> Result<Option<R>> {
        Ok(self.decode(&self.select(R::TABLE, Selection::Id(id)).await?)?.pop())
    }

    /// Like [`Self::get`], without the keys that verify it. The result must never decide on a write.
    pub async fn get_unverified<R: Record>(&self, id: &str) -> Result<Option<R>> {
        let row = self.select(R::TABLE, Selection::Id(id)).await?.pop();
        Ok(row.and_then(|it| serde_json::from_str(&mac::split(&it.body).0).ok()))
    }

    /// Those of the records with these distinct ids that exist, in no order.
    pub async fn get_many<R: Record>(&self, ids: &[String]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for ids in ids.chunks(BATCH_ROWS) {
            let rows = select_many(&mut self.shared.pool.acquire().await?, R::TABLE, ids).await?;
            records.extend(self.decode(&rows)?);
        }
        Ok(records)
    }

    /// Those of these scopes that have a record.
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

    /// Like [`Self::get_many`], for a type that has only the members before `member`. The rest of
    /// a record is not read, unless those members take more than 1,024 characters. None of them
    /// may contain an object. The result is not verified, so it must never decide on access.
    pub async fn get_heads<R: Record>(&self, ids: &[String], member: &str) -> Result<Vec<R>> {
        let (separator, mut records) = (format!(",\"{member}\":"), Vec::new());
        let head = |row: &Row| {
            let (head, _) = row.text(0).ok()?.split_once(&separator)?;
            serde_json::from_str(&[head, "}"].concat()).ok()
        };
        for ids in ids.chunks(BATCH_ROWS) {
            let mut connection = self.shared.pool.acquire().await?;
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

    /// Like [`Self::page`], but returns the ids of the records whose JSON contains all `words`.
    /// It reads the scope until it has `limit` ids, so words suit the small records of a
    /// `Migration::SearchTable` only. Without words it reads no record. The ids are not verified.
    pub async fn search<R: Record>(
        &self,
        scope: &str,
        after: &str,
        words: &[String],
        limit: usize,
    ) -> Result<Vec<String>> {
        if after.contains('\0') || scope.contains('\0') {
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

    /// The records outside `scope` whose JSON contains `word`, in id order. The database reads the
    /// whole table.
    pub async fn mentioning<R: Record>(&self, word: &str, scope: &str) -> Result<Vec<R>> {
        let quoted = serde_json::to_string(word)?;
        let (condition, value) =
            (self.shared.pool.dialect.contains)(2, &quoted[1..quoted.len() - 1]);
        let select = format!(
            "SELECT id, scope, body FROM {} WHERE scope <> $1 AND {condition} ORDER BY id",
            R::TABLE
        );
        let rows = self.read(Statement::new(select).text(scope).text(&value)).await?;
        self.decode(&rows.iter().map(Stored::of).collect::<Result<Vec<_>>>()?)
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
