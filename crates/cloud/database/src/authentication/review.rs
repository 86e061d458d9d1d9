//! Passes over the stored records, which check their MACs or renew them under the current key.

use std::sync::Arc;

use super::mac::{self, RecordKeys, Verdict};
use super::{REFUSALS_KEPT, Refusal};
use crate::records::{BATCH_ROWS, Selection, Stored, select_many};
use crate::tables::record_tables;
use crate::{Database, Error, Result, lock};

/// Which records [`Database::authenticate_records`] trusts, and gives a new MAC.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// The records that a read accepts. Until [`RecordKeys::required`] is set, that is all records.
    Authentic,
    /// All records, including those that a read refuses, because the operator vouches for them.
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
    /// The first 1,000 of the records that are not authentic.
    pub refused: Vec<Refusal>,
}

fn verdict(keys: &RecordKeys, table: &str, row: &Stored) -> Verdict {
    let (content, mac) = mac::split(&row.body);
    keys.verdict(row.place(table), &content, mac)
}

/// Returns the row's JSON if the row should get a new MAC: it is trusted, it has a form that can
/// carry a MAC, and its MAC is not already under the current key.
fn to_rewrite(keys: &RecordKeys, trust: Trust, table: &str, row: &Stored) -> Option<String> {
    let is_wanted = match verdict(keys, table, row) {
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

    /// Gives every trusted record a MAC under the current key. Front ends can keep serving
    /// meanwhile, but they must already write with that key. An interrupted pass can simply be
    /// repeated.
    pub async fn authenticate_records(&self, trust: Trust) -> Result<Review> {
        self.review(Some(trust)).await
    }

    /// Gives one record a valid MAC for its present content, because the operator vouches for it.
    /// Returns whether the record was rewritten.
    pub async fn accept_record(&self, table: &str, id: &str) -> Result<bool> {
        let tables = record_tables(&mut self.shared.pool.connection()).await?;
        // The name is formatted into SQL, so it must be that of a known table.
        let is_table = tables.iter().any(|it| it == table);
        Ok(is_table && self.rewrite(Trust::Everything, table, &[id.into()]).await? > 0)
    }

    /// The records that this process has refused, and that are still not authentic.
    pub async fn refused_records(&self) -> Result<Vec<Refusal>> {
        let authenticator = &self.shared.authenticator;
        let known = Vec::from_iter(lock(&authenticator.refused).iter().cloned());

        let mut remaining = Vec::new();
        for of_table in known.chunk_by(|first, second| first.table == second.table) {
            let keys = self.record_keys()?;
            let table = &of_table[0].table;
            let mut connection = self.shared.pool.connection();
            if !record_tables(&mut connection).await?.contains(table) {
                continue;
            }
            for batch in of_table.chunks(BATCH_ROWS) {
                let ids = Vec::from_iter(batch.iter().map(|it| it.id.clone()));
                for row in select_many(&mut connection, table, &ids).await? {
                    remaining.extend(Refusal::of(row.place(table), verdict(&keys, table, &row)));
                }
            }
        }

        remaining.sort();
        remaining.dedup();

        // Forget the records that were repaired, and note those that now fail for another cause.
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
            // A scan returns only ids after the empty string, so the empty id is read separately.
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
            } else if let Some(refusal) = Refusal::of(row.place(table), verdict(&keys, table, row))
            {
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

    /// Gives the records a new MAC, and returns how many it wrote. It reads them again under a lock
    /// that excludes all other writers, so that no concurrent change is overwritten.
    async fn rewrite(&self, trust: Trust, table: &str, ids: &[String]) -> Result<u64> {
        let keys = self.record_keys()?;
        let mut transaction = self.begin().await?;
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
