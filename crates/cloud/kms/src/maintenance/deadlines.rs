//! Periodically repairs the `Deadline` and `RefusedCall` tables.
//!
//! Release 0.6 changes keys without updating these tables, so records can be missing or outdated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Result, UnixMillis};
use casemate_database::{Database, Record as _};
use casemate_events::tasks;

use crate::at_risk::{OWNERS_NOTICE, PAGE, with_keys};
use crate::model::DAY;
use crate::model::deadline::{Deadline, Hint, RefusedCall};
use crate::model::key::Key;
use crate::model::records::Timer;
use crate::state::Kms;

const PAUSE: Duration = Duration::from_secs(6 * 3600);

impl Kms {
    pub(super) async fn keep_repairing_deadlines(self: Arc<Self>) {
        loop {
            let result = repair(&self.database).await;
            tasks::note("check the deadlines of keys", &result);
            tokio::time::sleep(tasks::pause(&result, PAUSE)).await;
        }
    }
}

/// Removes outdated records, and adds the missing deadlines that the console will soon show.
async fn repair(database: &Database) -> Result<()> {
    remove_outdated::<Deadline>(database).await?;
    remove_outdated::<RefusedCall>(database).await?;

    let mut after = String::new();
    let horizon = UnixMillis::now() + OWNERS_NOTICE + DAY;
    loop {
        let mut timers = database.page::<Timer>("", &after, PAGE).await?;
        timers.retain(|it| it.due <= horizon);
        let Some(last) = timers.last() else { return Ok(()) };
        after = last.id();

        let ids = Vec::from_iter(timers.into_iter().map(|it| it.key));
        let keys = database.get_many::<Key>(&ids).await?;
        let mut missing = Vec::from_iter(keys.iter().filter_map(Deadline::of));

        let ids = Vec::from_iter(missing.iter().map(Deadline::id));
        let stored = database.get_many::<Deadline>(&ids).await?;
        let stored = BTreeSet::from_iter(stored.iter().map(Deadline::id));
        missing.retain(|it| !stored.contains(&it.id()));

        if !missing.is_empty() {
            let mut tx = database.begin().await?;
            tx.put_many(&missing).await?;
            tx.commit().await?;
        }
    }
}

/// Deletes the records of type `H` that no longer agree with their keys.
async fn remove_outdated<H: Hint>(database: &Database) -> Result<()> {
    let mut after = String::new();
    loop {
        let page = database.scan::<H>(&after, PAGE).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = last.id();

        let mut outdated = BTreeSet::from_iter(page.iter().map(H::id));
        for (hint, _) in with_keys(database, page).await? {
            outdated.remove(&hint.id());
        }

        // The page was read without a lock, so each record is checked again before it is deleted.
        for id in outdated {
            let mut tx = database.begin().await?;
            let Some(hint) = tx.get::<H>(&id).await? else { continue };
            if !tx.get::<Key>(hint.key()).await?.is_some_and(|key| hint.is_valid_for(&key)) {
                tx.delete::<H>(&id).await?;
                tx.commit().await?;
            }
        }
    }
}
