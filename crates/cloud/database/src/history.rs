//! The table of the event history, in which accounts look up their recent events. It has nothing to
//! do with the histories of a backup.
//!
//! Each row is a batch of encoded events, which this crate does not interpret. Writes to the table
//! exclude no other writer, and backups leave the table out.

use casemate_aws_wire::{AccountId, UnixSeconds};

use crate::engine::{Engine, Purpose, Row, Statement};
use crate::locks::Exclude;
use crate::records::placeholders;
use crate::slices::INDEX_ROWS;
use crate::{Database, Migration, Result, Schema};

const SCHEMA: Schema = Schema {
    component: "history",
    migrations: &[Migration::Sql(
        "CREATE TABLE event_history (account {key}, notable BIGINT NOT NULL, second BIGINT, id BIGINT,
             size BIGINT NOT NULL, bytes {bytes} NOT NULL, PRIMARY KEY (account, second, id));
         CREATE INDEX event_history_streams ON event_history (account, notable, second, id, size);",
    )],
};
/// The space that a row and its index entries take in addition to the batch's own bytes.
const ROW_BYTES: usize = 200;
const ROWS_PER_INSERT: usize = 128;
const ROWS_PER_DELETE: usize = 1000;

/// A batch of one account's events from one second, or from a few seconds.
pub struct HistoryBatch {
    /// The account that received the events.
    pub account: AccountId,
    /// Whether the batch holds changes and failed calls, as opposed to successful reads.
    pub notable: bool,
    /// The time of the batch's last event.
    pub second: UnixSeconds,
    /// An id that is unique among the account's batches of that second.
    pub id: i64,
    /// The encoded events.
    pub bytes: Vec<u8>,
}

/// Which batches to read. The default selects all.
#[derive(Default)]
pub struct HistoryFilter {
    /// Whether to leave out the batches of successful reads.
    pub notable_only: bool,
    /// The prefix of the batches that can be filtered. Such a batch is left out unless its first
    /// `head_bytes` bytes contain all `parts`. Batches without the prefix are always selected.
    pub mark: &'static [u8],
    /// How many bytes at the start of a batch are searched for `parts`.
    pub head_bytes: u16,
    /// The byte sequences that the start of a batch must contain.
    pub parts: Vec<[u8; 4]>,
}

impl HistoryFilter {
    /// The SQL condition for `mark` and `parts`, which is empty if there are no parts. It takes the
    /// mark as `$6`, and the parts as the following parameters.
    fn condition(&self, engine: Engine) -> String {
        if self.parts.is_empty() {
            return String::new();
        }

        let head = format!("substr(bytes, 1, {})", self.head_bytes);
        let contains = |parameter| match engine {
            Engine::Sqlite => format!("instr({head}, ${parameter}) > 0"),
            Engine::Postgres => format!("position(${parameter} IN {head}) > 0"),
        };
        let all = Vec::from_iter((7..7 + self.parts.len()).map(contains)).join(" AND ");
        format!("AND (substr(bytes, 1, {}) <> $6 OR {all})", self.mark.len())
    }

    /// The clauses from `FROM` to `ORDER BY` of a query for the batches of the account `$1`. They
    /// select from the second `$2` up to, but not including, the second `$3` and id `$4`.
    fn newest_first(&self, condition: &str) -> String {
        let kind = if self.notable_only { "AND notable = 1" } else { "" };
        format!(
            "FROM event_history WHERE account = $1 {kind} AND second >= $2 \
             AND (second, id) < ($3, $4) {condition} ORDER BY second DESC, id DESC"
        )
    }
}

/// A summary of one *stream*: all notable batches of an account, or all its other batches.
pub struct HistoryStream {
    account: AccountId,
    notable: i64,
    /// The space that the stream's batches take.
    pub bytes: i64,
    /// The time of the stream's oldest batch.
    pub first_second: UnixSeconds,
}

impl HistoryStream {
    /// Adds a row of sums to `streams`. If the row is about the last stream in the list, it is
    /// added to that stream.
    fn add(streams: &mut Vec<Self>, sums: &Row) -> Result<()> {
        let account = AccountId::new(sums.text(0)?);
        let notable = sums.integer(1)?;
        let bytes = sums.integer(2)?;
        let first_second = UnixSeconds(sums.integer(3)?);

        match streams.last_mut() {
            Some(last) if last.account == account && last.notable == notable => last.bytes += bytes,
            _ => streams.push(Self { account, notable, bytes, first_second }),
        }
        Ok(())
    }
}

impl Database {
    /// Creates the history's table.
    pub async fn migrate_history(&self) -> Result<()> {
        self.migrate(&SCHEMA).await
    }

    /// Stores the batches that are not yet stored.
    pub async fn add_history(&self, mut batches: &[HistoryBatch]) -> Result<()> {
        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;

        // Each statement inserts a power of two of rows, so that only a few different statements
        // must be prepared.
        while let Some(power) = batches.len().min(ROWS_PER_INSERT).checked_ilog2() {
            let rows;
            (rows, batches) = batches.split_at(1 << power);
            let values = placeholders(rows.len(), 6);
            let sql = format!("INSERT INTO event_history VALUES {values} ON CONFLICT DO NOTHING");
            let mut insert = Statement::new(sql);
            for HistoryBatch { account, notable, second, id, bytes } in rows {
                insert = insert.text(account).integer(*notable).integer(second.0);
                insert = insert.integer(*id).integer(bytes.len() + ROW_BYTES).bytes(bytes);
            }
            writer.connection.execute(insert).await?;
        }

        self.commit(&mut writer).await
    }

    /// Reads up to `limit` of an account's batches, the newest first. It selects those from
    /// `first_second` on whose second and id sort before `before`.
    pub async fn history(
        &self,
        account: &AccountId,
        filter: &HistoryFilter,
        first_second: UnixSeconds,
        before: (UnixSeconds, i64),
        limit: usize,
    ) -> Result<Vec<HistoryBatch>> {
        let rest = filter.newest_first(&filter.condition(self.engine()));
        let select = Statement::new(format!("SELECT notable, second, id, bytes {rest} LIMIT $5"));
        let select = select.text(account).integer(first_second.0);
        let select = select.integer(before.0.0).integer(before.1);
        let mut select = select.integer(limit);
        if !filter.parts.is_empty() {
            select = filter.parts.iter().fold(select.bytes(filter.mark), |it, part| it.bytes(part));
        }

        let mut batches = Vec::new();
        for row in self.read(select).await? {
            batches.push(HistoryBatch {
                account: account.clone(),
                notable: row.integer(0)? == 1,
                second: UnixSeconds(row.integer(1)?),
                id: row.integer(2)?,
                bytes: row.bytes(3)?.into(),
            });
        }
        Ok(batches)
    }

    /// The second that [`Self::history`] would reach after examining `count` batches, or `None` if
    /// there are no more than that.
    ///
    /// Passing the result as `first_second` limits the work of a query that filters out most
    /// batches.
    pub async fn history_second_after(
        &self,
        account: &AccountId,
        filter: &HistoryFilter,
        first_second: UnixSeconds,
        before: (UnixSeconds, i64),
        count: usize,
    ) -> Result<Option<UnixSeconds>> {
        let rest = filter.newest_first("");
        let select = Statement::new(format!("SELECT second {rest} LIMIT 1 OFFSET $5"));
        let select = select.text(account).integer(first_second.0);
        let select = select.integer(before.0.0).integer(before.1);
        let rows = self.read(select.integer(count)).await?;
        rows.first().map(|row| row.integer(0).map(UnixSeconds)).transpose()
    }

    /// The second of an account's oldest notable batch, or of its oldest other batch.
    pub async fn history_start(
        &self,
        account: &AccountId,
        notable: bool,
    ) -> Result<Option<UnixSeconds>> {
        let select = "SELECT second FROM event_history \
                      WHERE account = $1 AND notable = $2 ORDER BY second LIMIT 1";
        let rows = self.read(Statement::new(select).text(account).integer(notable)).await?;
        rows.first().map(|row| row.integer(0).map(UnixSeconds)).transpose()
    }

    /// Summarizes the streams of all accounts. It takes several statements, each of which adds up a
    /// limited number of batches.
    pub async fn history_streams(&self) -> Result<Vec<HistoryStream>> {
        const KEY: &str = "account, notable, second, id";
        let find_end = format!(
            "SELECT {KEY} FROM event_history WHERE ({KEY}) >= ($1, $2, $3, $4) \
             ORDER BY {KEY} LIMIT 1 OFFSET {INDEX_ROWS}"
        );
        let add_up = format!(
            "SELECT account, notable, CAST(SUM(size) AS BIGINT), MIN(second) FROM \
             (SELECT account, notable, second, size FROM event_history \
              WHERE ({KEY}) >= ($1, $2, $3, $4) ORDER BY {KEY} LIMIT {INDEX_ROWS}) AS batches \
             GROUP BY account, notable ORDER BY account, notable"
        );

        let mut streams = Vec::<HistoryStream>::new();
        let mut start = (String::new(), [i64::MIN; 3]);
        loop {
            let from_start = |sql| {
                start.1.into_iter().fold(Statement::new(sql).text(&start.0), Statement::integer)
            };
            let statements = vec![from_start(&*add_up), from_start(&*find_end)];
            let answers = self.shared.pool.connection().fetch_all(statements).await?;

            for row in answers.first().into_iter().flatten() {
                HistoryStream::add(&mut streams, row)?;
            }

            let Some(next) = answers.last().and_then(|rows| rows.first()) else {
                return Ok(streams);
            };
            start = (next.text(0)?.into(), [next.integer(1)?, next.integer(2)?, next.integer(3)?]);
        }
    }

    /// Deletes a stream's oldest batches, until the stream takes at most `bytes` and has no batch
    /// before `first_second`. It deletes in several short transactions.
    pub async fn trim_history(
        &self,
        stream: &HistoryStream,
        bytes: i64,
        first_second: UnixSeconds,
    ) -> Result<()> {
        let of_stream = |sql| Statement::new(sql).text(&stream.account).integer(stream.notable);
        let select = "SELECT second, id, size FROM event_history \
                      WHERE account = $1 AND notable = $2 ORDER BY second, id LIMIT $3";
        let delete = "DELETE FROM event_history \
                      WHERE account = $1 AND notable = $2 AND (second, id) <= ($3, $4)";

        let mut left = stream.bytes;
        loop {
            let mut last = None;
            let mut is_done = false;
            for row in self.read(of_stream(select).integer(ROWS_PER_DELETE)).await? {
                is_done = left <= bytes && UnixSeconds(row.integer(0)?) >= first_second;
                if is_done {
                    break;
                }
                (left, last) = (left - row.integer(2)?, Some((row.integer(0)?, row.integer(1)?)));
            }

            let Some((second, id)) = last else { return Ok(()) };
            let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
            writer.connection.execute(of_stream(delete).integer(second).integer(id)).await?;
            self.commit(&mut writer).await?;
            if is_done {
                return Ok(());
            }
        }
    }
}
