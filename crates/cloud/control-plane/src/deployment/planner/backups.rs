//! When backups are taken and restored, and for whom they are encrypted.

use casemate_sdk::provider::Stage;

use super::{Decision, Situation};
use crate::deployment::plan::Recipient;
use crate::deployment::reason::Reason;
use crate::deployment::record::Phase;
use crate::deployment::step::{Action, Step};

/// Backs up at activation, after a change of HSMs or recipients, and at the plan's interval.
pub(super) fn take_if_due(situation: &Situation<'_>) -> Decision {
    let Some(view) = situation.working_view() else { return Decision::Idle };
    if view.status.backup_recipients.is_empty() {
        return Reason::NeedsRecipient.into();
    }

    let due = situation.record.backup.as_ref().is_none_or(|last| {
        let age = situation.setting.now.abs_diff(last.taken);
        age >= situation.plan.backup_interval || last.covers != view.coverage()
    });
    due.then(|| Step::new("back-up", &view.from.name, vec![Action::BackUp])).into()
}

/// Restores the last backup onto the cluster's first HSM, once that HSM runs and is empty.
pub(super) fn restore(situation: &Situation<'_>) -> Decision {
    let restoring =
        situation.find(|it| it.phase == Phase::Restoring && situation.plan.wants(&it.slot));
    restoring
        .filter(|_| situation.record.backup.is_some())
        .and_then(|instance| {
            situation.seen.health(instance).filter(|it| it.stage() == Stage::Empty)?;
            if situation.plan.lacks_recovery_key {
                return Some(Reason::RecoveryInterrupted { outdated: Vec::new() }.into());
            }

            let restore = Action::Restore { target: instance.clone() };
            Some(Step::new("restore", &instance.name, vec![restore]).continuing_pass().into())
        })
        .unwrap_or(Decision::Idle)
}

/// Makes the cluster encrypt its backups to the new recovery key or escrow key after a rotation.
pub(super) fn rotate_recipient(situation: &Situation<'_>) -> Decision {
    let view =
        situation.working_view().filter(|it| it.status.feature_level >= Recipient::ROTATION_LEVEL);
    view.and_then(|view| {
        let key = situation.plan.recipient.successor_of(&view.health.recipient_key)?.to_vec();
        let rotate = Action::RotateRecipient { via: view.from.clone(), key };
        Some(Step::new("rotate-recipient", &view.from.name, vec![rotate]))
    })
    .into()
}
