//! The table of the event history. It holds opaque batches, takes no lock, and is not exported.

use crate::engine::{Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Migration, Result, Schema};

const SCHEMA: Schema = Schema {
    component: "history",
    migrations: &[Migration::Sql(
        "CREATE TABLE event_history (account {key}, notable BIGINT NOT NULL, second BIGINT, id BIGINT,
             size BIGINT NOT NULL, bytes {bytes} NOT NULL, PRIMARY KEY (account, second, id));
         CREATE INDEX event_history_streams ON event_history (account, notable, second, id, size);",
    )],
};
/// What a row and its index entries take besides the batch.
const ROW_BYTES: usize = 200;
const ROWS_PER_DELETE: usize = 1000;

/// Events of one account from one second.
pub struct HistoryBatch {
    /// The account that received the events.
    pub account: String,
    /// Whether they are changes and failed calls.
    pub notable: bool,
    /// In Unix seconds.
    pub second: i64,
    /// Unique among the account's batches of that second.
    pub id: i64,
    /// The encoded events.
    pub bytes: Vec<u8>,
}

/// The notable batches of an account, or its other ones.
pub struct HistoryStream {
    account: String,
    notable: i64,
    /// The space that they take.
    pub bytes: i64,
    /// The second of the oldest.
    pub first_second: i64,
}

impl Database {
    /// Creates the history's table.
    pub async fn migrate_history(&self) -> Result<()> {
        self.migrate(&SCHEMA).await
    }

    /// Stores the batches that are not yet stored.
    pub async fn add_history(&self, batches: &[HistoryBatch]) -> Result<()> {
        let sql =
            "INSERT INTO event_history VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING";
        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
        for HistoryBatch { account, notable, second, id, bytes } in batches {
            let insert = Statement::new(sql).text(account).integer(*notable).integer(*second);
            let insert = insert.integer(*id).integer(bytes.len() + ROW_BYTES).bytes(bytes);
            writer.connection.execute(insert).await?;
        }
        self.commit(&mut writer).await
    }

    /// An account's batches since `first_second` whose second and id sort before `before`, newest
    /// first.
    pub async fn history(
        &self,
        account: &str,
        notable_only: bool,
        first_second: i64,
        before: (i64, i64),
        limit: usize,
    ) -> Result<Vec<HistoryBatch>> {
        let kind = if notable_only { "AND notable = 1" } else { "" };
        let select = Statement::new(format!(
            "SELECT notable, second, id, bytes FROM event_history WHERE account = $1 {kind} \
             AND second >= $2 AND (second, id) < ($3, $4) ORDER BY second DESC, id DESC LIMIT $5"
        ));
        let select = select.text(account).integer(first_second).integer(before.0).integer(before.1);
        let mut batches = Vec::new();
        for row in self.read(select.integer(limit)).await? {
            batches.push(HistoryBatch {
                account: account.into(),
                notable: row.integer(0)? == 1,
                second: row.integer(1)?,
                id: row.integer(2)?,
                bytes: row.bytes(3)?.into(),
            });
        }
        Ok(batches)
    }

    /// The streams of all accounts.
    pub async fn history_streams(&self) -> Result<Vec<HistoryStream>> {
        let sql = "SELECT account, notable, CAST(SUM(size) AS BIGINT), MIN(second) \
                   FROM event_history GROUP BY account, notable";
        let mut streams = Vec::new();
        for row in self.read(Statement::new(sql)).await? {
            streams.push(HistoryStream {
                account: row.text(0)?.into(),
                notable: row.integer(1)?,
                bytes: row.integer(2)?,
                first_second: row.integer(3)?,
            });
        }
        Ok(streams)
    }

    /// Deletes a stream's oldest batches, until it has at most `bytes` and none before
    /// `first_second`. It uses short transactions.
    pub async fn trim_history(
        &self,
        stream: &HistoryStream,
        bytes: i64,
        first_second: i64,
    ) -> Result<()> {
        let of_stream = |sql| Statement::new(sql).text(&stream.account).integer(stream.notable);
        let select = "SELECT second, id, size FROM event_history \
                      WHERE account = $1 AND notable = $2 ORDER BY second, id LIMIT $3";
        let delete = "DELETE FROM event_history \
                      WHERE account = $1 AND notable = $2 AND (second, id) <= ($3, $4)";
        let mut left = stream.bytes;
        loop {
            let mut last = None;
            for row in self.read(of_stream(select).integer(ROWS_PER_DELETE)).await? {
                if left <= bytes && row.integer(0)? >= first_second {
                    break;
                }
                (left, last) = (left - row.integer(2)?, Some((row.integer(0)?, row.integer(1)?)));
            }
            let Some((second, id)) = last else { return Ok(()) };
            let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
            writer.connection.execute(of_stream(delete).integer(second).integer(id)).await?;
            self.commit(&mut writer).await?;
        }
    }
}
