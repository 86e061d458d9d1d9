//! Tracks acknowledged writes that the database no longer has, after a failover to a lagging
//! standby, a rollback or the load of an older dump.
//!
//! A loss is noticed either by a front end that had seen one of the writes, or because the backup
//! store has writes that the database lacks. The loss stays on record until the operator settles
//! it, for example by merging the lost writes back.

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

use super::position::{Position, Standing, shipped};
use crate::properties::{self, Property};
use crate::{Database, Migration, Record, Result, Schema};

pub(crate) const TABLE: &str = "lost_writes";
pub(crate) const SCHEMA: Schema =
    Schema { component: "lost-writes", migrations: &[Migration::Tables(&[TABLE])] };

/// What is known about lost writes. All times are from the database's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrites {
    /// The histories in the backup store that contain lost writes, oldest first.
    pub branches: Vec<Branch>,
    /// The time of the newest lost write that a front end had seen.
    pub seen_until: Option<UnixMillis>,
}

/// A history in the backup store from which the database has forked, so that the database lacks its
/// last writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The position of the last backup that the database knew of. Both histories share it.
    pub base: Option<Position>,
    /// The generation in the backup store that holds the branch.
    pub generation: u64,
    /// The position of that generation's last backup.
    pub head: Position,
    /// The front end that wrote the branch to the store.
    #[serde(default)]
    pub writer: Option<String>,
    /// Whether this database was already in uninterrupted use when the branch ended. If so, the
    /// branch must come from a copy of the database that ran at the same time.
    #[serde(default)]
    pub is_concurrent: bool,
}

/// The open and the settled losses. The ledger is an ordinary record and so is backed up, because a
/// restore that precedes the merge must not forget the loss.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    /// The loss that awaits a merge. If there is a backup store, each comparison with the store
    /// replaces the branches.
    pub open: LostWrites,
    /// The loss that the operator has settled last. It is kept so that no new alarm is raised when
    /// another front end reports the same loss later.
    pub settled: LostWrites,
}

impl Record for Ledger {
    const TABLE: &'static str = TABLE;

    fn id(&self) -> String {
        Self::ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl LostWrites {
    /// The time of the newest write that is known to be lost, or `None` if there is none.
    #[must_use]
    pub fn until(&self) -> Option<UnixMillis> {
        self.branches.iter().map(|it| it.head.time).chain(self.seen_until).max()
    }
}

impl Ledger {
    /// The id of the table's only record.
    pub const ID: &str = "ledger";

    fn add_seen(&mut self, time: UnixMillis) {
        if Some(time) > self.settled.until() {
            self.open.seen_until = self.open.seen_until.max(Some(time));
        }
    }

    /// Settles the loss in `handled`. Any further loss that was noticed meanwhile stays open.
    pub fn settle(&mut self, handled: &LostWrites) {
        self.open.branches.retain(|it| !handled.branches.contains(it));
        self.open.seen_until.take_if(|time| Some(*time) <= handled.until());
        self.settled = handled.clone();
    }
}

impl Database {
    async fn change_ledger(&self, change: impl FnOnce(&mut Ledger)) -> Result<()> {
        let mut transaction = self.begin_named(TABLE).await?;
        let before: Ledger = transaction.get(Ledger::ID).await?.unwrap_or_default();
        let mut ledger = before.clone();

        change(&mut ledger);
        if ledger != before {
            transaction.put(&ledger).await?;
        }

        transaction.commit().await
    }

    /// The loss that the operator has yet to settle.
    pub async fn lost_writes(&self) -> Result<Option<LostWrites>> {
        let open = self.get::<Ledger>(Ledger::ID).await?.unwrap_or_default().open;
        Ok(open.until().map(|_| open))
    }

    /// Settles a loss that [`Self::lost_writes`] returned. Any further loss that was noticed
    /// meanwhile stays open.
    pub async fn settle_lost_writes(&self, handled: &LostWrites) -> Result<()> {
        self.change_ledger(|ledger| ledger.settle(handled)).await
    }

    /// Whether the export with this position has writes that are not in this database's history.
    pub async fn lacks(&self, position: &Position) -> Result<bool> {
        Ok(position.standing(&mut self.shared.pool.connection()).await? == Standing::Foreign)
    }

    /// See [`Position::incarnation`].
    pub async fn incarnation(&self) -> Result<String> {
        let connection = &mut self.shared.pool.connection();
        Ok(properties::get(connection, Property::Incarnation).await?.unwrap_or_default())
    }

    /// Whether the journal proves that the database has every write of that export.
    pub async fn retains(&self, position: &Position) -> Result<bool> {
        Ok(position.standing(&mut self.shared.pool.connection()).await? == Standing::Retained)
    }

    /// The positions of this database's last backup and of the backup from which it was restored,
    /// where they exist.
    pub async fn stored_positions(&self) -> Result<Vec<Position>> {
        let connection = &mut self.shared.pool.connection();
        let origin = properties::get(connection, Property::Origin).await?;
        let origin = origin.map(|it| serde_json::from_str(&it)).transpose()?;
        Ok(shipped(connection).await?.into_iter().chain(origin).collect())
    }

    /// Stores the loss that the feed has noticed, if any.
    pub(crate) async fn record_seen_loss(&self) -> Result<()> {
        let Some(time) = self.shared.feed.unrecorded_loss() else { return Ok(()) };
        self.change_ledger(|ledger| ledger.add_seen(time)).await?;
        self.shared.feed.loss_recorded(time);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn branch(base: i64, head: i64) -> Branch {
        let position = |time| json!({ "incarnation": "", "number": time, "time": time, "bound": time, "digest": "" });
        let branch = json!({ "base": position(base), "generation": 1, "head": position(head) });
        serde_json::from_value(branch).unwrap()
    }

    #[test]
    fn a_settled_loss_is_not_raised_again_but_a_later_one_is() {
        let mut ledger = Ledger::default();
        ledger.open.branches.push(branch(10, 20));
        let handled = ledger.open.clone();
        ledger.add_seen(UnixMillis(19));
        ledger.settle(&handled);
        ledger.add_seen(UnixMillis(20));
        assert_eq!(ledger.open.until(), None);
        ledger.add_seen(UnixMillis(21));
        assert_eq!(ledger.open.until(), Some(UnixMillis(21)));
    }

    #[test]
    fn a_loss_during_a_merge_stays_open() {
        let mut ledger = Ledger::default();
        ledger.open.branches.push(branch(10, 20));
        let handled = ledger.open.clone();
        ledger.open.branches.push(branch(30, 40));
        ledger.add_seen(UnixMillis(41));
        ledger.settle(&handled);
        assert_eq!(
            ledger.open,
            LostWrites { branches: vec![branch(30, 40)], seen_until: Some(UnixMillis(41)) }
        );
    }
}
