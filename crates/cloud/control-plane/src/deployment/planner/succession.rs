//! Replaces members on a pool of hosts, where the successor needs another host.
//!
//! The successor is recorded first, in the same slot as the member that it replaces. If no host is
//! free, the old member stays in the record and may come back with its data.

use std::net::Ipv4Addr;

use super::{Decision, Situation};
use crate::deployment::plan::ClusterKind;
use crate::deployment::reason::Reason;
use crate::deployment::record::{Deployment, Instance, Phase, Slot};
use crate::deployment::step::{Action, Step};
use crate::driver::Vacancy;

impl<'a> Situation<'a> {
    /// Whether neither the daemon nor its pool host answers.
    pub(super) fn is_host_down(&self, instance: &Instance) -> bool {
        self.setting.on_hosts && !self.seen.reading(instance).is_visible()
    }

    /// Whether the daemon's pool host has come back with its keys, and has answered for less than
    /// the grace period in all. The daemon needs a moment to start and to rejoin, and is not dead
    /// for that.
    pub(super) fn has_just_returned(&self, instance: &Instance) -> bool {
        let reading = self.seen.reading(instance);
        self.setting.on_hosts
            && reading.is_visible()
            && reading.may_hold_keys()
            && !self.seen.visibly_unsettled_for(instance, self.setting.grace)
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

    /// Whether every slot has exactly one healthy member. Only then may a member move to another
    /// host.
    pub(super) fn is_settled(&self) -> bool {
        let instances = &self.record.instances;
        instances.len() <= self.plan.slots.len()
            && instances.iter().all(|it| it.phase == Phase::Member && self.plan.wants(&it.slot))
            && self.working_view().is_some_and(|view| self.is_steady(view))
    }

    /// The members whose host has been down for the grace period, and that have no successor.
    fn stranded(&self) -> impl Iterator<Item = &'a Instance> {
        let instances = &self.record.instances;
        instances.iter().filter(move |it| {
            let is_alone =
                instances.iter().filter(|other| other.slot.id == it.slot.id).count() == 1;
            let is_lost = self.is_host_down(it) && self.seen.dead_for(it, self.setting.grace);
            it.phase == Phase::Member && self.plan.wants(&it.slot) && is_alone && is_lost
        })
    }

    /// The cluster's first daemon, if it has not come up in the grace period and certainly has no
    /// keys.
    fn never_started(&self) -> Option<&'a Instance> {
        self.find(|it| {
            let reading = self.seen.reading(it);
            matches!(it.phase, Phase::Creating | Phase::Restoring)
                && !(reading.may_run() || reading.may_hold_keys())
                && self.seen.silent_for(it, self.setting.grace)
        })
    }

    /// Whether a rule may look for a free host in this pass.
    pub(in crate::deployment) fn needs_vacancies(&self) -> bool {
        let may_move = || self.is_crowded() || self.find(|it| self.is_evicted(it)).is_some();
        let may_add = self.record.instances.is_empty() || self.working_view().is_some();
        let may_need_recovery = self.plan.kind == ClusterKind::Service
            && self.seen.is_deadlocked_for(self.setting.grace);

        may_add && !self.vacant_slots().is_empty()
            || self.stranded().next().is_some()
            || self.never_started().is_some()
            || self.is_settled() && may_move()
            || may_need_recovery
    }

    /// The step that saves `next` with a new daemon on `host`.
    pub(super) fn place(
        &self,
        next: Deployment,
        slot: &Slot,
        phase: Phase,
        host: &Vacancy,
    ) -> Step {
        let instance = self.new_instance(slot, Ipv4Addr::UNSPECIFIED, phase);
        let place = Action::Place(next.with(instance.clone()), host.clone());
        Step::new("provision", &instance.name, vec![place])
    }
}

/// Gives up a cluster's first daemon if it never started, and its host has left the pool or has
/// another daemon.
pub(super) fn displace(situation: &Situation<'_>) -> Decision {
    let standby = &situation.setting.pool.standby;
    let displaced = situation.never_started().filter(|it| {
        let has_failed = situation.seen.reading(it).failure().is_some();
        let has_host = standby.iter().any(|host| host.address == it.provider_ip);
        situation.setting.on_hosts && !has_host && !has_failed
    });
    let give_up = |it| vec![situation.set_phase(it, Phase::Destroying)];
    displaced.map(|it| Step::new("displace", &it.name, give_up(it))).into()
}

/// Records a successor for a member on a host that is down. In a healthy cluster, this rule also
/// moves one member at a time: first the members that must leave their hosts, then those in a zone
/// that has too many.
pub(super) fn succeed(situation: &Situation<'_>) -> Decision {
    let Some(view) = situation.working_view() else { return Decision::Idle };
    let is_settled = situation.setting.on_hosts && situation.is_settled();
    let evicted =
        situation.record.instances.iter().filter(|it| is_settled && situation.is_evicted(it));

    // The successor of a member that still serves must not crowd another zone.
    let due: Vec<_> = situation
        .stranded()
        .map(|it| (it, usize::MAX))
        .chain(evicted.map(|it| (it, situation.crowd_around(it) + 1)))
        .collect();

    // A witness that needs approval is not moved to spread the zones, because the cluster would be
    // without a witness until the customer approves the new one.
    let may_spread = is_settled && situation.is_crowded() && !view.needs_approval();
    let possible =
        due.iter().find_map(|&(it, limit)| Some((it, situation.host_for(&it.slot, limit)?)));
    if let Some((member, host)) =
        possible.or_else(|| situation.better_placement().filter(|_| may_spread))
    {
        return situation.place(situation.draft(), &member.slot, Phase::Joining, host).into();
    }

    let Some((member, _)) = due.first() else { return Decision::Idle };
    Decision::Blocked(Reason::NoCapacity {
        zone: situation.zone_for(member),
        for_unlisted: situation.is_unlisted(member),
        outdated: situation.hosts_to_configure(due.iter().map(|&(it, limit)| (&it.slot, limit))),
    })
}
