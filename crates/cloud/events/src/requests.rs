//! Counts each account's requests by month, and the bytes of their events and records.
//!
//! Each run of a front end, from its start to its exit, stores its own totals, and a report adds
//! them up. A total only grows and has a single writer, so neither a repeated write nor a merge can
//! count a request twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixMillis, ids};
use casemate_database::{Database, Migration, Record, Result, Schema};
use serde::{Deserialize, Serialize};

use crate::log::lock;

const DAY_MILLIS: i64 = 86_400_000;
/// How long a month's counts are kept after the month has ended.
const RETENTION: Duration = Duration::from_hours(400 * 24);
const STORE_PAUSE: Duration = Duration::from_secs(60);
const RECORDS_PER_QUERY: usize = 100;

/// The table of the request counts. It is separate from [`crate::SCHEMA`], so that front ends of an
/// earlier release can still open the database.
pub const REQUESTS_SCHEMA: Schema =
    Schema { component: "request-counts", migrations: &[Migration::Tables(&[Totals::TABLE])] };

/// The counts of one run in one month, for the accounts whose ids end in the same digit.
#[derive(Serialize, Deserialize)]
pub(crate) struct Totals {
    /// `YYYY-MM` if the record counts requests, or the result of [`bytes_scope`] if it counts
    /// bytes.
    month: String,
    writer: String,
    accounts: BTreeMap<AccountId, u64>,
}

impl Record for Totals {
    const TABLE: &'static str = "request_counts";

    fn id(&self) -> String {
        format!("{}/{}", self.month, self.writer)
    }

    fn scope(&self) -> String {
        self.month.clone()
    }
}

fn month_of(time: UnixMillis) -> String {
    format!("{:.7}", Timestamp(time).iso8601())
}

/// Returns the scope of a month's byte counts. Release 0.7.0 does not read this scope, but still
/// deletes it when the month expires.
fn bytes_scope(month: &str) -> String {
    format!("{month}/bytes")
}

/// The totals of this process since its start.
#[derive(Default)]
struct Run {
    /// The records by month and by the last digit of the account id.
    totals: BTreeMap<(String, Option<char>), Totals>,
    has_changed: bool,
}

impl Run {
    fn add(&mut self, month: &str, account: AccountId, count: u64) {
        let new = || Totals { month: month.into(), writer: ids::uuid(), accounts: BTreeMap::new() };
        let totals = self.totals.entry((month.into(), account.chars().next_back()));
        *totals.or_insert_with(new).accounts.entry(account).or_default() += count;
        self.has_changed = true;
    }
}

/// Counts the requests that this process has served.
#[derive(Default)]
pub struct RequestCounts {
    /// The number and the bytes of the requests that have not been added to `run` yet, by Unix day
    /// and account.
    recent: Mutex<BTreeMap<i64, HashMap<AccountId, [u64; 2]>>>,
    run: tokio::sync::Mutex<Run>,
}

impl RequestCounts {
    /// Counts one request whose events and records take `bytes`. This never waits for I/O.
    pub fn add(&self, account: &AccountId, time: Timestamp, bytes: usize) {
        let mut recent = lock(&self.recent);
        let counts = recent.entry(time.0.0.div_euclid(DAY_MILLIS)).or_default();
        if let Some([count, sum]) = counts.get_mut(account) {
            (*count, *sum) = (*count + 1, *sum + bytes as u64);
        } else if !account.is_empty() {
            counts.insert(account.clone(), [1, bytes as u64]);
        }
    }

    /// Stores the counts now. The database must have [`REQUESTS_SCHEMA`].
    pub async fn store(&self, database: &Database) -> Result<()> {
        let mut run = self.run.lock().await;
        let recent = std::mem::take(&mut *lock(&self.recent));
        for (day, counts) in recent {
            let month = month_of(UnixMillis(day * DAY_MILLIS));
            counts.into_iter().for_each(|(account, [count, bytes])| {
                run.add(&bytes_scope(&month), account.clone(), bytes);
                run.add(&month, account, count);
            });
        }

        if !run.has_changed {
            return Ok(());
        }

        let mut transaction = database.begin_named(Totals::TABLE).await?;
        for totals in run.totals.values() {
            transaction.put(totals).await?;
        }
        transaction.commit().await?;

        let present = month_of(Timestamp::now().0);
        run.totals.retain(|_, totals| totals.month.starts_with(&present));
        run.has_changed = false;
        Ok(())
    }

    /// Stores the counts once a minute, for as long as the process runs.
    pub async fn keep_storing(&self, database: &Database) {
        loop {
            tokio::time::sleep(STORE_PAUSE).await;
            crate::tasks::note("store the counts of requests", &self.store(database).await);
        }
    }
}

/// Returns the number of requests of each account that made any in `month`, which is `YYYY-MM` in
/// UTC. The last minute's requests may be missing, because front ends store their counts once a
/// minute.
pub async fn monthly_requests(
    database: &Database,
    month: &str,
) -> Result<BTreeMap<AccountId, u64>> {
    database.migrate(&REQUESTS_SCHEMA).await?;
    add_up(database, month).await
}

/// Like [`monthly_requests`], but returns the bytes of the requests' events and records. Unlike
/// that function, it does not create the table.
pub async fn monthly_bytes(database: &Database, month: &str) -> Result<BTreeMap<AccountId, u64>> {
    add_up(database, &bytes_scope(month)).await
}

async fn add_up(database: &Database, month: &str) -> Result<BTreeMap<AccountId, u64>> {
    let (mut sums, mut after) = (BTreeMap::new(), String::new());
    loop {
        let page = database.page::<Totals>(month, &after, RECORDS_PER_QUERY).await?;
        let Some(last) = page.last() else { return Ok(sums) };
        after = last.id();
        for (account, count) in page.into_iter().flat_map(|totals| totals.accounts) {
            *sums.entry(account).or_default() += count;
        }
    }
}

/// Deletes the counts of the oldest month, if that month has expired.
pub(crate) async fn prune(database: &Database, now: Timestamp) -> Result<()> {
    let first = month_of((now.0 - RETENTION).max(UnixMillis::EPOCH));
    let oldest = database.scan::<Totals>("", 1).await?.pop();
    let Some(expired) = oldest.filter(|totals| totals.month < first) else { return Ok(()) };

    let mut transaction = database.begin_named(Totals::TABLE).await?;
    let month = format!("{:.7}", expired.month);
    transaction.delete_scope::<Totals>(&month).await?;
    transaction.delete_scope::<Totals>(&bytes_scope(&month)).await?;
    transaction.commit().await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn open(directory: &tempfile::TempDir) -> Database {
        let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
        Database::open(&url).await.unwrap()
    }

    #[tokio::test]
    async fn front_ends_add_up_in_few_records_and_a_failed_write_loses_nothing() {
        let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
        let (database, month) = (open(&directory).await, month_of(now.0));
        let front_ends = [RequestCounts::default(), RequestCounts::default()];
        for has_table in [false, true, true] {
            for counts in &front_ends {
                (0..1000)
                    .for_each(|account| counts.add(&AccountId::new(&account.to_string()), now, 7));
                assert_eq!(counts.store(&database).await.is_ok(), has_table);
            }
            database.migrate(&REQUESTS_SCHEMA).await.unwrap();
        }

        let sums = monthly_requests(&database, &month).await.unwrap();
        assert_eq!(Vec::from_iter(sums.into_values()), [6; 1000]);
        let sums = monthly_bytes(&database, &month).await.unwrap();
        assert_eq!(Vec::from_iter(sums.into_values()), [42; 1000]);
        assert_eq!(database.count::<Totals>(&month).await.unwrap(), 20);
    }

    #[tokio::test]
    async fn a_request_counts_in_its_own_month_until_that_expires() {
        let directory = tempfile::tempdir().unwrap();
        let (database, counts) = (open(&directory).await, RequestCounts::default());
        database.migrate(&REQUESTS_SCHEMA).await.unwrap();
        let february = Timestamp::parse("2020-02-01T00:00:00Z").unwrap().0;
        let january = february - Duration::from_millis(1);
        for time in [january, february, january] {
            counts.add(&AccountId::new("a"), Timestamp(time), 1);
            counts.store(&database).await.unwrap();
        }

        let expiry = february + RETENTION;
        let earlier = expiry - Duration::from_millis(1);
        for (now, january) in [(UnixMillis::EPOCH, Some(&2)), (earlier, Some(&2)), (expiry, None)] {
            prune(&database, Timestamp(now)).await.unwrap();
            assert_eq!(monthly_requests(&database, "2020-01").await.unwrap().get("a"), january);
            assert_eq!(monthly_bytes(&database, "2020-01").await.unwrap().get("a"), january);
            assert_eq!(monthly_requests(&database, "2020-02").await.unwrap()["a"], 1);
        }
    }
}
