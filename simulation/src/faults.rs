//! Seeded faults of HSMs, disks and links, injected until the healing phase.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::disk::End;
use crate::network::{LinkConditions, OUTSIDERS};
use crate::random::Random;
use crate::scheduler::Pace;
use crate::world::World;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The members are split in two.
    Partition,
    /// One HSM is partitioned from its peers. Applications still reach it.
    Isolation,
    /// One HSM is partitioned from its peers and from applications.
    Disappearance,
    /// One link is blocked in one direction.
    OneWay,
    /// Messages are delayed, lost and duplicated.
    LossyNetwork,
    /// A process is killed.
    Kill,
    /// A machine loses power.
    PowerLoss,
    /// A process is killed during a disk operation.
    KillAtDisk,
    /// A machine loses power during a disk operation.
    PowerLossAtDisk,
    /// A process is killed at a random await.
    KillAtAwait,
    /// All machines lose power.
    Blackout,
    /// A process is paused.
    Stop,
    /// Fsyncs are slow.
    SlowDisk,
    /// A disk is full.
    FullDisk,
    /// An fsync fails.
    FailingDisk,
    /// A system clock is wrong for a while.
    Clock,
    /// A snapshot is taken now.
    Snapshot,
    /// An HSM or a witness is added.
    Join,
    /// An HSM or the witness is removed.
    Removal,
    /// The masking key is rotated.
    MaskingKey,
}

const FAULTS: [(Fault, u64); 20] = [
    (Fault::Partition, 10),
    (Fault::Isolation, 10),
    (Fault::Disappearance, 10),
    (Fault::OneWay, 10),
    (Fault::LossyNetwork, 10),
    (Fault::Kill, 10),
    (Fault::PowerLoss, 10),
    (Fault::KillAtDisk, 6),
    (Fault::PowerLossAtDisk, 14),
    (Fault::KillAtAwait, 10),
    (Fault::Blackout, 3),
    (Fault::Stop, 10),
    (Fault::SlowDisk, 6),
    (Fault::FullDisk, 4),
    (Fault::FailingDisk, 3),
    (Fault::Clock, 6),
    (Fault::Snapshot, 6),
    (Fault::Join, 6),
    (Fault::Removal, 6),
    (Fault::MaskingKey, 6),
];
/// Faults keep the number of members within this range.
const MEMBERS: (usize, usize) = (3, 6);

/// How often to check whether an HSM has crashed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The count of each injected fault.
pub type Injected = BTreeMap<Fault, u64>;

struct State {
    random: Random,
    injected: Injected,
    over: bool,
    /// Whether a membership change is in progress.
    changing: bool,
}

/// The fault injector. Clones share their state.
#[derive(Clone)]
pub struct Faults {
    world: World,
    state: Arc<Mutex<State>>,
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Faults {
    /// Creates an injector.
    #[must_use]
    pub fn new(world: &World, random: &mut Random) -> Self {
        let state = State {
            random: random.split(),
            injected: Injected::new(),
            over: false,
            changing: false,
        };
        Self { world: world.clone(), state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn between(&self, least: u64, most: u64) -> u64 {
        self.state().random.between(least, most)
    }

    fn one(&self, of: &[u64]) -> Option<u64> {
        self.state().random.pick(of).copied()
    }

    /// Returns the faults injected so far.
    #[must_use]
    pub fn injected(&self) -> Injected {
        self.state().injected.clone()
    }

    /// Whether no membership change is in progress.
    #[must_use]
    pub fn have_ended(&self) -> bool {
        !self.state().changing
    }

    /// Injects faults until [`Self::heal`].
    pub async fn run(self) {
        loop {
            let pause = self.between(20, 900);
            self.world.simulation.sleep(ms(pause)).await;
            if self.state().over {
                return;
            }
            let fault = {
                let random = &mut self.state().random;
                let mut draw = random.below(FAULTS.iter().map(|(_, weight)| weight).sum());
                let drawn = FAULTS.iter().find(|(_, weight)| {
                    let found = draw < *weight;
                    draw = draw.saturating_sub(*weight);
                    found
                });
                drawn.map_or(Fault::LossyNetwork, |(fault, _)| *fault)
            };
            self.inject(fault);
        }
    }

    fn is_running(&self, node: u64) -> bool {
        self.world.disk(node).is_some_and(|disk| !disk.has_ended())
    }

    fn inject(&self, fault: Fault) {
        let nodes = self.world.nodes();
        let Some(node) = self.one(&nodes) else { return };
        let what = match fault {
            Fault::Partition => self.partition(&nodes),
            Fault::Isolation | Fault::Disappearance => {
                let others = nodes.iter().copied().filter(|other| *other != node);
                let everybody = if fault == Fault::Isolation { 0..0 } else { OUTSIDERS };
                let links =
                    others.chain(everybody).flat_map(|other| [(node, other), (other, node)]);
                self.cut_for(links);
                format!("hsm {node}")
            }
            Fault::OneWay => {
                let others: Vec<u64> =
                    nodes.iter().copied().filter(|other| *other != node).collect();
                let Some(other) = self.one(&others) else { return };
                self.cut_for([(node, other)]);
                format!("from hsm {node} to hsm {other}")
            }
            Fault::LossyNetwork => self.degrade_network(),
            Fault::Kill | Fault::PowerLoss if !self.is_running(node) => return,
            Fault::Kill | Fault::PowerLoss => {
                let end = if fault == Fault::Kill { End::Kill } else { End::PowerLoss };
                self.world.crash(node, end);
                self.restart_later(node);
                format!("hsm {node}")
            }
            Fault::KillAtDisk | Fault::PowerLossAtDisk => {
                let end = if fault == Fault::KillAtDisk { End::Kill } else { End::PowerLoss };
                let changes = self.between(0, 24);
                let Some(disk) = self.world.disk(node) else { return };
                disk.crash_after(changes, end);
                self.restart_later(node);
                format!("hsm {node} after {changes} changes")
            }
            Fault::KillAtAwait => {
                let Some(what) = self.kill_at_await(node) else { return };
                what
            }
            Fault::Blackout => {
                for node in &nodes {
                    self.world.crash(*node, End::PowerLoss);
                    self.restart_later(*node);
                }
                String::new()
            }
            Fault::Stop => self.stop(node),
            Fault::SlowDisk => self.slow_disk(node),
            Fault::Clock => self.wrong_clock(node),
            Fault::Join | Fault::Removal => {
                let Some(what) = self.change_members(fault) else { return };
                what
            }
            Fault::MaskingKey => self.request_rotation(),
            Fault::FullDisk | Fault::FailingDisk => {
                let Some(what) = self.inject_disk_fault(node, fault) else { return };
                what
            }
            Fault::Snapshot => {
                let Some(cluster) = self.world.cluster(node) else { return };
                cluster.snapshot_now();
                format!("hsm {node}")
            }
        };
        self.world.note(&format!("FAULT {fault:?} {what}"));
        *self.state().injected.entry(fault).or_default() += 1;
    }

    fn stop(&self, node: u64) -> String {
        let time = self.between(50, 3_000);
        self.world.simulation.stop(node, true);
        self.later(time, move |world| world.simulation.stop(node, false));
        format!("hsm {node} for {time} ms")
    }

    fn later(&self, time: u64, act: impl FnOnce(&World) + Send + 'static) {
        let world = self.world.clone();
        let sleep = self.world.simulation.sleep(ms(time));
        self.world.spawn(async move {
            sleep.await;
            act(&world);
        });
    }

    /// Restarts an HSM some time after it crashes, which for a scheduled disk crash may be much later.
    fn restart_later(&self, node: u64) {
        let (faults, time, disk) = (self.clone(), self.between(10, 4_000), self.world.disk(node));
        self.world.spawn(async move {
            let is_running = || disk.as_ref().is_some_and(|disk| !disk.has_ended());
            while is_running() && !faults.state().over {
                faults.world.simulation.sleep(POLL_INTERVAL).await;
            }
            faults.world.simulation.sleep(ms(time)).await;
            faults.world.restart(node);
        });
    }

    fn kill_at_await(&self, node: u64) -> Option<String> {
        self.world.disk(node).filter(|disk| !disk.has_ended())?;
        let (steps, world) = (self.between(1, 400), self.world.clone());
        self.world.simulation.after_steps(node, steps, move || world.crash(node, End::Kill));
        self.restart_later(node);
        Some(format!("hsm {node} after {steps} steps"))
    }

    fn cut_for(&self, links: impl IntoIterator<Item = (u64, u64)>) {
        for (from, to) in links {
            self.world.network.cut(from, to);
        }
        let time = self.between(100, 4_000);
        self.later(time, |world| world.network.heal());
    }

    fn partition(&self, nodes: &[u64]) -> String {
        let side = self.between(1, (1 << nodes.len()) - 2);
        let here = |node: &u64| {
            nodes.iter().position(|one| one == node).is_some_and(|at| side >> at & 1 == 1)
        };
        let (one, other): (Vec<u64>, Vec<u64>) = nodes.iter().partition(|node| here(node));
        self.cut_for(one.iter().flat_map(|from| other.iter().map(move |to| (*from, *to))));
        self.cut_for(other.iter().flat_map(|from| one.iter().map(move |to| (*from, *to))));
        format!("{one:?} from {other:?}")
    }

    fn degrade_network(&self) -> String {
        let conditions = {
            let random = &mut self.state().random;
            let most = 2_000 << random.below(8);
            LinkConditions {
                delay_us: (100, most),
                lost_per_mille: random.below(200),
                repeated_per_mille: random.below(200),
            }
        };
        self.world.network.set_conditions(conditions);
        let time = self.between(100, 3_000);
        self.later(time, |world| world.network.set_conditions(LinkConditions::default()));
        format!("{conditions:?} for {time} ms")
    }

    fn wrong_clock(&self, node: u64) -> String {
        // Stay within the skew at which an HSM still accepts time-dependent writes.
        let most: i64 = [1_000, 5_000, 14_000][self.state().random.index(3)];
        let ahead_ms = i64::try_from(self.between(0, 2 * most.unsigned_abs())).unwrap_or(0) - most;
        let pace = self.world.simulation.pace(node);
        self.world.simulation.set_pace(node, Pace { ahead_ms, ..pace });
        let time = self.between(100, 3_000);
        self.later(time, move |world| {
            let pace = world.simulation.pace(node);
            world.simulation.set_pace(node, Pace { ahead_ms: 0, ..pace });
        });
        format!("hsm {node}: {ahead_ms} ms ahead for {time} ms")
    }

    /// Adds or removes a member, one at a time.
    fn change_members(&self, fault: Fault) -> Option<String> {
        let members = self.world.members();
        let fits = if fault == Fault::Join {
            members.len() < MEMBERS.1
        } else {
            members.len() > MEMBERS.0
        };
        if self.state().changing || !fits {
            return None;
        }
        self.state().changing = true;
        let (faults, node) = (self.clone(), self.one(&members)?);
        // A witness helps only with an even number of HSMs.
        let witness = self.world.seated_witness().is_none() && members.len().is_multiple_of(2);
        let witness = witness && self.between(0, 1) == 1;
        self.world.spawn(async move {
            let world = &faults.world;
            let changed = match fault {
                Fault::Join if witness => world.add_witness().await,
                Fault::Join => world.add_hsm().await,
                _ => world.remove_member(node).await,
            };
            if let Err(cause) = changed {
                world.violated(format!("{fault:?}: {cause}"));
            }
            faults.state().changing = false;
            // The removed machine may run on, unaware of its removal.
            if world.is_removed(node) && faults.between(0, 1) == 1 {
                let time = faults.between(0, 3_000);
                faults.later(time, move |world| world.destroy_machine(node));
            }
        });
        let removal = fault == Fault::Removal;
        Some(if removal { format!("of hsm {node}") } else { String::new() })
    }

    fn request_rotation(&self) -> String {
        let world = self.world.clone();
        self.world.spawn(async move {
            if let Err(cause) = world.request_rotation().await {
                world.violated(format!("no new masking key: {cause}"));
            }
        });
        String::new()
    }

    fn slow_disk(&self, node: u64) -> String {
        let pace = self.world.simulation.pace(node);
        let most = 2_000 << self.between(0, 8);
        self.world.simulation.set_pace(node, Pace { sync_us: (1_000, most), ..pace });
        let time = self.between(100, 3_000);
        self.later(time, move |world| {
            let pace = world.simulation.pace(node);
            let sync_us = Pace::default().sync_us;
            world.simulation.set_pace(node, Pace { sync_us, ..pace });
        });
        format!("hsm {node}: up to {most} us for {time} ms")
    }

    fn inject_disk_fault(&self, node: u64, fault: Fault) -> Option<String> {
        let disk = self.world.disk(node)?;
        disk.mark_faulty();
        let time = self.between(100, 3_000);
        if fault == Fault::FullDisk {
            let room = self.between(0, 3_000);
            disk.faults().set_room(usize::try_from(room).ok());
            self.later(time, move |_| disk.faults().set_room(None));
            Some(format!("hsm {node}: {room} bytes of room for {time} ms"))
        } else {
            disk.faults().fail_syncs(true);
            // Only a restart clears a failed fsync.
            self.later(time, move |world| {
                if !disk.has_ended() {
                    world.crash(node, End::Kill);
                }
            });
            self.later(time + 1_000, move |world| world.restart(node));
            Some(format!("hsm {node} for {time} ms"))
        }
    }

    /// Stops injecting faults, and heals those in effect.
    pub fn heal(&self) {
        self.state().over = true;
        let world = &self.world;
        world.network.heal();
        world.network.set_conditions(LinkConditions::default());
        for node in world.nodes() {
            world.simulation.stop(node, false);
            let pace = world.simulation.pace(node);
            world.simulation.set_pace(node, Pace { drift_ppm: pace.drift_ppm, ..Pace::default() });
            if let Some(disk) = world.disk(node).filter(|disk| disk.is_faulty()) {
                disk.faults().set_room(None);
                world.crash(node, End::Kill);
            }
        }
    }
}
