//! Lists the front ends whose disks may have events that no store has.
//!
//! A front end is on the list from its start until it stops with all its events sent, so the list
//! also has those that crashed.

use std::time::Duration;

use casemate_database::{Database, Result};

const PREFIX: &str = "local-events/";
/// How long a front end that never returns stays on the list.
const TERM: Duration = Duration::from_hours(30 * 24);
const RENEWAL: Duration = Duration::from_hours(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The name of each such front end, and its event directory.
pub async fn list(database: &Database) -> Result<Vec<(String, String)>> {
    database.leases(PREFIX).await
}

/// One front end's entry.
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
