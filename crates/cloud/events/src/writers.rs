//! The front ends that hold events in memory. One that ends without removing its record has
//! crashed, or was lost with its machine, and may have taken events with it.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Record, Result};
use serde::{Deserialize, Serialize};

use crate::PendingEvent;

const LEASE_TERM: Duration = Duration::from_secs(90);

/// One run of a front end.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The front end. No two that run have the same name.
    pub name: String,
    /// When the run began.
    pub started: UnixMillis,
}

impl Record for Writer {
    const TABLE: &'static str = "event_writers";

    fn id(&self) -> String {
        format!("{}/{}", self.name, self.started)
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl Writer {
    /// How often a front end must call [`Self::renew`].
    pub const RENEWAL: Duration = Duration::from_secs(30);

    fn lease(&self) -> String {
        format!("event-writer/{}", self.name)
    }

    /// Shows that this run continues, and returns the runs that ended without [`Self::remove`].
    pub async fn renew(&self, database: &Database) -> Result<Vec<Self>> {
        database.acquire_lease(&self.lease(), &self.name, LEASE_TERM).await?;
        let (known, mut ended) = (database.all::<Self>().await?, Vec::new());
        if !known.contains(self) {
            database.put_named(Self::TABLE, self).await?;
        }
        for other in known.into_iter().filter(|other| other != self) {
            if other.name == self.name {
                ended.push(other);
            } else if database.lease_holder(&other.lease()).await?.is_none() {
                database.release_lease(&other.lease(), &other.name).await?;
                ended.push(other);
            }
        }
        Ok(ended)
    }

    /// Replaces the record with `events`, unless another front end has already done so.
    pub async fn remove(&self, database: &Database, events: &[PendingEvent]) -> Result<()> {
        let mut transaction = database.begin_named(Self::TABLE).await?;
        if transaction.get::<Self>(&self.id()).await?.is_none() {
            return Ok(());
        }
        transaction.delete::<Self>(&self.id()).await?;
        PendingEvent::commit(transaction, events).await
    }
}
