//! Notices that the store holds writes which the database lacks.

use std::time::Duration;

use casemate_database::Database;

use crate::catalog::Catalog;
use crate::layout::{METADATA, Stream};
use crate::{Result, Status};

/// How long ago a shipper last found the store to hold the database's history, if that is known.
pub async fn metadata_lag(database: &Database) -> Option<Duration> {
    let streams = Status::read(database).await.ok()??.streams;
    Duration::try_from_secs_f64(streams.iter().find(|it| it.name == METADATA)?.lag_seconds).ok()
}

/// The cursor of the newest intact restore point of a generation's metadata.
fn newest_cursor(catalog: &Catalog, generation: u64) -> Result<Option<String>> {
    let stream = Stream::new(generation, METADATA);
    for chain in catalog.chains(&stream)?.into_iter().rev() {
        for object in catalog.listing(&stream, chain)?.values().rev() {
            // Each header repeats the cursor of its chain's newest restore point.
            match catalog.header(object)?.map(|it| it.header.cursor) {
                Ok(Some(cursor)) => return Ok(Some(cursor)),
                Ok(None) => break,
                Err(_) => {}
            }
        }
    }
    Ok(None)
}

/// Records the loss in the database, if there is one. It must precede each term of shipping,
/// because the next shipment replaces the database's record of the last shared one.
pub(crate) fn detect(catalog: &Catalog, database: &Database) -> Result<()> {
    for generation in catalog.generations()?.into_iter().rev() {
        if let Some(cursor) = newest_cursor(catalog, generation)? {
            let compared = database.compare_with_store(generation, serde_json::from_str(&cursor)?);
            return Ok(catalog.runtime.block_on(compared)?);
        }
    }
    Ok(())
}
