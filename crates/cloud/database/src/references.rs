//! Checks that the records which other records refer to exist, as after a restore.

use std::collections::{BTreeMap, BTreeSet};

use crate::authentication::mac;
use crate::records::{BATCH_ROWS, Selection, select_many};
use crate::{Database, Record, Result};

/// A defect of a record or blob, such as a reference to a record that is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The table of the defective record or blob.
    pub table: String,
    /// The id of the record, or the name of the blob.
    pub id: String,
    /// A clause that describes the defect, for a message.
    pub what: String,
}

impl Gap {
    /// A gap of the record or blob with this table and id.
    pub fn new(table: &str, id: &str, what: impl Into<String>) -> Self {
        Self { table: table.into(), id: id.into(), what: what.into() }
    }
}

/// A reference from one record to another record, which must exist.
pub struct Reference {
    table: &'static str,
    id: String,
}

impl Reference {
    /// Creates a reference to the record of type `R` with this id.
    pub fn to<R: Record>(id: impl Into<String>) -> Self {
        Self { table: R::TABLE, id: id.into() }
    }
}

impl Database {
    /// Calls `visit` with every record of type `R` that can be parsed. The records are not
    /// verified, so they must never be used to decide on a write.
    pub async fn visit_unverified<R: Record>(&self, mut visit: impl FnMut(R)) -> Result<()> {
        let mut after = String::new();
        while let Some(page) = self.next_unverified::<R>(&mut after).await? {
            page.into_iter().for_each(|(_, record)| visit(record));
        }
        Ok(())
    }

    async fn next_unverified<R: Record>(
        &self,
        after: &mut String,
    ) -> Result<Option<Vec<(String, R)>>> {
        let rows = self.select(R::TABLE, Selection::Scan { after, limit: BATCH_ROWS }).await?;
        let Some(last) = rows.last() else { return Ok(None) };
        after.clone_from(&last.id);

        let parsed = rows.into_iter().filter_map(|row| {
            let record = serde_json::from_str(&mac::split(&row.body).0).ok()?;
            Some((row.id, record))
        });
        Ok(Some(parsed.collect()))
    }

    /// Calls `references` on every record of type `R`, and returns a gap for each referenced record
    /// that is missing. The reads share no snapshot, so nobody may write meanwhile.
    pub async fn follow<R: Record>(&self, references: fn(R) -> Vec<Reference>) -> Result<Vec<Gap>> {
        let (mut after, mut gaps) = (String::new(), Vec::new());
        while let Some(page) = self.next_unverified::<R>(&mut after).await? {
            let mut named = BTreeMap::<_, Vec<_>>::new();
            for (source, record) in page {
                for Reference { table, id } in references(record) {
                    named.entry(table).or_default().push((source.clone(), id));
                }
            }

            for (table, pairs) in named {
                let missing = self.missing(table, pairs.iter().map(|it| it.1.clone()).collect());
                let missing = missing.await?;
                for (source, id) in pairs.iter().filter(|(_, id)| missing.contains(id)) {
                    gaps.push(Gap::new(R::TABLE, source, format!("{table} {id} is missing")));
                }
            }
        }
        Ok(gaps)
    }

    async fn missing(&self, table: &str, mut ids: BTreeSet<String>) -> Result<BTreeSet<String>> {
        for batch in Vec::from_iter(ids.iter().cloned()).chunks(BATCH_ROWS) {
            for row in select_many(&mut self.shared.pool.connection(), table, batch).await? {
                ids.remove(&row.id);
            }
        }
        Ok(ids)
    }
}
