//! The part of the event history that holds successful changes. Unlike the batches of other events,
//! these are ordinary database records, so backups include them.

use casemate_aws_wire::{AccountId, Blob, UnixSeconds};
use casemate_database::{Database, HistoryBatch, Record, Result};
use serde::{Deserialize, Serialize};

use super::quota;

/// Ids hold the time as a countdown to this second, so that an account's newest batch sorts first.
const LAST_SECOND: i64 = 9_999_999_999;
/// The bytes that a row and its index entries occupy in addition to the compressed events.
const ROW_BYTES: usize = 300;
const IDS_PER_QUERY: usize = 5000;
const ROWS_PER_DELETE: usize = 200;

/// A compressed batch of one account's changes from one second.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeBatch {
    /// `ACCOUNT/COUNTDOWN/NUMBER/BYTES`. The id includes the time and the size, so that pruning can
    /// decide from the ids alone.
    id: String,
    account: AccountId,
    pub(super) second: UnixSeconds,
    pub(super) gzip: Blob,
}

impl Record for ChangeBatch {
    const TABLE: &'static str = "change_events";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

/// Returns the prefix of the ids of an account's batches from `second`. A scan that starts at this
/// prefix finds the batches of that second, and then the older ones.
pub(super) fn id_prefix(account: &AccountId, second: UnixSeconds) -> String {
    format!("{account}/{:010}", LAST_SECOND - second.0.clamp(0, LAST_SECOND))
}

/// Extracts a batch's second and size from its id.
fn parse_id(id: &str) -> Option<(UnixSeconds, i64)> {
    let [_, countdown, _, bytes] = id.split('/').collect::<Vec<_>>()[..] else { return None };
    let second = UnixSeconds(LAST_SECOND - countdown.parse::<i64>().ok()?);
    Some((second, bytes.parse().ok()?))
}

impl From<HistoryBatch> for ChangeBatch {
    fn from(HistoryBatch { account, second, id, bytes, .. }: HistoryBatch) -> Self {
        let size = bytes.len() * 4 / 3 + ROW_BYTES;
        let id = format!("{}/{id:016x}/{size}", id_prefix(&account, second));
        Self { id, account, second, gzip: bytes.into() }
    }
}

/// Calls `visit` with the id, second and size of each batch of an account, newest first.
async fn walk(
    database: &Database,
    account: &AccountId,
    mut visit: impl FnMut(&str, UnixSeconds, i64) + Send,
) -> Result<()> {
    let mut after = String::new();
    loop {
        let mut ids = database.search::<ChangeBatch>(account, &after, &[], IDS_PER_QUERY).await?;
        for id in &ids {
            if let Some((second, bytes)) = parse_id(id) {
                visit(id, second, bytes);
            }
        }
        if ids.len() < IDS_PER_QUERY {
            return Ok(());
        }
        after = ids.pop().unwrap_or_default();
    }
}

/// Deletes the batches from before `first_second`. If the rest exceeds `budget` bytes, also deletes
/// the oldest batches of each account that exceeds its share.
pub(super) async fn prune(
    database: &Database,
    budget: i64,
    first_second: UnixSeconds,
) -> Result<()> {
    // Measure each account. `ACCOUNT/~` sorts after all of an account's ids, so the next scan finds
    // the next account.
    let (mut accounts, mut after) = (Vec::new(), String::new());
    while let Some(batch) = database.scan::<ChangeBatch>(&after, 1).await?.pop() {
        let (mut total, mut has_expired) = (0, false);
        let measure = |_: &str, second, bytes| {
            if second < first_second {
                has_expired = true;
            } else {
                total += bytes;
            }
        };
        walk(database, &batch.account, measure).await?;
        after = format!("{}/~", batch.account).max(batch.id);
        accounts.push((batch.account, total, has_expired));
    }

    let share = quota::share(accounts.iter().map(|(_, total, _)| *total).collect(), budget);
    for (account, total, has_expired) in accounts {
        if total <= share && !has_expired {
            continue;
        }

        let (mut seen, mut evicted) = (0, Vec::new());
        let select = |id: &str, second, bytes| {
            seen += bytes;
            if seen > share || second < first_second {
                evicted.push(id.to_owned());
            }
        };
        walk(database, &account, select).await?;

        for ids in evicted.rchunks(ROWS_PER_DELETE) {
            let mut transaction = database.begin_named(ChangeBatch::TABLE).await?;
            transaction.delete_many::<ChangeBatch>(ids).await?;
            transaction.commit().await?;
        }
    }
    Ok(())
}
