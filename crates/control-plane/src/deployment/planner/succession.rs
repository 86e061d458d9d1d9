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

    /// Whether the accept list would no longer admit a member.
    pub(in crate::deployment) fn is_unlisted(&self, instance: &Instance) -> bool {
        self.view.and_then(|view| view.member(instance)).is_some_and(|member| member.unlisted)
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

/// Records a successor for a member whose host is down or, one at a time, for a member that the
/// accept list has dropped.
pub(super) fn succeed(situation: &Situation<'_>) -> Decision {
    let (instances, plan) = (&situation.record.instances, situation.plan);
    let Some(view) = situation.working_view() else { return Ok(None) };
    let is_settled = instances.len() <= plan.slots.len()
        && instances.iter().all(|it| it.phase == Phase::Member)
        && situation.is_steady(view);
    let is_due = |it: &&Instance| {
        let is_alone = instances.iter().filter(|other| other.slot.id == it.slot.id).count() == 1;
        let is_lost =
            situation.is_host_down(it) && situation.seen.dead_for(it, situation.setting.grace);
        let must_go = is_lost || is_settled && situation.is_unlisted(it);
        it.phase == Phase::Member && plan.wants(&it.slot) && is_alone && must_go
    };
    let due: Vec<_> = instances.iter().filter(is_due).collect();
    // In a random order, so that a zone without a free host does not hold up the others.
    let turn: usize = situation.setting.suffix.bytes().map(usize::from).sum();
    Ok(turn.checked_rem(due.len()).map(|index| {
        let next = situation.new_instance(&due[index].slot, Ipv4Addr::UNSPECIFIED, Phase::Joining);
        Step::new("provision", &next.name.clone(), vec![Action::Save(situation.draft().with(next))])
    }))
}
