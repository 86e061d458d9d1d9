//! Runs the real planner against modelled HSMs, with faults drawn from a seed.
//!
//! The tests check that the planner never destroys the last or most advanced copy of a cluster.
//! When the faults stop, the cluster must converge, or name a remedy that makes it converge. The
//! environment variable `SEED` replays one run, and `SEEDS` sets the number of runs.

mod hosts;
mod hsms;
mod operator;
mod rotations;
mod scenarios;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use self::hsms::DAY;
use self::world::{Database, FrontEnd, World};

const SEEDS: u64 = 300;
const FAULTY_SECONDS: usize = 90;
const CALM_SECONDS: usize = 150;

#[derive(Default)]
struct Run {
    random: u64,
    world: World,
    front_end: FrontEnd,
    /// A front end that lost its lease in the middle of a pass, and has yet to notice.
    deposed: Option<FrontEnd>,
    dump: Option<Database>,
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}\n{:#?}", self.world.trace.join("\n"), self.world.database.record);
        }
    }
}

impl Run {
    /// `hosts` has the zone of each host of the pool. It is empty for the other drivers.
    fn new(seed: u64, hosts: &str) -> Self {
        let mut run = Self::default();
        run.world.hsms.on_hosts = !hosts.is_empty();
        for zone in hosts.chars() {
            run.world.hosts.add(zone);
        }
        run.random = seed;
        run.world.database.record.id = "cluster".into();
        run.world.trace.push(format!("SEED={seed}"));
        run
    }

    /// A random number below `limit`, from SplitMix64.
    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit.max(1) as u64).unwrap()
    }

    fn note(&mut self, what: &str) {
        self.world.trace.push(format!("{:?} -- {what}", self.world.elapsed));
    }

    fn strike_daemon(&mut self, fault: &str) {
        let index = self.below(self.world.hsms.daemons.len());
        if let Some(name) = self.world.hsms.daemons.keys().nth(index).cloned() {
            self.strike(fault, &name);
        }
    }

    fn strike(&mut self, fault: &str, name: &str) {
        let daemon = self.world.hsms.daemons.get_mut(name).unwrap();
        match fault {
            "crash" => daemon.running = false,
            "partition" => daemon.reachable = !daemon.reachable,
            "host failure" => (daemon.running, daemon.reachable) = (false, false),
            _ => {
                (daemon.running, daemon.disk, daemon.id) = (false, None, None);
                self.world.losses += 1;
            }
        }
        self.note(&format!("{fault} of {name}"));
    }

    fn create_hsm(&mut self) {
        let zone = ["a", "b", "c"][self.below(3)];
        self.world.create_hsm_in(zone);
    }

    fn delete_hsm(&mut self, id: &str) {
        self.note(&format!("delete {id}"));
        self.world.database.hsms.iter_mut().for_each(|(slot, wanted)| *wanted &= slot.id != id);
    }

    fn delete_all_hsms(&mut self) {
        self.note("delete all HSMs");
        self.world.database.hsms.iter_mut().for_each(|(_, wanted)| *wanted = false);
    }

    fn disturb(&mut self) {
        let wanted = self.world.database.hsms.iter().filter(|(_, wanted)| *wanted).count();
        match self.below(100) {
            0..20 => self.world.create_key(),
            20..32 if wanted < 3 => self.create_hsm(),
            32..36 if wanted > 0 => {
                let index = self.below(self.world.database.hsms.len());
                self.delete_hsm(&self.world.database.hsms[index].0.id.clone());
            }
            36..38 => self.delete_all_hsms(),
            38..50 => self.strike_daemon("crash"),
            50..54 => self.strike_daemon("partition"),
            54..60 => self.strike_daemon("lost disk"),
            60..63 => {
                self.note("power loss");
                self.world.hsms.daemons.values_mut().for_each(|it| it.running = false);
                (self.front_end, self.deposed) = (FrontEnd::default(), None);
            }
            63..69 => self.front_end = FrontEnd::default(),
            69..75 => {
                self.note("the lease expires");
                self.deposed = Some(std::mem::take(&mut self.front_end));
            }
            75..80 => {
                self.note("dump the database");
                self.dump = Some(self.world.database.clone());
            }
            80..84 if self.dump.is_some() => {
                self.note("restore the dump");
                self.world.database = self.dump.clone().unwrap();
                self.world.losses += 1;
                (self.front_end, self.deposed) = (FrontEnd::default(), None);
            }
            84..88 => {
                let days = [-1_000, -8, 0, 3, 8, 1_000][self.below(6)];
                self.note(&format!("the clock is off by {days} days"));
                self.front_end.skew = days * DAY;
            }
            88.. if self.world.hsms.on_hosts => self.disturb_pool(),
            _ => {}
        }
    }

    fn disturb_pool(&mut self) {
        match self.below(12) {
            0..5 => self.strike_daemon("host failure"),
            5..8 => self.world.hosts.is_full = !self.world.hosts.is_full,
            8..10 => {
                self.note("the accept list drops every member");
                self.world.hsms.drop_all_from_list();
            }
            10 => {
                let index = self.below(self.world.hosts.zones.len());
                let host = *self.world.hosts.zones.keys().nth(index).unwrap();
                self.note(&format!("drain {host}"));
                self.world.database.drained.insert(host);
            }
            _ => {
                self.note("the hosts get new addresses");
                self.world.renumber();
                (self.front_end, self.deposed) = (FrontEnd::default(), None);
            }
        }
    }

    /// Runs the front end, and injects a fault between two actions with a chance of 1 in `rarity`.
    fn suffer(&mut self, rarity: usize) {
        for _ in 0..FAULTY_SECONDS * 6 {
            if self.below(rarity) == 0 {
                self.disturb();
            }
            // The executor checks its lease before each action, so a front end can still perform
            // one action after losing the lease.
            if self.below(12) == 0
                && let Some(mut deposed) = self.deposed.take()
            {
                self.world.advance(&mut deposed);
            }
            if !self.world.advance(&mut self.front_end) {
                self.world.elapsed += Duration::from_millis(500);
            }
        }

        self.note("the faults stop");
        self.world.hosts.is_full = false;
        self.world.hsms.daemons.values_mut().for_each(|it| it.reachable = true);
        self.front_end = FrontEnd::default();
    }

    fn converges(&mut self) -> bool {
        (0..CALM_SECONDS).any(|_| {
            self.world.elapsed += Duration::from_secs(1);
            self.front_end.converged = false;
            while self.world.advance(&mut self.front_end) {}
            self.front_end.converged
        })
    }
}

#[test]
fn no_best_copy_is_destroyed_and_the_cluster_converges() {
    simulate(false, chosen_seeds());
}

#[test]
fn the_same_holds_on_a_pool_of_hosts() {
    simulate(true, chosen_seeds());
}

#[test]
fn a_removed_witness_in_an_old_dump_does_not_halt_an_upgrade() {
    simulate(false, 2078..2079);
}

#[test]
fn a_witness_that_loses_its_disk_does_not_halt_an_upgrade() {
    simulate(false, 2761..2762);
}

#[test]
fn a_witness_gives_up_the_address_of_an_hsm_in_an_old_dump() {
    simulate(false, 4179..4180);
}

fn chosen_seeds() -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    number("SEED").map_or_else(|| 0..number("SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1)
}

fn simulate(on_hosts: bool, seeds: Range<u64>) {
    let mut steps = BTreeSet::new();
    for seed in seeds.clone() {
        let pools = ["aaabbbccc", "aabbcc", "aabc", "aaaabbbbcccc"];
        let hosts = pools[usize::try_from(seed).unwrap() % pools.len()];
        let mut run = Run::new(seed, if on_hosts { hosts } else { "" });
        for _ in 0..=run.below(3) {
            run.create_hsm();
        }

        let rarity = 2 + run.below(8);
        run.suffer(rarity);
        run.heal();

        let Database { record, drained, .. } = &run.world.database;
        assert!(!run.world.hsms.has_unlisted_member(&record.instances), "one is still unlisted");
        assert!(record.instances.iter().all(|it| !drained.contains(&it.provider_ip)));

        steps.extend(
            run.world.trace.iter().filter_map(|line| Some(line.split(' ').nth(1)?.to_owned())),
        );
    }

    for step in "adopt enlist set-aside expel release close dissolve restore upgrade".split(' ') {
        assert!(
            steps.contains(step) || seeds.end - seeds.start < SEEDS,
            "no run took the step {step}"
        );
    }
}
