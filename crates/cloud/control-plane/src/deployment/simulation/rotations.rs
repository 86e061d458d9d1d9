//! Tests each stage of a rotation of the credentials against each kind of loss.
//!
//! The planner sees a rotation only as a new installation CA, which the cluster, the daemons and
//! the hosts take over in turn. So these stages are finer than those of the credentials file.

use super::Run;
use super::world::FrontEnd;
use crate::deployment::report::ServiceEnding;

/// Three hosts in each zone, so that no remedy needs to add a host.
const HOSTS: &str = "abcabcabc";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The new CA is not in use yet.
    Announced,
    /// The front ends use the new CA.
    Moving,
    /// The cluster has pinned the new CA, and one daemon is stopped for its restart.
    Restarting,
    /// Only the hosts lack the new CA.
    Retired,
    /// The hosts of one zone have the new CA.
    OneZoneConfigured,
    Finished,
}

const STAGES: [Stage; 6] = [
    Stage::Announced,
    Stage::Moving,
    Stage::Restarting,
    Stage::Retired,
    Stage::OneZoneConfigured,
    Stage::Finished,
];

#[derive(Clone, Copy, Debug)]
enum Loss {
    Disks(usize),
    Hosts(usize),
    Power,
    /// The database returns to a dump from before the rotation.
    Database,
}

const LOSSES: [Loss; 7] = [
    Loss::Disks(1),
    Loss::Disks(2),
    Loss::Disks(3),
    Loss::Hosts(1),
    Loss::Hosts(2),
    Loss::Power,
    Loss::Database,
];

impl Run {
    /// A cluster of three HSMs, whose rotation has come as far as `stage`.
    fn rotating(is_service: bool, stage: Stage, hosts: &str) -> Self {
        let mut run = Self::new(0, hosts);
        run.world.is_service = is_service;
        let mut run = run.brought_up("abc");

        // A tenant's cluster that loses every disk has only its backups in this model.
        run.world.elapsed += run.world.plan().backup_interval;
        run.run_until("back-up");
        run.dump = Some(run.world.database.clone());

        if stage >= Stage::Moving {
            run.world.ca_version += 1;
            run.world.hosts.outdated = run.world.hosts.zones.keys().copied().collect();
        }
        if stage >= Stage::Restarting {
            run.run_until("upgrade");
        }
        if stage >= Stage::Retired {
            assert!(run.converges());
        }
        if stage >= Stage::OneZoneConfigured {
            run.configure_zones("a");
        }
        if stage == Stage::Finished {
            run.configure_zones("bc");
        }
        run.note(&format!("the rotation stops at {stage:?}"));
        run
    }

    fn configure_zones(&mut self, zones: &str) {
        for (host, zone) in self.world.hosts.zones.clone() {
            if zones.contains(zone) {
                self.world.configure(host);
                assert!(self.converges());
            }
        }
    }

    fn lose(&mut self, loss: Loss) {
        match loss {
            Loss::Disks(count) => (0..count).for_each(|index| drop(self.hit("lost disk", index))),
            Loss::Hosts(count) => {
                (0..count).for_each(|index| drop(self.hit("host failure", index)));
            }
            Loss::Power => (0..3).for_each(|index| drop(self.hit("crash", index))),
            Loss::Database => self.world.database = self.dump.clone().unwrap(),
        }
        self.front_end = FrontEnd::default();
    }

    fn lose_everything(&mut self) {
        self.note("everything is lost");
        self.world.hsms.daemons.clear();
        self.front_end = FrontEnd::default();
    }

    /// Follows the remedies, none of which may add a host. Returns their reasons.
    fn assert_heals(&mut self) -> Vec<String> {
        let hosts = self.world.hosts.zones.clone();
        let reasons = self.heal();

        assert_eq!(self.world.hosts.zones, hosts, "a remedy has added a host");
        assert_eq!(self.zones(), "abc");
        self.assert_has_all_keys();
        reasons
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn the_remedies_repair_each_loss_at_each_stage_and_add_no_host() {
    for stage in STAGES {
        for loss in LOSSES {
            for is_service in [true, false] {
                let mut run = Run::rotating(is_service, stage, HOSTS);
                run.note(&format!("{loss:?}, service cluster: {is_service}"));
                run.lose(loss);
                run.assert_heals();
            }
        }
    }
}

#[test]
fn a_recovery_stops_in_its_first_pass_exactly_if_every_empty_host_is_outdated() {
    for stage in STAGES {
        let mut run = Run::rotating(true, stage, HOSTS);
        run.lose_everything();

        let is_outdated = (Stage::Moving..=Stage::Retired).contains(&stage);
        assert_eq!(
            run.recover(1),
            is_outdated.then_some(ServiceEnding::OutdatedHosts),
            "{stage:?}"
        );
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_recovery_that_is_killed_after_any_pass_has_a_remedy_at_each_stage() {
    for stage in STAGES {
        for passes in 0..12 {
            for is_everything_lost in [true, false] {
                let mut run = Run::rotating(true, stage, HOSTS);
                if is_everything_lost {
                    run.lose_everything();
                } else {
                    run.lose(Loss::Disks(3));
                }
                run.recover(passes);

                let reasons = run.assert_heals();
                assert!(passes > 1 || reasons[0] == "recovery_interrupted", "{reasons:?}");
            }
        }
    }
}

#[test]
fn one_remedy_configures_and_recovers_a_pool_whose_only_hosts_have_lost_their_disks() {
    let mut run = Run::rotating(true, Stage::Retired, "abc");
    run.lose_everything();
    assert_eq!(run.assert_heals(), ["majority_lost"]);
}

#[test]
fn a_crowded_zone_is_relieved_by_an_outdated_host_and_not_by_a_further_one() {
    let mut run = Run::rotating(true, Stage::OneZoneConfigured, HOSTS);
    run.hit("host failure", 1);
    assert_eq!(run.assert_heals(), ["zone_exposed"]);
}
