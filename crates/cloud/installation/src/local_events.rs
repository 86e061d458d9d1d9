//! Tracks the front ends whose disks may hold events that have not reached any store.
//!
//! A front end is listed from its start until it stops with all its events sent, so a front end
//! that crashed stays listed. Each entry is a long lease in the database.

use std::time::Duration;

use casemate_database::{Database, Result};

const PREFIX: &str = "local-events/";
/// How long a front end that never returns stays on the list.
const TERM: Duration = Duration::from_hours(30 * 24);
const RENEWAL: Duration = Duration::from_hours(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Returns the name and the event directory of each listed front end.
pub async fn list(database: &Database) -> Result<Vec<(String, String)>> {
    database.leases(PREFIX).await
}

/// One front end's entry in the list.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) database: Database,
    pub(crate) front_end: String,
    pub(crate) directory: String,
}

impl Entry {
    pub(crate) async fn keep_renewing(self) {
        loop {
            let renewal = self.database.announce(PREFIX, &self.front_end, &self.directory, TERM);
            let pause = if renewal.await.is_ok() { RENEWAL } else { RETRY_PAUSE };
            tokio::time::sleep(pause).await;
        }
    }

    pub(crate) async fn remove(&self) -> Result<()> {
        self.database.release_lease(&format!("{PREFIX}{}", self.front_end), &self.directory).await
    }
}
