//! Tracks the oldest time that the backup store can restore. If that time advances into the
//! retention period, something other than retention has deleted backups, and `status` reports the
//! loss.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_backup::{Archive, FILES, METADATA, Store, StoreConfig, own_generation};
use casemate_database::Database;
use casemate_health::observation::{Phase, Restorable, Stream};
use casemate_installation::backup::shipper::READING_REQUEST;
use casemate_installation::error::Result;
use casemate_installation::recovery_key;
use serde::{Deserialize, Serialize};

use crate::monitor::Monitor;
use crate::sources::Sources;

/// The database note with the last [`Reading`].
const READING: &str = "backup/oldest";
/// The database note with the period whose backups were lost, until the operator acknowledges it.
const ERASED: &str = "backup/erased";
/// The streams that every restore needs.
const STREAMS: [&str; 3] = [FILES, METADATA, "service-1"];
const DAY: Duration = Duration::from_hours(24);
const INTERVAL: Duration = Duration::from_hours(8);

/// One reading of the store. `time` is when it was taken, by the database's clock, and `oldest` is
/// the oldest restorable time.
#[derive(Serialize, Deserialize)]
struct Reading {
    time: UnixMillis,
    oldest: UnixMillis,
    url: String,
    retention_days: u16,
    generation: Option<u64>,
}

impl Reading {
    /// Whether the oldest restorable time has advanced further since `last` than retention
    /// explains. Retention always keeps one backup from before its period.
    fn has_lost_since(&self, last: &Self) -> bool {
        let may_expire = |days: u16| days > 0 && self.oldest <= self.time - DAY * days.into();
        self.url == last.url
            && self.oldest > last.oldest
            && !may_expire(self.retention_days)
            && !may_expire(last.retention_days)
    }
}

/// Clears the record of lost backups. Returns whether there was one.
pub async fn acknowledge_loss(database: &Database) -> Result<bool> {
    let was_lost = database.note(ERASED).await?.is_some();
    Ok(database.set_note(ERASED, None).await.map(|()| was_lost)?)
}

fn read_store(sources: &Sources, config: &StoreConfig, last: Option<&Reading>) -> Result<()> {
    let time = sources.runtime.block_on(sources.database.now())?;
    let generation = sources.runtime.block_on(own_generation(&sources.database))?;
    let signer =
        recovery_key::identity_of(&sources.installation.credentials.backup_keys()?).signer();
    let archive = Archive::new(Store::open(config)?, sources.runtime.clone(), signer, &[])?;
    let oldest = archive.oldest_time(&STREAMS)?.ok_or("the store has no complete backup")?;

    let next = Reading {
        time,
        oldest,
        url: config.url.clone(),
        retention_days: config.retention_days,
        generation,
    };

    if let Some(last) = last.filter(|last| next.has_lost_since(last)) {
        let earlier: Option<(UnixMillis, UnixMillis)> = sources.note(ERASED)?;
        sources.set_note(ERASED, &(earlier.map_or(last.oldest, |(from, _)| from), oldest))?;
    }
    sources.set_note(READING, &next)
}

pub(crate) fn poll(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Some(config) = &sources.store else { return Ok(()) };
    let seen = monitor.observe();
    let last = sources.note::<Reading>(READING)?;
    let now = sources.runtime.block_on(sources.database.now())?;

    // The store is read once after this front end's start, then every `INTERVAL`, and whenever the
    // shipper has asked for it.
    let period = Duration::from_secs(seen.age(seen.started).try_into().unwrap_or(0)).min(INTERVAL);
    let since = sources
        .note::<UnixMillis>(READING_REQUEST)?
        .filter(|it| *it <= now)
        .max(Some(now - period));

    // A new generation also triggers a reading. If the store was erased, the shipper can begin a
    // new generation without noticing that any backup is missing.
    let generation = sources.runtime.block_on(own_generation(&sources.database))?;
    let is_due = last
        .as_ref()
        .is_none_or(|it| Some(it.time) < since || it.time > now || it.generation != generation);

    let is_shipped = |name: &&str| {
        seen.backup.iter().filter_map(|it| it.streams.get(*name)).any(Stream::is_current)
    };
    let must_read = is_due && seen.phase == Phase::Serving && STREAMS.iter().all(is_shipped);
    let result = if must_read { read_store(sources, config, last.as_ref()) } else { Ok(()) };

    let oldest = sources.note::<Reading>(READING)?.filter(|it| it.url == config.url);
    let restorable =
        Restorable { oldest: oldest.map(|it| it.oldest), erased: sources.note(ERASED)? };
    monitor.update(|seen| seen.restorable = restorable);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_advance_that_retention_cannot_explain_is_a_loss() {
        let reading = |age_days: u32, retention_days| Reading {
            time: UnixMillis::EPOCH,
            oldest: UnixMillis::EPOCH - DAY * age_days,
            url: String::new(),
            retention_days,
            generation: None,
        };
        assert!(reading(29, 30).has_lost_since(&reading(31, 30)));
        assert!(reading(400, 0).has_lost_since(&reading(401, 0)));
        assert!(!reading(30, 30).has_lost_since(&reading(31, 30)));
        assert!(!reading(3, 30).has_lost_since(&reading(3, 30)));
        assert!(!reading(7, 30).has_lost_since(&reading(8, 7)), "the period was lengthened");
        assert!(!reading(7, 7).has_lost_since(&reading(31, 30)), "the period was shortened");
        assert!(!Reading { url: "new".into(), ..reading(0, 30) }.has_lost_since(&reading(31, 30)));
    }
}
