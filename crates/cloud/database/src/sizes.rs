//! Measures how many bytes an account's records take, across the tables that hold them.

use casemate_aws_wire::AccountId;

use crate::engine::{Row, Statement};
use crate::records::{BATCH_ROWS, look_up};
use crate::slices::RECORD_ROWS;
use crate::{Database, Result};

/// The size of the first page of a table or scope. Most have few records, and a small first page
/// lets many of them share a round trip.
const FIRST_PAGE_ROWS: usize = 20;

/// A table whose records belong to accounts.
#[derive(Clone, Copy)]
pub struct Owned {
    table: &'static str,
    owner: Owner,
}

/// How to find the account that owns a record.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    /// The record's scope begins with the account.
    Scope,
    /// The record's scope is the id of a parent record in the given table.
    Parent(&'static str),
    /// The record has the same id as an original record in the given table.
    Original(&'static str),
}

impl Owned {
    /// Declares a table in which each scope is an account, alone or followed by a slash and more.
    #[must_use]
    pub const fn by_scope(table: &'static str) -> Self {
        Self { table, owner: Owner::Scope }
    }

    /// Declares a table in which each scope is the id of a record in `parent`. The same measurement
    /// must include `parent`.
    #[must_use]
    pub const fn under(table: &'static str, parent: &'static Self) -> Self {
        Self { table, owner: Owner::Parent(parent.table) }
    }

    /// Declares a table whose records have the same ids as records in `original`. The same
    /// measurement must include `original`.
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
    /// The scope and the id at which the page starts.
    start: (String, String),
    /// The exclusive upper bound on the scopes. If `None`, the page stays in the scope of `start`.
    end: Option<String>,
    rows: usize,
}

impl Page {
    fn first(table: &'static str, scope: &str, end: Option<String>) -> Part {
        Part::Page(Self { table, start: (scope.into(), String::new()), end, rows: FIRST_PAGE_ROWS })
    }

    /// Builds the query. It reads one extra row, which is where the next page starts.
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

    /// The most rows that this part's statement examines.
    const fn rows(&self) -> usize {
        match self {
            Self::Page(page) => page.rows,
            Self::Records(_, keys) | Self::Scopes(_, keys) => keys.len(),
        }
    }
}

struct Measurement<'a> {
    tables: &'a [Owned],
    /// The statements that remain to be run. They form a stack, so that the records which depend on
    /// one page are measured before the next page is read.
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

    /// Adds up `rows`, each a size and an id from the table `measured`, and queues the measurement
    /// of the records in other tables that depend on those ids.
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
    /// Returns the total size of the bodies of an account's records in `tables`. The records are
    /// read in pages that share no snapshot, so concurrent writes make the result approximate.
    pub async fn stored_bytes(&self, account: &AccountId, tables: &[Owned]) -> Result<u64> {
        // `0` is the byte after `/`, so this bound includes every scope that begins with
        // `ACCOUNT/`.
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
