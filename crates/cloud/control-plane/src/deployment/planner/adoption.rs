//! Repairs a record that is older than the daemons, as it is after the database was restored.
//!
//! An unknown daemon that belongs to the cluster is *adopted* into the record. A daemon that is in
//! the way is *set aside*: stopped, with its data kept. Nothing here loses data or rolls a cluster
//! back, so a daemon of another incarnation is left to the operator.

use casemate_aws_wire::UnixMillis;

use super::{Decision, Situation};
use crate::deployment::observation::{Unknown, View, member_id, peer_ip};
use crate::deployment::plan::ClusterKind;
use crate::deployment::record::{Deployment, Instance, Phase, Slot};
use crate::deployment::step::{Action, Step};

/// Whether the cluster has an unrecorded member with the addresses of `daemon`, and with its member
/// id if that is known.
fn is_listed(situation: &Situation<'_>, view: &View, daemon: &Unknown) -> bool {
    let addresses = &daemon.addresses;
    let id = daemon.reading.member_id();
    view.unrecorded(situation.record).any(|member| {
        let client_ip = member.address.split(':').next().and_then(|ip| ip.parse().ok());
        peer_ip(member) == Some(addresses.provider_ip)
            && client_ip == addresses.client_ip
            && id.as_ref().is_none_or(|id| *id == member_id(&member.hsm))
    })
}

/// Whether an unknown daemon should be adopted as a member of this cluster.
fn belongs(situation: &Situation<'_>, daemon: &Unknown) -> bool {
    let (record, reading) = (situation.record, &daemon.reading);
    let is_foreign = daemon.addresses.cluster.as_ref().is_some_and(|it| *it != record.id);
    if is_foreign || !(daemon.is_witness() || reading.may_hold_keys()) {
        return false;
    }

    if let (Some(ours), Some(theirs)) = (&record.incarnation, reading.incarnation()) {
        return *ours == theirs
            && situation.majority_view().is_none_or(|it| is_listed(situation, it, daemon));
    }
    if let Some(view) = situation.view {
        return is_listed(situation, view, daemon);
    }

    // No HSM can confirm that the daemon is a member, so it has to be started and asked.
    let is_candidate = |it: &Unknown| situation.is_related(it) && it.reading.may_hold_keys();
    let is_ambiguous = situation.unknown().any(|other| {
        other.name != daemon.name && other.slot_id() == daemon.slot_id() && is_candidate(other)
    });
    let may_recover = situation.find(|it| situation.seen.reading(it).may_hold_keys()).is_some()
        && !situation.seen.lacks_majority_for(situation.setting.grace);
    let can_be_checked = record.incarnation.is_some() || !is_ambiguous;
    !daemon.is_witness() && is_candidate(daemon) && can_be_checked && !may_recover
}

/// Whether a recorded daemon may give up its slot for an unknown one.
fn yields(situation: &Situation<'_>, incumbent: &Instance) -> bool {
    let reading = situation.seen.reading(incumbent);
    // A daemon that was just adopted keeps its slot until it has shown whether it is a member.
    let on_trial = incumbent.phase == Phase::Member
        && incumbent.member_id.is_none()
        && reading.may_hold_keys();
    let is_listed = situation.view.map(|view| view.member(incumbent).is_some());
    let is_counted = is_listed == Some(true) && situation.majority_view().is_some();
    let is_superseded = is_listed == Some(false) && reading.status().is_none();
    !on_trial && !is_counted && (is_superseded || !reading.may_hold_keys())
}

/// Adopts the first unknown daemon that belongs to the cluster and can be given a slot.
pub(super) fn adopt(situation: &Situation<'_>) -> Decision {
    if situation.plan.ending {
        return Decision::Idle;
    }
    let mut candidates = situation.unknown().filter(|it| belongs(situation, it));
    candidates.find_map(|daemon| adoption(situation, daemon)).into()
}

/// The step that adopts `daemon`, or `None` if a recorded daemon keeps the slot. If the customer's
/// cluster does not list the daemon's HSM, the step only adds that HSM.
fn adoption(situation: &Situation<'_>, daemon: &Unknown) -> Option<Step> {
    let mut actions = vec![Action::PrepareAdoption(daemon.name.clone())];
    let slot = match situation.slot_of(daemon) {
        Some(slot) => slot.clone(),
        None if daemon.is_witness() || situation.plan.kind == ClusterKind::Service => {
            Slot::without_interface(daemon)
        }
        None => {
            actions.push(Action::Enlist(Box::new(daemon.clone())));
            return Some(Step::new("enlist", &daemon.name, actions));
        }
    };

    let adopted =
        Instance::adopted(daemon, slot, &situation.setting.release, situation.setting.now);
    let mut next = situation.draft();
    for old in situation.record.instances.iter().filter(|it| it.phase != Phase::Destroying) {
        let is_empty = !situation.seen.reading(old).may_hold_keys();
        let is_replaced = old.slot.id == adopted.slot.id;
        // On a pool a relay has the interface, so a successor can share it.
        let clashes = old.uses(adopted.provider_ip)
            || !situation.setting.on_hosts && old.uses(adopted.client_ip());
        let founds = matches!(old.phase, Phase::Creating | Phase::Restoring);

        if is_replaced && !yields(situation, old) {
            // On a pool a slot has two members while it moves to another host. Both are kept here,
            // and the redundant one is retired later.
            if !situation.setting.on_hosts || adopted.slot.witness || clashes {
                return None;
            }
        } else if is_replaced && !is_empty {
            actions.push(Action::Stop(old.name.clone()));
            next = next.abandoning(&old.name);
        } else if is_empty && (is_replaced || clashes || founds) {
            actions.push(Action::Stop(old.name.clone()));
            next = next.with_phase(old, Phase::Destroying);
        } else if founds {
            // The cluster exists, so nothing may create or restore it again.
            next = next.with(Instance { phase: Phase::Member, ..old.clone() });
        }
    }

    actions.push(Action::Save(next.with(adopted)));
    Some(Step::new("adopt", &daemon.name, actions))
}

/// Stops a daemon that is in the way and is not a member, and keeps its data.
pub(super) fn set_aside(situation: &Situation<'_>) -> Decision {
    let (record, seen) = (situation.record, situation.seen);
    let step = |name: &str, next| {
        Step::new("set-aside", name, vec![Action::Stop(name.to_owned()), Action::Save(next)])
    };

    let misfit = situation.find(|it| {
        let reading = seen.reading(it);
        let is_new = matches!(it.phase, Phase::Creating | Phase::Restoring);
        let incarnations = record.incarnation.as_ref().zip(reading.incarnation());
        let unproven =
            it.member_id.is_none() && reading.status().is_none() && reading.may_hold_keys();
        !is_new && incarnations.is_some_and(|(ours, theirs)| *ours != theirs)
            || unproven && seen.dead_for(it, situation.setting.grace)
    });

    if let Some(instance) = misfit {
        let mut next = situation.draft().abandoning(&instance.name);
        // Fill the slot with an empty member, because a cluster without any daemon would restore
        // its backup.
        if situation.majority_view().is_none() {
            next = next.with(situation.new_instance(
                &instance.slot,
                instance.provider_ip,
                Phase::Member,
            ));
        }
        return step(&instance.name, next).into();
    }

    let Some(view) = situation.majority_view() else { return Decision::Idle };
    let blocks = |daemon: &Unknown| {
        let wanted = situation.plan.slots.iter().any(|slot| slot.id == daemon.slot_id());
        let waits = |it: &Instance| {
            !seen.reading(it).may_hold_keys()
                && seen.health(it).is_none()
                && situation.rival_of(it).is_some_and(|rival| rival.name == daemon.name)
        };
        wanted && situation.find(|it| it.slot.id == daemon.slot_id()).is_none()
            || situation.find(waits).is_some()
    };

    let obstacle = situation.unknown().find(|it| {
        let is_in_service = it.reading.has_majority() || is_listed(situation, view, it);
        situation.is_related(it) && it.matters() && !is_in_service && blocks(it)
    });
    obstacle.map(|it| step(&it.name, situation.draft().abandoning(&it.name))).into()
}

impl Slot {
    /// The slot of an unknown witness or service HSM.
    pub(crate) fn without_interface(daemon: &Unknown) -> Self {
        Self {
            id: daemon.slot_id().to_owned(),
            zone: daemon.addresses.zone.clone(),
            interface: None,
            witness: daemon.is_witness(),
        }
    }
}

impl Deployment {
    /// The record after the operator's `cluster adopt`. `members` become its only daemons, and the
    /// former daemons are set aside.
    pub(crate) fn taken_over_by(&self, members: Vec<Instance>) -> Self {
        let fresh = Self { incarnation: None, revision: self.revision + 1, ..self.clone() };
        let mut next = self.instances.iter().fold(fresh, |next, it| next.abandoning(&it.name));
        next.abandoned.retain(|name| members.iter().all(|it| it.name != *name));
        Self { instances: members, ..next }
    }
}

impl Instance {
    /// The instance for an adopted daemon. The release of a running daemon is not known, so the
    /// daemon counts as outdated, and the rolling upgrade restarts it.
    pub(crate) fn adopted(daemon: &Unknown, slot: Slot, release: &str, now: UnixMillis) -> Self {
        Self {
            name: daemon.name.clone(),
            release: if daemon.reading.health.is_some() { "" } else { release }.to_owned(),
            authority: daemon.authority,
            started: now,
            ..Self::new(slot, "", daemon.addresses.provider_ip, Phase::Member)
        }
    }
}
