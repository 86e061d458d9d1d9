//! The status of the backup, above all how far each stream is behind. The front end that ships
//! publishes the status in the database, so that every front end can read it.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_database::Database;
use serde::{Deserialize, Serialize};

use crate::layout::{METADATA, Place};
use crate::object::fingerprint;
use crate::{Error, OtherStores, Result};

const NOTE: &str = "backup/status";

/// The state of continuous backup.
#[derive(Clone, Debug)]
pub struct Status {
    /// The state of `files`, of `metadata`, and of each cluster that can be backed up.
    pub streams: Vec<StreamStatus>,
    /// Describes another installation that writes to the same store.
    pub second_writer: Option<String>,
    /// Other stores that may hold writes of this installation.
    pub other_stores: OtherStores,
    /// A failure that concerns all streams.
    pub error: Option<String>,
    /// Why the last deletion of expired backups failed.
    pub retention_failure: Option<String>,
    /// Whether the store still returns what was written to it.
    pub read_back: ReadBack,
}

/// The result of reading the newest backup back from the store. Times are from the database's
/// clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReadBack {
    /// When every stream was last found intact.
    pub completed: Option<UnixMillis>,
    /// Why the latest pass did not complete, if it did not.
    pub failure: Option<String>,
    /// When a pass last found an unusable object, and a description of that object.
    pub damage: Option<(UnixMillis, String)>,
}

impl ReadBack {
    /// Takes over the result of a later pass. Earlier times of completion and damage are kept if
    /// that pass has none.
    pub(crate) fn update(&mut self, pass: Self) {
        self.completed = pass.completed.or(self.completed);
        (self.failure, self.damage) = (pass.failure, pass.damage.or_else(|| self.damage.take()));
    }
}

/// The state of one stream.
#[derive(Clone, Debug)]
pub struct StreamStatus {
    /// `files`, `metadata` or a cluster's id.
    pub name: String,
    /// The store holds every write that is older than this. Infinite before the first backup.
    pub lag_seconds: f64,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// Why the stream's full backup has not been renewed in time, if it has not.
    pub overdue: Option<String>,
    recipient: Option<String>,
}

impl StreamStatus {
    /// Whether the stream's newest backup is known to be encrypted for a recovery key other than
    /// `public_key`.
    #[must_use]
    pub fn needs_other_key(&self, public_key: &[u8]) -> bool {
        self.recipient.as_ref().is_some_and(|it| *it != fingerprint(public_key))
    }
}

/// The status in the form in which it is stored, as JSON in a note of the database.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) streams: BTreeMap<String, PublishedStream>,
    pub(crate) second_writer: Option<String>,
    /// Absent if a front end of release 0.7.0 has published the status.
    #[serde(default)]
    pub(crate) other_stores: OtherStores,
    #[serde(default)]
    pub(crate) read_back: ReadBack,
    #[serde(default)]
    pub(crate) retention_failure: Option<String>,
    pub(crate) error: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct PublishedStream {
    /// The store has every write before this time. It is a time of the database's clock, and not a
    /// lag, so that the lag keeps growing while no front end ships.
    pub(crate) confirmed: Option<UnixMillis>,
    /// The generation and place of the newest restore point. The next front end that ships checks
    /// that the store still has this point.
    #[serde(default)]
    pub(crate) stored: Option<(u64, Place)>,
    /// The fingerprint of a recovery key that is needed to restore this point. Release 0.7.0 does
    /// not publish it.
    #[serde(default)]
    pub(crate) recipient: Option<String>,
    #[serde(default)]
    pub(crate) overdue: Option<String>,
    pub(crate) error: Option<String>,
}

impl Published {
    pub(crate) async fn read(database: &Database) -> Result<Option<Self>> {
        Ok(database.note(NOTE).await?.and_then(|text| serde_json::from_str(&text).ok()))
    }

    pub(crate) async fn write(&self, database: &Database) -> Result<()> {
        Ok(database.set_note(NOTE, Some(&serde_json::to_string(self)?)).await?)
    }
}

impl Status {
    /// Whether the shipper stands still because its credentials are older than the store's.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.error == Some(Error::Retired.to_string())
    }

    /// Explains why the backup cannot be relied on yet, or returns `None` if it can.
    ///
    /// The store must have every write to `streams` that is older than `age`, and no failure,
    /// second writer or move may be known. With `read_since`, a read-back must also have completed
    /// since that time.
    #[must_use]
    pub fn obstacle(
        &self,
        streams: &[String],
        age: Duration,
        read_since: Option<UnixMillis>,
    ) -> Option<String> {
        let behind = streams.iter().filter_map(|name| {
            match self.streams.iter().find(|it| it.name == *name) {
                Some(StreamStatus { error: Some(error), .. }) => Some(format!("{name}: {error}")),
                Some(stream) if stream.lag_seconds < age.as_secs_f64() => None,
                _ => Some(format!("{name} has not been shipped")),
            }
        });

        let ReadBack { completed, failure, .. } = &self.read_back;
        let unread = (*completed < read_since)
            .then(|| failure.clone().unwrap_or_else(|| "the backup has not been read back".into()));

        let moved =
            self.other_stores.moved_to.iter().map(|it| format!("the store has moved to {it}"));
        let general = self.error.iter().chain(&self.second_writer).cloned().chain(moved);
        general.chain(behind).chain(unread).reduce(|all, next| format!("{all}; {next}"))
    }

    /// Reads the published status. Returns `None` if no front end has shipped from this database.
    pub async fn read(database: &Database) -> Result<Option<Self>> {
        let Some(published) = Published::read(database).await? else { return Ok(None) };
        let Published { streams, second_writer, other_stores, error, read_back, retention_failure } =
            published;

        let now = database.now().await?;
        let streams = streams.into_iter().map(|(name, stream)| StreamStatus {
            name,
            lag_seconds: stream
                .confirmed
                .map_or(f64::INFINITY, |it| now.abs_diff(it).as_millis() as f64 / 1e3),
            error: stream.error,
            overdue: stream.overdue,
            recipient: stream.recipient,
        });

        let streams = streams.collect();
        Ok(Some(Self { streams, second_writer, other_stores, error, retention_failure, read_back }))
    }
}

/// How long ago a shipper last confirmed that the store holds the database's history.
///
/// Returns `None` if that is unknown, or if another store may have later writes.
pub async fn metadata_lag(database: &Database) -> Option<Duration> {
    let status = Status::read(database).await.ok()?;
    let streams = status.filter(|it| it.other_stores == OtherStores::default())?.streams;
    Duration::try_from_secs_f64(streams.iter().find(|it| it.name == METADATA)?.lag_seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_is_absent_behind_unread_or_contested_is_an_obstacle() {
        let mut status = Status {
            streams: vec![StreamStatus {
                name: "a".into(),
                lag_seconds: 2.0,
                error: None,
                overdue: None,
                recipient: None,
            }],
            second_writer: None,
            other_stores: OtherStores::default(),
            error: None,
            retention_failure: None,
            read_back: ReadBack { completed: Some(UnixMillis(10)), ..ReadBack::default() },
        };

        let passes = |status: &Status, stream: &str, age, since| {
            status.obstacle(&[stream.into()], Duration::from_secs(age), since).is_none()
        };
        assert!(passes(&status, "a", 3, None) && passes(&status, "a", 3, Some(UnixMillis(9))));
        assert!(!passes(&status, "b", 3, None));
        assert!(!passes(&status, "a", 1, None));
        assert!(!passes(&status, "a", 3, Some(UnixMillis(11))));
        status.second_writer = Some("another".into());
        assert!(!passes(&status, "a", 3, None));
    }
}
