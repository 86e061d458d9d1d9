//! Detects front ends that may have lost events.
//!
//! A front end holds recent events in memory. So it keeps a record in the database while it runs,
//! and removes the record when it shuts down cleanly. A record that outlives its process shows that
//! the front end crashed or lost its machine.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Record, Result};
use serde::{Deserialize, Serialize};

use crate::PendingEvent;

const LEASE_TERM: Duration = Duration::from_secs(90);

/// One run of a front end, from its start to its exit.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The front end's name, which is unique among the running front ends.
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

    /// Renews this run's lease and ensures that its record exists. Returns the other runs that have
    /// ended without calling [`Self::remove`].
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

    /// Deletes this run's record and commits `events` in the same transaction. Does nothing if
    /// another front end has already deleted the record.
    pub async fn remove(&self, database: &Database, events: &[PendingEvent]) -> Result<()> {
        let mut transaction = database.begin_named(Self::TABLE).await?;
        if transaction.get::<Self>(&self.id()).await?.is_none() {
            return Ok(());
        }
        transaction.delete::<Self>(&self.id()).await?;
        PendingEvent::commit(transaction, events).await
    }
}
