//! Adds, replaces and removes members.

use std::net::Ipv4Addr;

use casemate_sdk::admin::MemberHealth;
use casemate_sdk::provider::HsmStatus;

use super::{Decision, Situation};
use crate::deployment::observation::{member_health, member_id, peer_ip};
use crate::deployment::reason::Reason;
use crate::deployment::record::{Deployment, Instance, Phase, Slot};
use crate::deployment::step::{Action, Step};

impl<'a> Situation<'a> {
    /// The slots that have no daemon. The witness's slot is left out while an HSM's slot is vacant.
    pub(super) fn vacant_slots(&self) -> Vec<&'a Slot> {
        let is_vacant = |slot: &&Slot| self.find(|it| it.slot.id == slot.id).is_none();
        let mut slots: Vec<_> = self.plan.slots.iter().filter(is_vacant).collect();
        if slots.len() > 1 {
            slots.retain(|slot| !slot.witness);
        }
        slots
    }

    /// Whether `slot` has reserved the host of a witness that is no longer wanted, and the cluster
    /// is healthy enough for that witness to leave.
    fn awaits_witness_host(&self, slot: &Slot) -> bool {
        let reserved = self.setting.pool.allocated.get(&slot.id);
        let holds_it = |it: &Instance| {
            let is_leaving = it.slot.witness && !self.plan.wants(&it.slot);
            is_leaving && reserved == Some(&it.provider_ip) && !self.is_host_down(it)
        };
        let is_down = |it: &Instance| it.phase == Phase::Member && !self.seen.is_healthy(it);
        self.find(holds_it).is_some() && self.find(is_down).is_none()
    }

    /// Under customer custody, the approval that a joining daemon waits for.
    pub(in crate::deployment) fn approval(&self, instance: &Instance) -> Option<Reason> {
        let view = self.view.filter(|view| view.needs_approval())?;
        let waits = instance.phase == Phase::Joining && view.member(instance).is_none();
        let member = instance.member_id.clone().filter(|_| waits)?;
        Some(Reason::NeedsApproval { label: instance.slot.label().to_owned(), member })
    }
}

/// Records a daemon for an empty slot. Only a cluster's first daemon can start before activation.
pub(super) fn provision(situation: &Situation<'_>) -> Decision {
    let record = situation.record;
    let slots = situation.vacant_slots();
    let Some(first) = slots.first() else { return Decision::Idle };
    let (phase, incarnation) = match (record.instances.is_empty(), &record.backup) {
        (true, None) => (Phase::Creating, None),
        (true, Some(_)) => (Phase::Restoring, None),
        (false, _) if situation.working_view().is_some() => {
            (Phase::Joining, record.incarnation.clone())
        }
        (false, _) if situation.view.is_some_and(|view| !view.is_active()) => {
            return Reason::Inactive.into();
        }
        (false, _) => return Decision::Idle,
    };

    if situation.plan.attested.is_some() && !situation.setting.on_hosts {
        return Reason::NeedsAttestedHosts.into();
    }
    if let Some(daemon) = situation.unknown_copies().next().filter(|_| phase != Phase::Joining) {
        return situation.adoption_of(daemon).into();
    }

    // A zone without a free host does not hold up the others.
    let placement =
        slots.iter().find_map(|slot| Some((slot, situation.host_for(slot, usize::MAX)?)));
    let outdated = situation.hosts_to_configure(slots.iter().map(|slot| (*slot, usize::MAX)));

    // Without any empty host, the operator must add or release one before repeating the recovery.
    let has_host = !situation.setting.on_hosts || placement.is_some() || !outdated.is_empty();
    if phase == Phase::Restoring && situation.plan.lacks_recovery_key && has_host {
        return Reason::RecoveryInterrupted { outdated }.into();
    }

    let next = Deployment { incarnation, ..situation.draft() };
    if !situation.setting.on_hosts {
        let instance = situation.new_instance(first, Ipv4Addr::UNSPECIFIED, phase);
        let save = Action::Save(next.with(instance.clone()));
        return Step::new("provision", &instance.name, vec![save]).into();
    }
    match placement {
        Some((slot, host)) => situation.place(next, slot, phase, host).into(),
        None if situation.awaits_witness_host(first) => Decision::Idle,
        None => {
            Reason::NoCapacity { zone: first.zone.clone(), for_unlisted: false, outdated }.into()
        }
    }
}

/// Pins the installation CA in a new cluster, and replaces it after a rotation.
pub(super) fn bind(situation: &Situation<'_>) -> Decision {
    let view = situation.majority_view();
    view.filter(|it| it.health.authority != situation.setting.authority)
        .map(|view| {
            let via = view.from.clone();
            if view.health.authority.is_empty() {
                Step::new("bind", &view.from.name, vec![Action::Bind { via }])
            } else {
                Step::new("rotate-ca", &view.from.name, vec![Action::RotateAuthority { via }])
            }
        })
        .into()
}

/// Admits a joining daemon to a managed cluster, by signing the keys that the daemon reported on
/// its own authenticated port. Under customer custody, reports the approval that is missing.
pub(super) fn admit(situation: &Situation<'_>) -> Decision {
    let Some(view) = situation.working_view().filter(|it| it.health.managed) else {
        let approval = situation.record.instances.iter().find_map(|it| situation.approval(it));
        return approval.map_or(Decision::Idle, Decision::Blocked);
    };

    situation
        .record
        .instances
        .iter()
        .find_map(|it| {
            let waits =
                it.phase == Phase::Joining && it.member_id.is_some() && view.member(it).is_none();
            let health =
                situation.seen.health(it).filter(|_| waits && situation.plan.wants(&it.slot))?;

            // While the pool key is being replaced, only some members accept the daemon's.
            let accepts = |member: &Instance| {
                situation.seen.health(member).is_some_and(|own| {
                    let has_key = own.pool_key.is_empty() || own.pool_key == health.pool_key;
                    has_key && own.has_majority && view.member(member).is_some()
                })
            };
            let mut members = std::iter::once(&view.from).chain(&situation.record.instances);
            let admit = Action::Admit {
                via: members.find(|it| accepts(it)).unwrap_or(&view.from).clone(),
                hsm: Box::new(health.identity.clone()?),
                pool_signature: health.pool_signature.clone(),
            };
            Some(Step::new("admit", &it.name, vec![admit]))
        })
        .into()
}

/// Removes a lost member that is missing from a stale record, and has no daemon any more.
pub(super) fn expel(situation: &Situation<'_>) -> Decision {
    let Some(view) = situation.working_view() else { return Decision::Idle };

    let is_gone = |member: &&HsmStatus| {
        let Some(address) = peer_ip(member) else { return false };
        let may_be_it = |it: &Instance| {
            let is_unidentified = it.member_id.is_none() && it.phase != Phase::Destroying;
            it.provider_ip == address
                && is_unidentified
                && situation.seen.reading(it).may_hold_keys()
        };
        situation.setting.network.contains(&address)
            && situation.seen.lost_for(member, situation.setting.grace)
            && situation.find(may_be_it).is_none()
    };

    view.unrecorded(situation.record)
        .find(is_gone)
        .map(|member| {
            let member = member_id(&member.hsm);
            let remove =
                Action::Remove { via: view.from.clone(), member: member.clone(), leaving: None };
            Step::new("expel", &member, vec![remove])
        })
        .into()
}

/// Whether a healthy HSM would remain without `instance`. An HSM that the customer has deleted
/// counts only if `instance` has failed: the deleted HSM then stays until `instance` is replaced.
fn has_survivor(situation: &Situation<'_>, instance: &Instance) -> bool {
    let is_repair = !situation.plan.slots.is_empty() && !situation.seen.is_healthy(instance);
    situation.record.instances.iter().any(|other| {
        let stays =
            other.phase == Phase::Member && (is_repair || situation.plan.wants(&other.slot));
        stays
            && other.name != instance.name
            && !other.slot.witness
            && situation.seen.is_healthy(other)
    })
}

/// Chooses the next member to leave, dead ones first. Only one leaves at a time.
pub(super) fn retire(situation: &Situation<'_>) -> Decision {
    let (seen, plan) = (situation.seen, situation.plan);
    if situation.working_view().is_none()
        || situation.find(|it| matches!(it.phase, Phase::Leaving | Phase::Removed)).is_some()
    {
        return Decision::Idle;
    }

    let may_leave = |it: &Instance| {
        // A daemon without a recorded id may be a member under an id that the record lacks.
        let is_unidentified =
            it.phase == Phase::Member && it.member_id.is_none() && seen.reading(it).may_hold_keys();
        matches!(it.phase, Phase::Joining | Phase::Member)
            && !is_unidentified
            && has_survivor(situation, it)
    };

    let grace = situation.setting.grace;
    // If an HSM fails in an upgrade and could still come back, the upgrade halts and the HSM is not
    // replaced. A witness is replaced, because it has no keys and may have lost its disk unnoticed.
    // If the release is at fault, the witness's successor halts the upgrade too.
    let halts_upgrade = |it: &Instance| {
        let is_fenced = |member| member_health(member) == MemberHealth::Fenced;
        let is_out = it.member_id.is_some()
            && situation.view.is_some_and(|view| view.member(it).is_none_or(is_fenced));
        it.upgrading && !is_out && !it.slot.witness
    };
    let dead = |it: &Instance| match it.phase {
        Phase::Joining if situation.setting.on_hosts && seen.silent_for(it, grace) => true,
        Phase::Member if situation.is_host_down(it) && plan.wants(&it.slot) => {
            seen.dead_for(it, grace) && situation.successor_of(it).is_some()
        }
        _ => !halts_upgrade(it) && seen.dead_for(it, grace) && !situation.has_just_returned(it),
    };

    // A witness stays until the HSM that makes it redundant has joined.
    let hsm_joins = situation.find(|it| it.phase == Phase::Joining && !it.slot.witness).is_some();
    // A restored database can bring back an HSM with an address that the witness has taken since.
    let blocks_an_hsm = |it: &Instance| {
        let waits = |hsm: &Instance| {
            hsm.phase == Phase::Joining && !hsm.slot.witness && hsm.uses(it.provider_ip)
        };
        it.slot.witness && !situation.setting.on_hosts && situation.find(waits).is_some()
    };
    let unwanted = |it: &Instance| {
        !(plan.wants(&it.slot) || it.slot.witness && hsm_joins)
            || situation.is_superseded(it)
            || blocks_an_hsm(it)
    };

    // Removing a healthy member while another is down could cost the majority.
    let one_is_down = situation.find(|it| it.phase == Phase::Member && !seen.is_healthy(it));
    let safe = |it: &Instance| one_is_down.is_none() || !seen.is_healthy(it);

    let chosen = situation
        .find(|it| may_leave(it) && dead(it))
        .or_else(|| situation.find(|it| may_leave(it) && unwanted(it) && safe(it)));
    chosen
        .map(|it| Step::new("retire", &it.name, vec![situation.set_phase(it, Phase::Leaving)]))
        .into()
}

/// Removes the leaving member from the cluster's membership.
pub(super) fn remove(situation: &Situation<'_>) -> Decision {
    let leaving = situation.find(|it| it.phase == Phase::Leaving);
    let (Some(view), Some(instance)) = (situation.working_view(), leaving) else {
        return Decision::Idle;
    };

    // Another member failed meanwhile, and must be dealt with first.
    if !has_survivor(situation, instance) && view.member(instance).is_some() {
        let stay = situation.set_phase(instance, Phase::Member);
        return Step::new("keep", &instance.name, vec![stay]).into();
    }

    let remove = instance.member_id.clone().map(|member| Action::Remove {
        via: view.from.clone(),
        member,
        leaving: Some(Box::new(instance.clone())),
    });
    let actions = remove.into_iter().chain([situation.set_phase(instance, Phase::Removed)]);
    Step::new("remove", &instance.name, actions.collect()).into()
}

/// Marks a removed member for destruction, once the others have a majority without it.
pub(super) fn release(situation: &Situation<'_>) -> Decision {
    let removed = situation.find(|it| it.phase == Phase::Removed);
    let (Some(view), Some(instance)) = (situation.working_view(), removed) else {
        return Decision::Idle;
    };

    let settled = view.member(instance).is_none() && !view.status.voters_change;
    let release = situation.set_phase(instance, Phase::Destroying);
    (settled && situation.seen.is_healthy(&view.from))
        .then(|| Step::new("release", &instance.name, vec![release]))
        .into()
}
