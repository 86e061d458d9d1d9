//! The bytes of the records that belong to one account.

use casemate_aws_wire::AccountId;

use crate::engine::{Row, Statement};
use crate::records::{BATCH_ROWS, look_up};
use crate::slices::RECORD_ROWS;
use crate::{Database, Result};

/// The first page of a table or scope is small. Most have few records, so many share a round trip.
const FIRST_PAGE_ROWS: usize = 20;

/// A table whose records belong to accounts.
#[derive(Clone, Copy)]
pub struct Owned {
    table: &'static str,
    owner: Owner,
}

/// How a record names its account.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    /// Its scope begins with the account.
    Scope,
    /// Its scope is the id of a record in this table.
    Parent(&'static str),
    /// Its id is that of a record in this table.
    Original(&'static str),
}

impl Owned {
    /// Its scopes are an account, alone or followed by a slash.
    #[must_use]
    pub const fn by_scope(table: &'static str) -> Self {
        Self { table, owner: Owner::Scope }
    }

    /// Its scopes are the ids of records in `parent`, which must be measured with it.
    #[must_use]
    pub const fn under(table: &'static str, parent: &'static Self) -> Self {
        Self { table, owner: Owner::Parent(parent.table) }
    }

    /// Its records have the ids of those in `original`, which must be measured with it.
    #[must_use]
    pub const fn copies(table: &'static str, original: &'static Self) -> Self {
        Self { table, owner: Owner::Original(original.table) }
    }

    /// The table's name.
    #[must_use]
    pub const fn table(&self) -> &'static str {
        self.table
    }
}

/// One statement of a measurement.
enum Part {
    Page(Page),
    /// Measures the records of a table that have these ids.
    Records(&'static str, Vec<String>),
    /// Finds out which of these scopes have a record in a table.
    Scopes(&'static str, Vec<String>),
}

/// Measures consecutive records, in the order of their scopes and ids.
struct Page {
    table: &'static str,
    /// The scope and the id at which it starts.
    start: (String, String),
    /// The first scope that is excluded. Without one, the page stays in the scope of `start`.
    end: Option<String>,
    rows: usize,
}

impl Page {
    fn first(table: &'static str, scope: &str, end: Option<String>) -> Part {
        Part::Page(Self { table, start: (scope.into(), String::new()), end, rows: FIRST_PAGE_ROWS })
    }

    /// It reads one row more than it measures, at which the next page starts.
    fn statement(&self) -> Statement<'_> {
        let Self { table, start: (scope, id), end, rows } = self;
        let range = match end {
            Some(_) => "(scope, id) >= ($1, $2) AND scope < $3",
            None => "scope = $1 AND id >= $2",
        };
        let select = Statement::new(format!(
            "SELECT CAST(octet_length(body) AS BIGINT), id, scope FROM {table} WHERE {range} \
             ORDER BY scope, id LIMIT {rows} + 1"
        ));
        select.text(scope).text(id).texts(end.as_deref())
    }
}

impl Part {
    fn statement(&self) -> Statement<'_> {
        match self {
            Self::Page(page) => page.statement(),
            Self::Records(table, ids) => {
                let size = "CAST(octet_length(body) AS BIGINT)";
                look_up(&format!("{size} FROM {table} WHERE id = column1"), ids)
            }
            Self::Scopes(table, scopes) => {
                let query = format!("scope FROM {table} WHERE scope = column1 ORDER BY id LIMIT 1");
                look_up(&query, scopes)
            }
        }
    }

    /// The most rows that it examines.
    const fn rows(&self) -> usize {
        match self {
            Self::Page(page) => page.rows,
            Self::Records(_, keys) | Self::Scopes(_, keys) => keys.len(),
        }
    }
}

struct Measurement<'a> {
    tables: &'a [Owned],
    /// A stack, so that the records under one page are measured before the next page is read.
    pending: Vec<Part>,
    bytes: u64,
}

impl Measurement<'_> {
    fn take_round_trip(&mut self) -> Vec<Part> {
        let (mut parts, mut rows) = (Vec::new(), 0);
        while rows < RECORD_ROWS
            && let Some(part) = self.pending.pop()
        {
            rows += part.rows();
            parts.push(part);
        }
        parts
    }

    fn note(&mut self, part: Part, mut answer: Vec<Row>) -> Result<()> {
        match part {
            Part::Page(page) => {
                let table = page.table;
                if let Some(next) = answer.get(page.rows) {
                    let start = (next.text(2)?.into(), next.text(1)?.into());
                    answer.truncate(page.rows);
                    self.pending.push(Part::Page(Page { start, rows: RECORD_ROWS, ..page }));
                }
                self.add(table, &answer)
            }
            Part::Records(table, _) => self.add(table, &answer),
            Part::Scopes(table, _) => answer.iter().try_for_each(|row| {
                self.pending.push(Page::first(table, row.text(0)?, None));
                Ok(())
            }),
        }
    }

    /// Adds rows of a size and an id, and plans the measurement of the records that depend on them.
    fn add(&mut self, measured: &'static str, rows: &[Row]) -> Result<()> {
        let mut ids = Vec::new();
        for row in rows {
            self.bytes += row.integer(0)?.unsigned_abs();
            ids.push(row.text(1)?.to_owned());
        }

        for Owned { table, owner } in self.tables {
            let batches = ids.chunks(BATCH_ROWS).map(<[String]>::to_vec);
            if *owner == Owner::Parent(measured) {
                self.pending.extend(batches.map(|ids| Part::Scopes(table, ids)));
            } else if *owner == Owner::Original(measured) {
                self.pending.extend(batches.map(|ids| Part::Records(table, ids)));
            }
        }
        Ok(())
    }
}

impl Database {
    /// The size of the bodies of an account's records in `tables`. It reads them in pages, which
    /// are not of one moment.
    pub async fn stored_bytes(&self, account: &AccountId, tables: &[Owned]) -> Result<u64> {
        // In bytes, the digit zero follows the slash.
        let first_page =
            |owned: &Owned| Page::first(owned.table, account, Some(format!("{account}0")));
        let pending = tables.iter().filter(|owned| owned.owner == Owner::Scope).map(first_page);
        let mut measurement = Measurement { tables, pending: pending.collect(), bytes: 0 };

        while !measurement.pending.is_empty() {
            let parts = measurement.take_round_trip();
            let statements = parts.iter().map(Part::statement).collect();
            let answers = self.shared.pool.connection().fetch_all(statements).await?;

            for (part, answer) in parts.into_iter().zip(answers) {
                measurement.note(part, answer)?;
            }
        }
        Ok(measurement.bytes)
    }
}
