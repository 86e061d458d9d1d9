//! The trail's queue in the database.
//!
//! The events of changes wait here until the trail has them, so that they survive the loss of any
//! front end's disk. The relay adds one record per round. Delivery combines the oldest rounds into
//! a batch, and deletes them once the trail has stored the batch.

use std::io;

use casemate_aws_wire::{Blob, UnixMillis};
use casemate_database::{Database, Migration, Record, Result, Schema};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::{Destination, PendingEvent, gzip};

/// Batches are large, because the trail writes a log file for each account in each batch.
const ROUNDS_PER_BATCH: usize = 1000;
/// The size limit of a batch, before compression. A batch can exceed it by one round.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_ID: &str = "next";

/// The tables of the events that wait for the trail. They are separate from [`crate::SCHEMA`], so
/// that front ends of an earlier release can still open the database.
pub const UNDELIVERED_SCHEMA: Schema = Schema {
    component: "undelivered-events",
    migrations: &[Migration::Tables(&[Round::TABLE, Batch::TABLE])],
};

/// The events of one round of the relay.
#[derive(Serialize, Deserialize)]
pub(crate) struct Round {
    /// `FIRST_EVENT/BYTES`. The id includes the size, so that a batch can be chosen from the ids
    /// alone.
    id: String,
    gzip: Blob,
}

impl Record for Round {
    const TABLE: &'static str = "undelivered_events";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl Round {
    pub(crate) fn new(first_event: &str, lines: &[u8]) -> io::Result<Self> {
        let id = format!("{first_event}/{}", lines.len());
        Ok(Self { id, gzip: gzip::compress(lines)?.into() })
    }
}

/// The rounds of the next delivery. The choice is stored, so that every attempt by any front end
/// writes the same log files. Otherwise a failed attempt would leave files that no digest lists.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    rounds: Vec<String>,
}

impl Record for Batch {
    const TABLE: &'static str = "undelivered_batch";

    fn id(&self) -> String {
        BATCH_ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl Batch {
    /// Takes rounds from the start of the list until the batch is full.
    fn of(mut rounds: Vec<String>) -> Self {
        let mut room = BATCH_BYTES;
        rounds.retain(|id| {
            let bytes = id.rsplit_once('/').and_then(|(_, bytes)| bytes.parse().ok());
            let fits = room > 0;
            room = room.saturating_sub(bytes.unwrap_or(BATCH_BYTES));
            fits
        });
        Self { rounds }
    }

    /// Returns the stored batch, or else chooses and stores a new one. Returns `None` if no round
    /// waits.
    async fn next(database: &Database) -> Result<Option<Self>> {
        let oldest = database.search::<Round>("", "", &[], ROUNDS_PER_BATCH).await?;
        if oldest.is_empty() {
            return Ok(None);
        }

        let mut transaction = database.begin_named(Self::TABLE).await?;
        if let Some(chosen) = transaction.get::<Self>(BATCH_ID).await? {
            return Ok(Some(chosen));
        }

        let batch = Self::of(oldest);
        transaction.put(&batch).await?;
        transaction.commit().await.map(|()| Some(batch))
    }

    /// Deletes the batch and its rounds, unless another front end has already done so.
    async fn delete(&self, database: &Database) -> Result<()> {
        let mut transaction = database.begin_named(Self::TABLE).await?;
        if transaction.get::<Self>(BATCH_ID).await?.as_ref() != Some(self) {
            return Ok(());
        }
        transaction.delete_many::<Round>(&self.rounds).await?;
        transaction.delete::<Self>(BATCH_ID).await?;
        transaction.commit().await
    }
}

/// Returns the times of two events in the database: the oldest that waits for the relay, and the
/// oldest that waits for the trail.
pub async fn oldest_waiting(database: &Database) -> Result<[Option<UnixMillis>; 2]> {
    let pending = database.scan::<PendingEvent>("", 1).await?.pop().map(|it| it.id());
    let round = database.search::<Round>("", "", &[], 1).await?.pop();
    // Both ids begin with an event's order, which is its time in nanoseconds.
    let time = |id: Option<String>| {
        let nanos = i64::from_str_radix(id?.get(..16)?, 16).ok()?;
        Some(UnixMillis(nanos / 1_000_000))
    };
    Ok([pending, round].map(time))
}

/// The committed events that the trail does not have yet.
pub struct UndeliveredEvents {
    /// The database, which must have [`UNDELIVERED_SCHEMA`].
    pub database: Database,
    /// The runtime that runs the database queries.
    pub runtime: Handle,
}

impl UndeliveredEvents {
    fn run<T>(&self, query: impl Future<Output = Result<T>>) -> io::Result<T> {
        self.runtime.block_on(query).map_err(io::Error::other)
    }

    /// Delivers at least the events that are waiting when it is called, and blocks until that is
    /// done.
    pub(crate) fn deliver_to(&self, trail: &dyn Destination) -> io::Result<()> {
        let mut left = self.run(self.database.count::<Round>(""))?;
        while left > 0 {
            let Some(batch) = self.run(Batch::next(&self.database))? else { break };
            let mut rounds = self.run(self.database.get_many::<Round>(&batch.rounds))?;
            // Another front end may have delivered and deleted the batch between two queries.
            if self.run(self.database.get::<Batch>(BATCH_ID))?.as_ref() != Some(&batch) {
                left = left.saturating_sub(rounds.len());
                continue;
            }

            rounds.sort_by(|one, other| one.id.cmp(&other.id));
            let mut lines = Vec::new();
            for round in &rounds {
                lines.extend(gzip::decompress(&round.gzip)?);
            }

            trail.deliver(Round::TABLE, &gzip::compress(&lines)?)?;
            self.run(batch.delete(&self.database))?;
            left = left.saturating_sub(rounds.len());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH_BYTES, Batch};

    #[test]
    fn a_batch_ends_with_the_round_that_fills_it() {
        let taken = |sizes: &[usize]| {
            Batch::of(sizes.iter().map(|bytes| format!("event/{bytes}")).collect()).rounds.len()
        };
        assert_eq!(taken(&[1, 2, 3]), 3);
        assert_eq!(taken(&[1, BATCH_BYTES, 3]), 2);
        assert_eq!(taken(&[2 * BATCH_BYTES, 1]), 1);
    }
}
