//! One connection of either engine, without deadlines.

use std::borrow::Cow;

use sqlx::postgres::PgRow;
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _, SqliteConnection};

use crate::Result;

enum Value<'a> {
    Text(&'a str),
    Integer(i64),
    Bytes(&'a [u8]),
}

/// SQL and its parameters. Only constants and checked table names are formatted into SQL.
pub(crate) struct Statement<'a> {
    sql: Cow<'a, str>,
    values: Vec<Value<'a>>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Cached,
    Uncached,
    Script,
}

impl<'a> Statement<'a> {
    pub(crate) fn new(sql: impl Into<Cow<'a, str>>) -> Self {
        Self { sql: sql.into(), values: Vec::new(), kind: Kind::Cached }
    }

    /// A statement whose text is unlikely to recur.
    pub(crate) fn uncached(sql: String) -> Self {
        Self { kind: Kind::Uncached, ..Self::new(sql) }
    }

    /// Several statements without parameters, sent at once.
    pub(crate) fn script(sql: impl Into<Cow<'a, str>>) -> Self {
        Self { kind: Kind::Script, ..Self::new(sql) }
    }

    pub(crate) fn text(self, text: &'a str) -> Self {
        self.with(Value::Text(text))
    }

    pub(crate) fn texts(self, texts: impl IntoIterator<Item = &'a str>) -> Self {
        texts.into_iter().fold(self, Self::text)
    }

    pub(crate) fn integer(self, integer: impl TryInto<i64>) -> Self {
        self.with(Value::Integer(integer.try_into().unwrap_or(i64::MAX)))
    }

    pub(crate) fn bytes(self, bytes: &'a [u8]) -> Self {
        self.with(Value::Bytes(bytes))
    }

    fn with(mut self, value: Value<'a>) -> Self {
        self.values.push(value);
        self
    }
}

pub(crate) struct Row(EngineRow);

enum EngineRow {
    Sqlite(SqliteRow),
    Postgres(PgRow),
}

macro_rules! column {
    ($name:ident, $type:ty) => {
        pub(crate) fn $name(&self, index: usize) -> Result<$type> {
            Ok(match &self.0 {
                EngineRow::Sqlite(row) => row.try_get(index)?,
                EngineRow::Postgres(row) => row.try_get(index)?,
            })
        }
    };
}

impl Row {
    column!(text, &str);
    column!(integer, i64);
    column!(bytes, &[u8]);
}

pub(super) enum Link {
    Sqlite(SqliteConnection),
    Postgres {
        connection: PgConnection,
        /// Whether a pooler may give each transaction another server connection.
        pooled: bool,
    },
}

macro_rules! fetch {
    ($connection:expr, $statement:expr, $cached:expr, $variant:path) => {{
        let sql = AssertSqlSafe(&*$statement.sql);
        let rows = if $statement.kind == Kind::Script {
            $connection.fetch_all(sql).await?
        } else {
            let mut query = sqlx::query(sql).persistent($cached);
            for value in &$statement.values {
                query = match *value {
                    Value::Text(text) => query.bind(text),
                    Value::Integer(integer) => query.bind(integer),
                    Value::Bytes(bytes) => query.bind(bytes),
                };
            }
            $connection.fetch_all(query).await?
        };
        rows.into_iter().map(|row| Row($variant(row))).collect()
    }};
}

impl Link {
    pub(super) fn fetch<'a>(
        &'a mut self,
        statement: &'a Statement<'a>,
        in_transaction: bool,
    ) -> super::Boxed<'a, Vec<Row>> {
        Box::pin(async move {
            let cached = statement.kind == Kind::Cached;
            match self {
                Self::Sqlite(connection) => {
                    Ok(fetch!(connection, statement, cached, EngineRow::Sqlite))
                }
                Self::Postgres { connection, pooled } => {
                    // sqlx parses and executes in two round trips, which must reach one server.
                    let pin = *pooled && !in_transaction && statement.kind != Kind::Script;
                    if pin {
                        connection.execute("BEGIN").await?;
                    }
                    let cached = cached && !*pooled;
                    let rows = fetch!(connection, statement, cached, EngineRow::Postgres);
                    if pin {
                        connection.execute("COMMIT").await?;
                    }
                    Ok(rows)
                }
            }
        })
    }
}
