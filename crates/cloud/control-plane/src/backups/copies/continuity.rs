//! Decides whether a running cluster has every write of a copy, or has diverged from it.

use casemate_restore_rules::merge::Continuity;
use casemate_sdk::backup_chain::Link;

use super::history::Histories;
use super::store::time_of;
use crate::backups::lineage::{Lineage, Position};
use crate::context::error::Result;

/// Compares a running cluster's position with a copy's. `descends` is the HSM's answer to whether
/// it has every write of the copy, or `None` if the HSM cannot tell.
fn judge(
    lineage: &Lineage,
    running: &Position,
    copy: &Position,
    descends: Option<bool>,
) -> Continuity {
    if running.incarnation == copy.incarnation {
        return match descends {
            Some(true) => Continuity::Continues,
            None if running.index >= copy.index => Continuity::Unknown,
            _ => Continuity::Diverged,
        };
    }

    let is_ancestor = lineage.ancestry(running).iter().any(|it| it.incarnation == copy.incarnation);
    // After a rollback, a lower index does not mean an earlier state.
    if lineage.contains(running, copy) && lineage.rollback_of(&copy.incarnation).is_none() {
        Continuity::Continues
    } else if is_ancestor || lineage.is_abandoned(copy) {
        Continuity::Left
    } else {
        Continuity::Diverged
    }
}

impl Histories {
    /// Asks a running cluster whether it has every write of `copy`.
    ///
    /// `newest` is a backup that was just taken from the cluster's majority. If the cluster has
    /// diverged, a rollback is recorded at the time of `newest`. From then on, no restore prefers
    /// an earlier copy because of a higher log index.
    pub fn continuity(
        &self,
        cluster: &str,
        copy: &Link,
        newest: Option<&Link>,
    ) -> Result<Continuity> {
        let view = self.clusters.view_of(cluster)?;
        let seen = || Position::at(&view.incarnation(), view.status.index);
        let running = newest.map_or_else(seen, Position::of);
        let descends = view.from.connect(&self.context)?.descends_from(copy)?;

        let mut history = self.of(cluster)?;
        history.note_running(&running.incarnation);
        let continuity = judge(&history.lineage, &running, &Position::of(copy), descends);

        if let (Continuity::Diverged, Some(newest)) = (continuity, newest) {
            self.update(cluster, |it| {
                it.lineage.note_rollback(&running.incarnation, time_of(newest));
            })?;
        }
        Ok(continuity)
    }
}

#[cfg(test)]
mod tests {
    use super::Continuity::{Continues, Diverged, Left, Unknown};
    use super::*;
    use crate::backups::lineage::Fork;

    #[test]
    fn within_an_incarnation_the_hsm_decides_and_otherwise_a_lower_index() {
        let at = |index, answer| {
            judge(&Lineage::default(), &Position::at("a", index), &Position::at("a", 10), answer)
        };
        assert_eq!([at(11, Some(true)), at(11, Some(false))], [Continues, Diverged]);
        assert_eq!([at(11, None), at(9, None)], [Unknown, Diverged]);
    }

    #[test]
    fn only_a_recorded_restore_may_leave_another_incarnation() {
        let mut lineage = Lineage::default();
        lineage.add(Fork { child: "b".into(), parent: Position::at("a", 10) });
        lineage.end_at(Position::at("c", 0));
        let of = |running, copy, index| {
            judge(&lineage, &Position::at(running, 5), &Position::at(copy, index), None)
        };
        assert_eq!([of("b", "a", 10), of("b", "a", 11), of("b", "c", 3)], [Continues, Left, Left]);
        assert_eq!([of("a", "b", 3), of("b", "d", 3)], [Diverged, Diverged]);
    }
}
