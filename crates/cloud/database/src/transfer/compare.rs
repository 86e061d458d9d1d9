//! Compares a restored copy with the database from which it was exported.

use std::collections::{BTreeMap, BTreeSet};

use super::export::{REVISIONS_PER_STEP, page, revisions};
use crate::engine::{Connection, Purpose, Statement};
use crate::journal::position::{Position, Standing};
use crate::journal::{self, BLOBS};
use crate::records::BATCH_ROWS;
use crate::tables::record_tables;
use crate::{Database, Gap, Result, blobs};

/// The ids that the journal names, by table.
type Written = BTreeMap<String, BTreeSet<String>>;
/// The scope and body of records, by id.
type Page = BTreeMap<String, (String, String)>;

/// Collects the ids that the journal lists after revision `number`, unnumbered rows included.
async fn written_after(snapshot: &mut Connection, number: u64) -> Result<Written> {
    let latest = journal::latest(snapshot).await?.unsigned_abs();
    let mut written = Written::new();
    let mut after = number;
    journal::collect(snapshot, Statement::new("SELECT records FROM unsealed"), &mut written)
        .await?;

    while after < latest {
        journal::collect(snapshot, revisions(after), &mut written).await?;
        after += REVISIONS_PER_STEP;
    }
    Ok(written)
}

/// Reports each id for which the two maps differ, unless the journal shows a later write to it.
fn differences<'a, V: PartialEq>(
    table: &'a str,
    [original, copy]: [&'a BTreeMap<String, V>; 2],
    written: &'a Written,
) -> impl Iterator<Item = Gap> {
    let ids = BTreeSet::from_iter(original.keys().chain(copy.keys())).into_iter();
    ids.filter(move |id| written.get(table).is_none_or(|it| !it.contains(*id))).filter_map(
        move |id| {
            let what = match (original.get(id), copy.get(id)) {
                (Some(_), None) => "the backup lacks it",
                (None, _) => "the database lacks it, and has recorded no deletion",
                (original, copy) if original != copy => "the backup has another version of it",
                _ => return None,
            };
            Some(Gap::new(table, id, what))
        },
    )
}

/// A snapshot of one of the two databases that are compared.
struct Side {
    snapshot: Connection,
    tables: Vec<String>,
}

impl Side {
    async fn of(database: &Database) -> Result<Self> {
        let mut snapshot = database.shared.pool.connection();
        snapshot.begin(Purpose::Snapshot, "").await?;
        Ok(Self { tables: record_tables(&mut snapshot).await?, snapshot })
    }

    async fn page(&mut self, table: &String, after: Option<&str>) -> Result<Page> {
        let mut found = Page::new();
        if self.tables.contains(table) {
            for row in page(&mut self.snapshot, table, after).await? {
                found.insert(row.text(0)?.into(), (row.text(1)?.into(), row.text(2)?.into()));
            }
        }
        Ok(found)
    }
}

impl Database {
    /// Compares this database with `copy`, which was imported from its exports up to `position`.
    /// Returns the records and blobs that differ although nobody has written them since that
    /// position. Blobs are compared by size only. Returns `None` if the journal does not continue
    /// from the position.
    pub async fn compare(&self, copy: &Self, position: &Position) -> Result<Option<Vec<Gap>>> {
        let mut own = Side::of(self).await?;
        let mut other = Side::of(copy).await?;
        if position.standing(&mut own.snapshot).await? != Standing::Retained {
            return Ok(None);
        }
        let written = written_after(&mut own.snapshot, position.number).await?;

        let sizes = blobs::sizes(&mut own.snapshot).await?;
        let copied = blobs::sizes(&mut other.snapshot).await?;
        let mut gaps = Vec::from_iter(differences(BLOBS, [&sizes, &copied], &written));

        for table in BTreeSet::from_iter(own.tables.iter().chain(&other.tables).cloned()) {
            let mut after = None::<String>;
            loop {
                let mut pages = [
                    own.page(&table, after.as_deref()).await?,
                    other.page(&table, after.as_deref()).await?,
                ];

                // Each page is cut at the last id that both pages cover. If neither page is full,
                // the table has ended.
                after = pages.iter().filter_map(|it| it.keys().nth(BATCH_ROWS - 1)).min().cloned();
                for page in &mut pages {
                    page.retain(|id, _| after.as_ref().is_none_or(|end| id <= end));
                }

                gaps.extend(differences(&table, pages.each_ref(), &written));
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(Some(gaps))
    }
}
