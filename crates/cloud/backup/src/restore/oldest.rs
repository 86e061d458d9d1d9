//! Finds out whether a store has any backups, and the oldest time to which it can restore.

use casemate_aws_wire::UnixMillis;

use super::Archive;
use crate::catalog::Catalog;
use crate::layout::{BACKUPS, CLAIMS, Stream};
use crate::{Result, Store};

/// How many of a chain's last objects are tried before it counts as unusable.
const HEADERS_MAX: usize = 32;

/// The time of the stream's first full backup that the store still has.
fn first_backup(catalog: &Catalog, stream: &Stream) -> Result<Option<UnixMillis>> {
    for chain in catalog.chains(stream)? {
        let listing = catalog.listing(stream, chain)?;
        let before_gap = Vec::from_iter((0..).map_while(|sequence| listing.get(&sequence)));
        let last = catalog.first_intact(before_gap.into_iter().rev().take(HEADERS_MAX))?;
        if let Some(base) = last.and_then(|it| it.header.base) {
            return Ok(Some(base.time));
        }
    }
    Ok(None)
}

impl Store {
    /// Whether any installation has written backups here. It verifies nothing.
    pub async fn has_backups(&self) -> Result<bool> {
        Ok(!self.folders(BACKUPS).await?.is_empty())
    }

    /// Whether any installation has claimed a generation here. It verifies nothing.
    pub async fn is_claimed(&self) -> Result<bool> {
        Ok(!self.list(CLAIMS).await?.is_empty())
    }
}

impl Archive {
    /// The earliest time at which one generation has a full backup of each of `streams`. Only the
    /// headers are verified.
    pub fn oldest_time(&self, streams: &[&str]) -> Result<Option<UnixMillis>> {
        for generation in self.catalog.generations()? {
            let first = |name: &&str| first_backup(&self.catalog, &Stream::new(generation, name));
            if let Some(times) = streams.iter().map(first).collect::<Result<Option<Vec<_>>>>()? {
                return Ok(times.into_iter().max());
            }
        }
        Ok(None)
    }
}
