//! Positions, which identify the snapshot of an export by its place in the journal. The database
//! also stores the position up to which it has been *shipped*, that is, written to the backup
//! store.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_aws_wire::{UnixMillis, ids};
use casemate_crypto::digest::sha256;
use serde::{Deserialize, Serialize};

use super::{Change, decode, latest};
use crate::engine::{Connection, Purpose, Statement};
use crate::locks::Exclude;
use crate::properties::{self, Property};
use crate::{Database, EngineError, Result};

/// Identifies the snapshot from which an export was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// A random id of the database. It is generated when the database is created, and again when a
    /// backup is imported into it.
    pub incarnation: String,
    /// The snapshot has all writes up to this revision, and perhaps some later ones.
    pub number: u64,
    /// The database's clock at the snapshot.
    pub time: UnixMillis,
    /// The snapshot has no write after this revision.
    bound: u64,
    /// A digest of the revisions `number` and `bound`. A history in which both revisions match the
    /// digest has every write of the snapshot.
    digest: String,
}

/// How far the journal has been shipped.
#[derive(Clone, Debug)]
pub struct Shipping {
    /// The latest revision.
    pub latest: u64,
    /// What [`Database::mark_shipped`] last recorded.
    pub shipped: Option<Position>,
    /// The age of the oldest write that is not shipped, or zero.
    pub lag: Duration,
}

/// How a position relates to a database's journal.
#[derive(PartialEq)]
pub(crate) enum Standing {
    /// The position is in the database's history, and the journal still has its revisions.
    Retained,
    /// The journal no longer has the position's revisions, so it can prove nothing.
    Pruned,
    /// The position belongs to another database or another history.
    Foreign,
}

/// The JSON list of a revision's changes, or `None` if the journal does not have the revision.
pub(super) async fn records(connection: &mut Connection, revision: u64) -> Result<Option<String>> {
    let select = Statement::new("SELECT records FROM changes WHERE revision = $1");
    let row = connection.fetch(select.integer(revision)).await?.pop();
    row.map(|row| row.text(0).map(String::from)).transpose()
}

fn digest(number: Option<String>, bound: Option<String>) -> Option<String> {
    Some(BASE64_STANDARD.encode(sha256(&[number?.as_bytes(), bound?.as_bytes()])))
}

impl Position {
    /// Whether this snapshot is no later than `other`. The answer is meaningful only if both
    /// positions are of the same history.
    #[must_use]
    pub fn precedes(&self, other: &Self) -> bool {
        self.incarnation == other.incarnation
            && self.number <= other.number
            && self.time <= other.time
    }

    /// Whether a revision with this number and time may precede this snapshot, which is of another
    /// history. If so, the two histories may share the revision.
    pub(crate) fn may_follow(&self, revision: u64, time: UnixMillis) -> bool {
        revision < self.bound && time <= self.time
    }

    pub(crate) async fn standing(&self, connection: &mut Connection) -> Result<Standing> {
        let incarnation = properties::get(connection, Property::Incarnation).await?;
        if incarnation.as_ref() != Some(&self.incarnation)
            || latest(connection).await?.unsigned_abs() < self.bound
        {
            return Ok(Standing::Foreign);
        }

        let first = records(connection, self.number).await?;
        Ok(match digest(first, records(connection, self.bound).await?) {
            None => Standing::Pruned,
            Some(digest) if digest == self.digest => Standing::Retained,
            Some(_) => Standing::Foreign,
        })
    }
}

impl Database {
    pub(crate) async fn ensure_incarnation(&self) -> Result<()> {
        let mut connection = self.shared.pool.connection();
        if properties::get(&mut connection, Property::Incarnation).await?.is_some() {
            return Ok(());
        }

        // Another process may be doing the same, so the check is repeated under the lock.
        let mut writer = self.writer(Purpose::Write, Exclude::Numbering).await?;
        if properties::get(&mut writer.connection, Property::Incarnation).await?.is_none() {
            properties::set(&mut writer.connection, Property::Incarnation, &ids::hex("", 32))
                .await?;
        }
        self.commit(&mut writer).await
    }

    /// The position of the snapshot that `snapshot` reads.
    pub(crate) async fn position(&self, snapshot: &mut Connection) -> Result<Position> {
        let missing = || EngineError::NoRow;
        let number = latest(snapshot).await?.unsigned_abs();
        let time = snapshot.now().await?;
        let incarnation =
            properties::get(snapshot, Property::Incarnation).await?.ok_or_else(missing)?;

        // The snapshot may contain unnumbered writes. Numbering them now gives the bound.
        let bound = self.journal_head().await?;
        let last = records(&mut self.shared.pool.connection(), bound).await?;
        // The snapshot is read last, so that this fails if a failover has replaced the connections
        // meanwhile.
        let digest = digest(records(snapshot, number).await?, last).ok_or_else(missing)?;
        Ok(Position { incarnation, number, time, bound, digest })
    }

    /// Records that the export with this position is in the backup store. A position that is not
    /// in this database's history is ignored.
    pub async fn mark_shipped(&self, position: &Position) -> Result<()> {
        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
        if position.standing(&mut writer.connection).await? == Standing::Foreign {
            return writer.connection.rollback().await;
        }

        let value = serde_json::to_string(position)?;
        properties::set(&mut writer.connection, Property::Shipped, &value).await?;
        self.commit(&mut writer).await
    }

    /// Whether all writes up to revision `number`, as returned by [`Self::journal_head`], are in
    /// the backup store.
    pub async fn has_shipped(&self, number: u64) -> Result<bool> {
        let shipped = shipped(&mut self.shared.pool.connection()).await?;
        Ok(shipped.is_some_and(|shipped| shipped.number >= number))
    }

    /// How far the journal has been shipped.
    pub async fn shipping(&self) -> Result<Shipping> {
        let connection = &mut self.shared.pool.connection();
        let shipped = shipped(connection).await?;
        let latest = latest(connection).await?.unsigned_abs();

        let mut lag = 0;
        if let Some(shipped) = shipped.as_ref().filter(|shipped| shipped.number < latest) {
            let oldest = records(connection, shipped.number + 1).await?;
            let oldest = decode(oldest.as_deref().unwrap_or("[]"))?;
            let since = oldest.first().and_then(Change::stamped_time).unwrap_or(shipped.time);
            lag = u64::try_from(connection.now().await?.millis_since(since)).unwrap_or(0);
        }
        Ok(Shipping { latest, shipped, lag: Duration::from_millis(lag) })
    }
}

pub(super) async fn shipped(connection: &mut Connection) -> Result<Option<Position>> {
    let value = properties::get(connection, Property::Shipped).await?;
    Ok(value.map(|value| serde_json::from_str(&value)).transpose()?)
}
