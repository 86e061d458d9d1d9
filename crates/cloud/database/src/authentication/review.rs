//! Checks stored records, and authenticates them under the current key.

use std::sync::Arc;

use super::mac::{self, RecordKeys, Verdict};
use super::{REFUSALS_KEPT, Refusal};
use crate::records::{BATCH_ROWS, Selection, Stored, select_many};
use crate::tables::record_tables;
use crate::{Database, Error, Result, lock};

/// Which records [`Database::authenticate_records`] takes as they are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// Those that a read accepts, which is all of them until [`RecordKeys::required`] is set.
    Authentic,
    /// Also those that a read refuses, on the operator's word.
    Everything,
}

/// The outcome of a pass over all records.
#[derive(Debug, Default)]
pub struct Review {
    /// The number of records.
    pub examined: u64,
    /// The number of records that got a new MAC.
    pub rewritten: u64,
    /// The number of records that are not authentic, and were left unchanged.
    pub refused_count: u64,
    /// The first 1,000 of those.
    pub refused: Vec<Refusal>,
}

fn judge(keys: &RecordKeys, table: &str, row: &Stored) -> Verdict {
    let (content, mac) = mac::split(&row.body);
    keys.judge(row.place(table), &content, mac)
}

/// The JSON of a row that is trusted, can have a MAC, and has none under the current key.
fn to_rewrite(keys: &RecordKeys, trust: Trust, table: &str, row: &Stored) -> Option<String> {
    let is_wanted = match judge(keys, table, row) {
        Verdict::Current => false,
        Verdict::Accepted => true,
        Verdict::NoMac | Verdict::WrongMac => trust == Trust::Everything || !keys.required,
    };
    let content = is_wanted.then(|| mac::split(&row.body).0)?;
    keys.attach(row.place(table), &content).map(|_| content.into_owned())
}

impl Database {
    fn record_keys(&self) -> Result<Arc<RecordKeys>> {
        self.shared.authenticator.keys().ok_or(Error::NoRecordKeys)
    }

    /// Verifies every record and changes none.
    pub async fn check_records(&self) -> Result<Review> {
        self.review(None).await
    }

    /// Gives every trusted record a MAC under the current key, while front ends serve. Repeating
    /// it continues an interrupted pass. Every other writer must already use that key.
    pub async fn authenticate_records(&self, trust: Trust) -> Result<Review> {
        self.review(Some(trust)).await
    }

    /// Authenticates one record as it is, on the operator's word. Returns whether it changed.
    pub async fn accept_record(&self, table: &str, id: &str) -> Result<bool> {
        let tables = record_tables(&mut self.shared.pool.connection()).await?;
        // This also keeps the name out of SQL.
        let is_table = tables.iter().any(|it| it == table);
        Ok(is_table && self.rewrite(Trust::Everything, table, &[id.into()]).await? > 0)
    }

    /// The records that this process has refused, and that are still not authentic.
    pub async fn refused_records(&self) -> Result<Vec<Refusal>> {
        let authenticator = &self.shared.authenticator;
        let known = Vec::from_iter(lock(&authenticator.refused).iter().cloned());
        let mut remaining = Vec::new();
        for of_table in known.chunk_by(|first, second| first.table == second.table) {
            let (keys, table) = (self.record_keys()?, &of_table[0].table);
            let mut connection = self.shared.pool.connection();
            if !record_tables(&mut connection).await?.contains(table) {
                continue;
            }
            for batch in of_table.chunks(BATCH_ROWS) {
                let ids = Vec::from_iter(batch.iter().map(|it| it.id.clone()));
                for row in select_many(&mut connection, table, &ids).await? {
                    remaining.extend(Refusal::of(row.place(table), judge(&keys, table, &row)));
                }
            }
        }
        remaining.sort();
        remaining.dedup();
        let is_repaired =
            |it: &Refusal| known.binary_search(it).is_ok() && remaining.binary_search(it).is_err();
        lock(&authenticator.refused).retain(|it| !is_repaired(it));
        remaining.iter().filter(|it| !known.contains(it)).for_each(|it| authenticator.note(it));
        Ok(remaining)
    }

    async fn review(&self, trust: Option<Trust>) -> Result<Review> {
        let mut review = Review::default();
        let tables = record_tables(&mut self.shared.pool.connection()).await?;
        for table in &tables {
            // A scan begins after the empty id, which a record can have too.
            let mut after = String::new();
            let first = self.select(table, Selection::Id("")).await?;
            self.review_rows(trust, table, &first, &mut review).await?;
            loop {
                let page = Selection::Scan { after: &after, limit: BATCH_ROWS };
                let mut rows = self.select(table, page).await?;
                self.review_rows(trust, table, &rows, &mut review).await?;
                let Some(last) = rows.pop() else { break };
                after = last.id;
            }
        }
        Ok(review)
    }

    async fn review_rows(
        &self,
        trust: Option<Trust>,
        table: &str,
        rows: &[Stored],
        review: &mut Review,
    ) -> Result<()> {
        let keys = self.record_keys()?;
        let mut stale = Vec::new();
        for row in rows {
            review.examined += 1;
            if trust.is_some_and(|trust| to_rewrite(&keys, trust, table, row).is_some()) {
                stale.push(row.id.clone());
            } else if let Some(refusal) = Refusal::of(row.place(table), judge(&keys, table, row)) {
                self.shared.authenticator.note(&refusal);
                review.refused_count += 1;
                review.refused.extend((review.refused.len() < REFUSALS_KEPT).then_some(refusal));
            }
        }
        if let Some(trust) = trust.filter(|_| !stale.is_empty()) {
            review.rewritten += self.rewrite(trust, table, &stale).await?;
        }
        Ok(())
    }

    /// Reads the records again while it excludes other writers. Returns how many it wrote.
    async fn rewrite(&self, trust: Trust, table: &str, ids: &[String]) -> Result<u64> {
        let (keys, mut transaction) = (self.record_keys()?, self.begin().await?);
        let mut rows = Vec::new();
        for row in select_many(transaction.connection(), table, ids).await? {
            rows.extend(to_rewrite(&keys, trust, table, &row).map(|body| Stored { body, ..row }));
        }
        let count = rows.len() as u64;
        transaction.upsert(table, rows).await?;
        transaction.commit().await?;
        Ok(count)
    }
}
