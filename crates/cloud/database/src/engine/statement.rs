//! Statements and their rows, for both engines.

use std::borrow::Cow;

use sqlx::Row as _;
use sqlx::sqlite::SqliteRow;

use crate::Result;

pub(super) enum Value<'a> {
    Text(Cow<'a, str>),
    Integer(i64),
    Bytes(&'a [u8]),
}

/// SQL and its parameters. Only constants and checked table names are formatted into SQL.
pub(crate) struct Statement<'a> {
    pub(super) sql: Cow<'a, str>,
    pub(super) values: Vec<Value<'a>>,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// SQLite keeps the statement prepared for reuse.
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

    /// Several statements without parameters or rows.
    pub(crate) fn script(sql: impl Into<Cow<'a, str>>) -> Self {
        Self { kind: Kind::Script, ..Self::new(sql) }
    }

    pub(crate) fn text(self, text: &'a str) -> Self {
        self.with(Value::Text(text.into()))
    }

    pub(crate) fn owned_text(self, text: String) -> Self {
        self.with(Value::Text(text.into()))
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

    pub(super) fn is_commit(&self) -> bool {
        self.sql == "COMMIT"
    }

    pub(super) fn ends_transaction(&self) -> bool {
        matches!(&*self.sql, "COMMIT" | "END" | "ROLLBACK")
    }

    fn with(mut self, value: Value<'a>) -> Self {
        self.values.push(value);
        self
    }
}

pub(crate) enum Row {
    Sqlite(SqliteRow),
    Postgres(tokio_postgres::Row),
}

macro_rules! column {
    ($name:ident, $type:ty) => {
        pub(crate) fn $name(&self, index: usize) -> Result<$type> {
            Ok(match self {
                Self::Sqlite(row) => row.try_get(index)?,
                Self::Postgres(row) => row.try_get(index)?,
            })
        }
    };
}

impl Row {
    column!(text, &str);
    column!(integer, i64);
    column!(bytes, &[u8]);
}
