//! A model of the operator and the customer, who follow the remedies that a blocked cluster names
//! and do nothing else.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::world::FrontEnd;
use super::{CALM_SECONDS, Run};
use crate::deployment::record::{Instance, Phase, Slot};
use crate::deployment::remedy::Remedy;
use crate::deployment::report::ServiceEnding;

/// The most remedies that a run may need. One remedy can uncover the next: a host returns, its
/// daemon is adopted, and that daemon then turns out to have no majority.
const ROUNDS_MAX: usize = 8;

impl Run {
    /// Follows remedies until the cluster converges. Returns the reasons for which it was blocked.
    pub(super) fn heal(&mut self) -> Vec<String> {
        let mut reasons = Vec::new();
        while !self.converges() {
            let Some(obstacle) = self.front_end.obstacle.clone() else {
                panic!("the cluster does not converge, and gives no reason");
            };
            self.note(&format!("{}: {}", obstacle.reason, obstacle.action));
            assert!(!obstacle.remedy.is_empty(), "{obstacle:?} names no remedy");
            assert!(reasons.len() < ROUNDS_MAX, "the remedies do not help: {reasons:?}");
            reasons.push(obstacle.reason);
            for step in &obstacle.remedy {
                self.follow(step);
            }
        }
        reasons
    }

    fn follow(&mut self, step: &Remedy) {
        let text = step.to_string();
        match (step, &text.split(' ').collect::<Vec<_>>()[..]) {
            (Remedy::AddHost { zone }, _) => drop(self.world.hosts.add(*zone)),
            (Remedy::RepairHost { address, needs_config: true }, _) => {
                self.world.configure(*address);
            }
            (Remedy::RepairHost { address, .. }, _) => {
                let mut daemons = self.world.hsms.daemons.values_mut();
                let silent =
                    daemons.find(|it| it.instance.provider_ip == *address && !it.reachable);
                silent.expect("the host that is to be repaired works").reachable = true;
            }
            // Nothing is wrong with a modelled daemon, so it can only be given up.
            (Remedy::RepairDaemon { daemon }, _) => {
                assert!(self.world.unknown_names().contains(daemon), "{daemon} is a member");
                let removed = self.world.hsms.daemons.remove(daemon).unwrap();
                assert!(removed.disk.is_none() || removed.instance.slot.witness, "it had keys");
            }
            (Remedy::Run { .. }, ["casemate-cloud", "cluster", "adopt", _, named @ ..]) => {
                self.adopt(
                    &named.iter().copied().filter(|it| *it != "--daemon").collect::<Vec<_>>(),
                );
            }
            (Remedy::StopFrontEnds | Remedy::StartFrontEnds, _) => {
                self.front_end = FrontEnd::default();
            }
            (Remedy::Run { .. }, ["casemate-cloud", "cluster", "recover"]) => {
                assert!(
                    !self.is_viable(),
                    "a majority is left, and the operator is told it is lost"
                );
                let ending = self.recover(usize::MAX);
                let serves = matches!(ending, Some(ServiceEnding::Complete | ServiceEnding::Short));
                assert!(serves, "the remedy's recovery ends with {ending:?}");
            }
            (Remedy::AskCustomer { .. }, [_, _, "delete-hsm", .., id]) => {
                assert!(
                    !self.is_viable(),
                    "a majority is left, and the customer is told it is lost"
                );
                self.delete_hsm(id);
            }
            (Remedy::AskCustomer { .. }, [_, _, "create-hsm", .., zone]) => {
                if self.world.database.hsms.iter().any(|(_, wanted)| !wanted) {
                    self.converges();
                }
                self.world.create_hsm_in(zone);
            }
            _ => panic!("the model cannot {text}"),
        }
    }

    /// Models `casemate-cloud cluster recover` or `restore all`. The command is killed after
    /// `passes`.
    pub(super) fn recover(&mut self, passes: usize) -> Option<ServiceEnding> {
        let instances = &self.world.database.record.instances;
        if instances.iter().all(|it| it.phase != Phase::Restoring) {
            self.world.start_over();
        }

        let mut command = FrontEnd::default();
        command.has_recovery_key = true;
        (0..passes.min(CALM_SECONDS)).find_map(|_| {
            while self.world.advance(&mut command) {}
            self.world.elapsed += Duration::from_secs(1);
            command.ending
        })
    }

    /// Whether the recorded members alone could form a majority.
    fn is_viable(&self) -> bool {
        let record = &self.world.database.record;
        let incarnation =
            record.incarnation.as_ref().map(|it| usize::from_str_radix(it, 16).unwrap());
        incarnation.is_some_and(|it| self.world.hsms.is_viable(it, &record.instances))
    }

    /// Models `casemate-cloud cluster adopt`, which refuses a cluster that has its majority.
    fn adopt(&mut self, names: &[&str]) {
        let world = &mut self.world;
        let old = world.database.record.clone();
        let has_majority = old.instances.iter().any(|it| {
            let incarnation = world.hsms.writable(&it.name).map(|it| format!("{it:016x}"));
            incarnation.is_some() && incarnation == old.incarnation
        });
        assert!(!has_majority, "`cluster adopt` refuses");

        let daemons = world.census(world.now());
        let mut members = Vec::new();
        for name in names {
            let daemon = daemons.iter().find(|it| it.name == *name).expect("it is not unknown");
            world.enlist(daemon);
            let slot = world.database.hsms.iter().find(|(slot, _)| slot.id == daemon.slot_id());
            let slot = slot.map_or_else(|| Slot::without_interface(daemon), |it| it.0.clone());
            members.push(Instance::adopted(daemon, slot, "release", UnixMillis(world.now())));
        }

        world.database.record = old.taken_over_by(members);
        old.instances.iter().for_each(|it| world.hsms.stop(&it.name));
        self.front_end = FrontEnd::default();
    }
}
