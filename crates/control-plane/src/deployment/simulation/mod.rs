//! Drives the planner through seeded faults. It never destroys the last or most advanced copy, and
//! it converges when the faults stop. `SEED` replays one run, and `SEEDS` sets their number.

mod hsms;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use self::hsms::DAY;
use self::world::{Database, FrontEnd, World};
use super::record::Phase;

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
    was_restored: bool,
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}\n{:#?}", self.world.trace.join("\n"), self.world.database.record);
        }
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut run = Self::default();
        run.random = seed;
        run.world.database.record.id = "cluster".into();
        run.world.trace.push(format!("SEED={seed}"));
        run
    }

    /// SplitMix64.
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
        let Some((name, daemon)) = self.world.hsms.daemons.iter_mut().nth(index) else { return };
        match fault {
            "crash" => daemon.running = false,
            "partition" => daemon.reachable = !daemon.reachable,
            "host failure" => (daemon.running, daemon.reachable) = (false, false),
            _ => {
                (daemon.running, daemon.disk, daemon.id) = (false, None, None);
                self.world.losses += 1;
            }
        }
        let what = format!("{fault} of {name}");
        self.note(&what);
    }

    fn delete_all_hsms(&mut self) {
        self.note("delete all HSMs");
        self.world.database.hsms.iter_mut().for_each(|(_, wanted)| *wanted = false);
    }

    fn disturb(&mut self) {
        let wanted = self.world.database.hsms.iter().filter(|(_, wanted)| *wanted).count();
        match self.below(100) {
            0..20 => self.world.create_key(),
            20..32 if wanted < 3 => self.world.create_hsm(),
            32..36 if wanted > 0 => {
                let index = self.below(self.world.database.hsms.len());
                self.world.database.hsms[index].1 = false;
                self.note(&format!("delete {}", self.world.database.hsms[index].0.id));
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
                self.was_restored = true;
                self.world.database = self.dump.clone().unwrap();
                self.world.losses += 1;
                (self.front_end, self.deposed) = (FrontEnd::default(), None);
            }
            84..88 => {
                let days = [-1_000, -8, 0, 3, 8, 1_000][self.below(6)];
                self.note(&format!("the clock is off by {days} days"));
                self.front_end.skew = days * DAY;
            }
            88..94 if self.world.hsms.on_hosts => self.strike_daemon("host failure"),
            94..97 if self.world.hsms.on_hosts => self.world.is_full = !self.world.is_full,
            97.. if self.world.hsms.on_hosts => {
                self.note("the accept list drops every member");
                self.world.hsms.drop_all_from_list();
            }
            _ => {}
        }
    }

    /// Faults fall between any two actions.
    fn suffer(&mut self, rarity: usize) {
        for _ in 0..FAULTY_SECONDS * 6 {
            if self.below(rarity) == 0 {
                self.disturb();
            }
            // The executor checks its lease before each action, so one more can slip through.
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
        self.world.is_full = false;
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

    /// Only a cluster that has lost its majority for good needs its customer and the operator.
    fn heal(&mut self) {
        if self.converges() {
            let instances = &self.world.database.record.instances;
            assert!(!self.world.hsms.has_unlisted_member(instances), "an unlisted member remains");
            return;
        }
        let record = &self.world.database.record;
        let incarnation =
            record.incarnation.as_ref().map(|it| usize::from_str_radix(it, 16).unwrap());
        let is_viable = incarnation.is_some_and(|it| self.world.hsms.is_viable(it));
        let has_members = record.instances.iter().any(|it| it.phase == Phase::Member);
        // Hosts that are down hide their daemons from an old database, which can take `adopt` to repair.
        let may_need_operator = self.world.hsms.on_hosts && self.was_restored;
        assert!(
            may_need_operator || !(is_viable && has_members),
            "a majority is left, but the cluster does not converge"
        );
        for name in self.world.unknown_names() {
            self.world.hsms.daemons.remove(&name);
        }
        self.delete_all_hsms();
        assert!(self.converges(), "the HSMs cannot be deleted");
        self.world.create_hsm();
        self.world.create_hsm();
        assert!(self.converges(), "the cluster cannot be revived");
    }
}

#[test]
fn no_best_copy_is_destroyed_and_the_cluster_converges() {
    simulate(false);
}

#[test]
fn the_same_holds_on_a_pool_of_hosts() {
    simulate(true);
}

fn simulate(on_hosts: bool) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds =
        number("SEED").map_or_else(|| 0..number("SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let mut steps = BTreeSet::new();
    for seed in seeds.clone() {
        let mut run = Run::new(seed);
        run.world.hsms.on_hosts = on_hosts;
        for _ in 0..=run.below(3) {
            run.world.create_hsm();
        }
        let rarity = 2 + run.below(8);
        run.suffer(rarity);
        run.heal();
        steps.extend(
            run.world.trace.iter().filter_map(|line| Some(line.split(' ').nth(1)?.to_owned())),
        );
    }
    for step in
        "adopt enlist set-aside expel keep release close dissolve restore upgrade".split(' ')
    {
        assert!(
            steps.contains(step) || seeds.end - seeds.start < SEEDS,
            "no run took the step {step}"
        );
    }
}
