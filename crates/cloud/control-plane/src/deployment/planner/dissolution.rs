//! Shuts a cluster's daemons down when every HSM that has its state has been deleted.

use super::{Decision, Situation};
use crate::deployment::observation::View;
use crate::deployment::reason::Reason;
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::deployment::step::{Action, Step};

/// Takes a final backup and marks all daemons for destruction. A cluster that has its majority is
/// first closed, in an earlier pass, so that the backup misses no write.
pub(super) fn dissolve(situation: &Situation<'_>) -> Decision {
    let Some(any) = situation.find(|it| it.phase != Phase::Destroying) else {
        return Decision::Idle;
    };

    let keeps_state = |it: &Instance| {
        let has_state = !matches!(it.phase, Phase::Joining | Phase::Destroying);
        has_state && !it.slot.witness && situation.plan.wants(&it.slot)
    };
    let can_hand_over = !situation.plan.slots.is_empty() && situation.working_view().is_some();
    let closed = situation.view.is_some_and(|view| view.health.closed);
    if !closed && (can_hand_over || situation.find(keeps_state).is_some()) {
        return Decision::Idle;
    }

    match situation.majority_view() {
        Some(view) if !closed && !view.health.authority.is_empty() => {
            if lacks_recipient(view) {
                return Reason::NeedsRecipient.into();
            }
            let close = Action::Close { via: view.from.clone() };
            return Step::new("close", &view.from.name, vec![close]).into();
        }
        Some(_) => {}
        None => match account_for_replicas(situation) {
            Decision::Idle => {}
            decision => return decision,
        },
    }

    let mut actions = Vec::new();
    if let Some(view) =
        situation.view.filter(|it| it.is_active() && !is_behind_backup(situation, it))
    {
        if lacks_recipient(view) {
            return Reason::NeedsRecipient.into();
        }
        actions.push(Action::BackUp);
    }

    let mut next = Deployment { incarnation: None, ..situation.draft() };
    next.instances.iter_mut().for_each(|instance| instance.phase = Phase::Destroying);
    actions.push(Action::Save(next));
    Step::new("dissolve", &any.name, actions).into()
}

/// Whether the view comes from a lagging survivor, so that the last backup is newer than its state.
fn is_behind_backup(situation: &Situation<'_>, view: &View) -> bool {
    let last = situation.record.backup.as_ref().filter(|_| !view.health.has_majority);
    last.is_some_and(|it| {
        it.incarnation == Some(view.incarnation()) && it.index > view.status.index
    })
}

fn lacks_recipient(view: &View) -> bool {
    view.is_active() && view.status.backup_recipients.is_empty()
}

/// Without a majority, any replica may be the newest. Returns `Idle` once each replica has either
/// answered or is certainly gone.
fn account_for_replicas(situation: &Situation<'_>) -> Decision {
    let (seen, grace) = (situation.seen, situation.setting.grace);
    for instance in situation.record.instances.iter().filter(|it| !it.slot.witness) {
        let (reading, name) = (seen.reading(instance), &instance.name);
        // A running member has the keys in memory, whatever became of its disk.
        let is_member = matches!(instance.phase, Phase::Member | Phase::Leaving);
        let in_memory = is_member && reading.health.is_none() && reading.may_run();
        if reading.status().is_some() || !(reading.may_hold_keys() || in_memory) {
            continue;
        }

        // The daemon seems never to have started. Its data is kept anyway, because the record may
        // be stale.
        if instance.phase == Phase::Creating && seen.unhealthy_for(instance, grace) {
            let keep = Action::Save(situation.draft().abandoning(name));
            return Step::new("set-aside", name, vec![Action::Stop(name.clone()), keep]).into();
        }

        // A daemon that is marked for destruction is never started, so the mark is taken back.
        if instance.phase == Phase::Destroying {
            let keep = situation.set_phase(instance, Phase::Removed);
            return Step::new("keep", name, vec![keep]).into();
        }
        return Reason::AwaitsCopy(situation.faulty(instance)).into();
    }

    let has_members = situation.find(|it| matches!(it.phase, Phase::Member | Phase::Leaving));
    if situation.view.is_some() && has_members.is_some() && !seen.lacks_majority_for(grace) {
        return Reason::AwaitsMajority.into();
    }
    Decision::Idle
}
