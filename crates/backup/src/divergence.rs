//! Notices that the store holds writes which the database lacks.

use std::time::Duration;

use casemate_database::{Branch, Database};

use crate::catalog::Catalog;
use crate::layout::METADATA;
use crate::{Result, Status};

/// How long ago a shipper last found the store to hold the database's history, if that is known.
pub async fn metadata_lag(database: &Database) -> Option<Duration> {
    let streams = Status::read(database).await.ok()??.streams;
    Duration::try_from_secs_f64(streams.iter().find(|it| it.name == METADATA)?.lag_seconds).ok()
}

/// The store's newest history, if the database lacks it.
pub(crate) fn lost_branch(
    catalog: &Catalog,
    database: &Database,
    is_own_store: bool,
) -> Result<Option<Branch>> {
    let Some(tip) = catalog.tips(METADATA, u64::MAX, 1)?.pop() else { return Ok(None) };
    let end = (tip.generation, serde_json::from_str(&tip.cursor)?, tip.writer);
    Ok(catalog.runtime.block_on(database.branch_to(end, is_own_store))?)
}

/// Records the loss in the database, if there is one. It must precede each term of shipping,
/// because the next shipment replaces the database's record of the last shared one.
pub(crate) fn detect(catalog: &Catalog, database: &Database) -> Result<()> {
    let Some(branch) = lost_branch(catalog, database, true)? else { return Ok(()) };
    Ok(catalog.runtime.block_on(database.record_branch(branch))?)
}
