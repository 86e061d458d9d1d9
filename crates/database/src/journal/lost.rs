//! Acknowledged writes that the database no longer has, after a failover to a lagging standby, a
//! rollback or the load of an older dump. The record of a loss stays until the operator settles it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::position::{Position, Standing, shipped};
use super::{Change, decode};
use crate::engine::Statement;
use crate::properties::{self, Property};
use crate::{Database, Migration, Record, Result, Schema};

pub(crate) const TABLE: &str = "lost_writes";
pub(crate) const SCHEMA: Schema =
    Schema { component: "lost-writes", migrations: &[Migration::Tables(&[TABLE])] };

const LEDGER_ID: &str = "ledger";
const REVISIONS_PER_READ: usize = 100;

/// What is known of a loss. Times are the database's, in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrites {
    /// What the backup store has of it, oldest first.
    pub branches: Vec<Branch>,
    /// The time of the newest lost write that a front end had seen.
    pub seen_until: Option<i64>,
}

/// A history in the backup store that the database has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The last shipment that the database knew of, which both histories share.
    pub base: Option<Position>,
    /// The newest generation of the store at that time.
    pub generation: u64,
    /// The end of that generation.
    pub head: Position,
    /// The front end that wrote it.
    #[serde(default)]
    pub writer: Option<String>,
    /// Whether the database was in uninterrupted use by then, so that a copy of it must have written.
    #[serde(default)]
    pub is_concurrent: bool,
}

/// A record, so that a restore before the merge does not forget the loss.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Ledger {
    open: LostWrites,
    /// What the operator has settled, so that a second witness of it raises no new alarm.
    settled: LostWrites,
}

impl Record for Ledger {
    const TABLE: &'static str = TABLE;

    fn id(&self) -> String {
        LEDGER_ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl LostWrites {
    /// The time of the newest write that is known to be lost, or `None` if there is none.
    #[must_use]
    pub fn until(&self) -> Option<i64> {
        self.branches.iter().map(|it| it.head.time).chain(self.seen_until).max()
    }
}

impl Ledger {
    fn add_branch(&mut self, branch: Branch) {
        if self.settled.branches.iter().chain(&self.open.branches).all(|it| it.head != branch.head)
        {
            // A branch includes the generations between its base and its head.
            self.open.branches.retain(|it| it.base != branch.base);
            self.open.branches.push(branch);
        }
    }

    fn add_seen(&mut self, time: i64) {
        if Some(time) > self.settled.until() {
            self.open.seen_until = self.open.seen_until.max(Some(time));
        }
    }

    fn settle(&mut self, handled: &LostWrites) {
        self.open.branches.retain(|it| !handled.branches.contains(it));
        self.open.seen_until.take_if(|time| Some(*time) <= handled.until());
        self.settled = handled.clone();
    }
}

impl Database {
    async fn change_ledger(&self, change: impl FnOnce(&mut Ledger)) -> Result<()> {
        let mut transaction = self.begin_for(TABLE).await?;
        let before: Ledger = transaction.get(LEDGER_ID).await?.unwrap_or_default();
        let mut ledger = before.clone();
        change(&mut ledger);
        if ledger != before {
            transaction.put(&ledger).await?;
        }
        transaction.commit().await
    }

    /// The loss that the operator has yet to settle.
    pub async fn lost_writes(&self) -> Result<Option<LostWrites>> {
        let open = self.get::<Ledger>(LEDGER_ID).await?.unwrap_or_default().open;
        Ok(open.until().map(|_| open))
    }

    /// Closes what [`Self::lost_writes`] returned. A loss that was noticed since stays open.
    pub async fn settle_lost_writes(&self, handled: &LostWrites) -> Result<()> {
        self.change_ledger(|ledger| ledger.settle(handled)).await
    }

    /// Whether the export with this position has writes that are not in this database's history.
    pub async fn lacks(&self, position: &Position) -> Result<bool> {
        Ok(position.standing(&mut self.shared.pool.acquire().await?).await? == Standing::Foreign)
    }

    /// See [`Position::incarnation`].
    pub async fn incarnation(&self) -> Result<String> {
        let connection = &mut self.shared.pool.acquire().await?;
        Ok(properties::get(connection, Property::Incarnation).await?.unwrap_or_default())
    }

    /// The [`Position`], as JSON, of its last shipment, or else its restore point.
    pub async fn last_stored(&self) -> Result<Option<String>> {
        let connection = &mut self.shared.pool.acquire().await?;
        let shipped = properties::get(connection, Property::Shipped).await?;
        Ok(shipped.or(properties::get(connection, Property::Origin).await?))
    }

    /// The branch that ends at `head`, the newest export in a backup store, if the database lacks it.
    /// In its own store, a restore that has shipped nothing yet has left that history on purpose.
    pub async fn branch_to(
        &self,
        (generation, head, writer): (u64, Position, Option<String>),
        is_own_store: bool,
    ) -> Result<Option<Branch>> {
        let (shipped, origin) = {
            let connection = &mut self.shared.pool.acquire().await?;
            (shipped(connection).await?, properties::get(connection, Property::Origin).await?)
        };
        let origin: Option<Position> = origin.map(|it| serde_json::from_str(&it)).transpose()?;
        let is_other = head.incarnation != self.incarnation().await?;
        let base = match origin.filter(|_| is_other) {
            Some(_) if is_own_store && shipped.is_none() => return Ok(None),
            Some(origin) if head.precedes(&origin) => return Ok(None),
            Some(origin) if !is_own_store || origin.incarnation == head.incarnation => Some(origin),
            _ => shipped,
        };
        let age = u128::try_from(self.now().await? - head.time).unwrap_or(u128::MAX);
        let is_concurrent = self.continuous_for().is_some_and(|it| it.as_millis() > age);
        let is_lost = self.lacks(&head).await?;
        Ok(is_lost.then_some(Branch { base, generation, head, writer, is_concurrent }))
    }

    /// Records a loss, unless it is known.
    pub async fn record_branch(&self, branch: Branch) -> Result<()> {
        self.change_ledger(|ledger| ledger.add_branch(branch)).await
    }

    /// What [`Self::lost_writes`] would hold after [`Self::record_branch`].
    pub async fn lost_writes_with(&self, branch: Option<Branch>) -> Result<LostWrites> {
        let mut ledger = self.get::<Ledger>(LEDGER_ID).await?.unwrap_or_default();
        branch.into_iter().for_each(|branch| ledger.add_branch(branch));
        Ok(ledger.open)
    }

    /// Stores the loss that the feed has noticed, if any.
    pub(crate) async fn record_seen_loss(&self) -> Result<()> {
        let Some(time) = self.shared.feed.unrecorded_loss() else { return Ok(()) };
        self.change_ledger(|ledger| ledger.add_seen(time)).await?;
        self.shared.feed.loss_recorded(time);
        Ok(())
    }

    /// The tables and ids of the records that were written since the database left the history of
    /// `first_lost`. `None` if the journal no longer reaches back that far.
    pub(crate) async fn written_since_fork(
        &self,
        first_lost: &Position,
    ) -> Result<Option<BTreeSet<(String, String)>>> {
        let mut before = self.journal_head().await?.saturating_add(1);
        let mut written = BTreeSet::new();
        let select = "SELECT revision, records FROM changes WHERE revision < $1 \
                      ORDER BY revision DESC LIMIT $2";
        loop {
            let page = Statement::new(select).integer(before).integer(REVISIONS_PER_READ);
            let rows = self.read(page).await?;
            if rows.is_empty() {
                return Ok(None);
            }
            for row in rows {
                before = row.integer(0)?.unsigned_abs();
                let changes = decode(row.text(1)?)?;
                let time = changes.first().and_then(Change::stamped_time);
                if time.is_some_and(|time| first_lost.may_follow(before, time)) {
                    return Ok(Some(written));
                }
                written.extend(changes.into_iter().map(|it| (it.table, it.id)));
            }
        }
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
        ledger.add_branch(branch(10, 20));
        let handled = ledger.open.clone();
        ledger.add_seen(19);
        ledger.settle(&handled);
        ledger.add_branch(branch(10, 20));
        ledger.add_seen(20);
        assert_eq!(ledger.open.until(), None);
        ledger.add_seen(21);
        assert_eq!(ledger.open.until(), Some(21));
    }

    #[test]
    fn a_loss_during_a_merge_stays_open() {
        let mut ledger = Ledger::default();
        ledger.add_branch(branch(10, 15));
        ledger.add_branch(branch(10, 20));
        let handled = ledger.open.clone();
        assert_eq!(handled.branches, [branch(10, 20)]);
        ledger.add_branch(branch(30, 40));
        ledger.add_seen(41);
        ledger.settle(&handled);
        assert_eq!(
            ledger.open,
            LostWrites { branches: vec![branch(30, 40)], seen_until: Some(41) }
        );
    }
}
