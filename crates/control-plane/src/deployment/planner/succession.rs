//! Replaces members on a pool of hosts, where the successor needs another host.
//!
//! The successor is recorded first, in the same slot. Without a free host, the member stays and may
//! come back with its data.

use std::net::Ipv4Addr;

use super::{Decision, Situation};
use crate::deployment::record::{Instance, Phase};
use crate::deployment::step::{Action, Step};

impl<'a> Situation<'a> {
    /// Whether not even the daemon's host answers.
    pub(super) fn is_host_down(&self, instance: &Instance) -> bool {
        let reading = self.seen.reading(instance);
        self.setting.on_hosts && reading.health.is_none() && reading.presence.is_none()
    }

    /// The daemon that is to take over the slot of `instance`.
    pub(super) fn successor_of(&self, instance: &Instance) -> Option<&'a Instance> {
        let mut later =
            self.record.instances.iter().skip_while(|it| it.name != instance.name).skip(1);
        later.find(|it| {
            it.slot.id == instance.slot.id && matches!(it.phase, Phase::Joining | Phase::Member)
        })
    }

    /// Whether a witness must wait until its predecessor has left, because a cluster has only one.
    pub(super) fn awaits_predecessor(&self, instance: &Instance) -> bool {
        let precedes = |it: &Instance| {
            matches!(it.phase, Phase::Member | Phase::Leaving)
                && self.successor_of(it).is_some_and(|next| next.name == instance.name)
        };
        instance.slot.witness && self.find(precedes).is_some()
    }

    /// Whether a live member can give way to its successor.
    pub(super) fn is_superseded(&self, instance: &Instance) -> bool {
        self.successor_of(instance).is_some_and(|next| {
            next.slot.witness
                || next.phase == Phase::Member
                    && self.seen.is_healthy(next)
                    && self.view.is_some_and(|view| view.has_all_voters())
        })
    }
}

/// Records a successor for a member whose host is down.
pub(super) fn succeed(situation: &Situation<'_>) -> Decision {
    let instances = &situation.record.instances;
    if situation.working_view().is_none() {
        return Ok(None);
    }
    let is_due = |it: &&Instance| {
        let is_alone = instances.iter().filter(|other| other.slot.id == it.slot.id).count() == 1;
        let is_lost =
            situation.is_host_down(it) && situation.seen.dead_for(it, situation.setting.grace);
        it.phase == Phase::Member && situation.plan.wants(&it.slot) && is_alone && is_lost
    };
    let due: Vec<_> = instances.iter().filter(is_due).collect();
    // In a random order, so that a zone without a free host does not hold up the others.
    let turn: usize = situation.setting.suffix.bytes().map(usize::from).sum();
    Ok(turn.checked_rem(due.len()).map(|index| {
        let next = situation.new_instance(&due[index].slot, Ipv4Addr::UNSPECIFIED, Phase::Joining);
        Step::new("provision", &next.name.clone(), vec![Action::Save(situation.draft().with(next))])
    }))
}
