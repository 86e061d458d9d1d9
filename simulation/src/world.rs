//! One seed's members and their disks: starting, crashing and restarting them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::daemon::{FenceReason, HsmPeers, contact};
use casemate_cluster::runtime::Scheduler as _;
use casemate_cluster::simulated_disk::SimulatedDisk;
use casemate_cluster::{BoxFuture, Cluster, Config, Replica, StartMode, Transport};
use casemate_hsm::{Applier, Reader, Witness};
use casemate_protocol::identity::HsmId;

use crate::customer::Customer;
use crate::disk::{CrashingDisk, End};
use crate::invariants::{Invariants, Watched};
use crate::machine::{Ids, Machine};
use crate::membership::HsmProcess;
use crate::network::{APPLICATIONS, Network, PEERS};
use crate::peers::Links;
use crate::random::Random;
use crate::scheduler::{Pace, Simulation, WORLD};
use crate::server::Server;

/// What runs on a machine.
#[derive(Clone)]
pub enum Kind {
    /// An HSM.
    Hsm(Machine),
    /// An admitted witness.
    Witness(Arc<Witness>),
}

/// An HSM, or the witness.
struct Hsm {
    kind: Kind,
    /// The disk's content as the next process will find it.
    disk: SimulatedDisk,
    /// Whether it has ever received the cluster's state.
    joined: bool,
    process: Option<Process>,
}

struct Process {
    disk: Arc<CrashingDisk>,
    /// `None` for the witness.
    server: Option<Arc<Server>>,
    /// `None` until Raft has started.
    cluster: Option<Arc<Cluster>>,
}

struct State {
    random: Random,
    hsms: BTreeMap<u64, Hsm>,
    /// Members whose removal was requested.
    leaving: BTreeSet<u64>,
    /// Members that were removed. Their machines may still run.
    removed: BTreeSet<u64>,
    machines: u64,
    /// The masking key version that the cluster must reach.
    masking_key: u32,
    log: String,
    violation: Option<String>,
}

/// The simulated world. Clones share their state.
#[derive(Clone)]
pub struct World {
    /// Time and tasks.
    pub simulation: Simulation,
    /// The network.
    pub network: Network,
    customer: Arc<Customer>,
    pub(crate) invariants: Invariants,
    config: Config,
    /// How long a voter may lag before it is replaced.
    pub(crate) lost_after: Duration,
    state: Arc<Mutex<State>>,
}

impl World {
    /// Creates a world without members.
    #[must_use]
    pub fn new(customer: Arc<Customer>, random: &mut Random) -> Self {
        let simulation = Simulation::new(random);
        let network = Network::new(&simulation, random);
        // Small limits, so that snapshots, segment removal, reads from disk and the replacement of voters all occur.
        let lost_after = Duration::from_millis(random.between(200, 3_000));
        let config = Config {
            snapshot_every: random.between(10, 60),
            kept_bytes: random.between(0, 20_000),
            held_bytes: usize::try_from(random.between(0, 10_000)).unwrap_or(0),
            ..Config::default()
        };
        let state = State {
            random: random.split(),
            hsms: BTreeMap::new(),
            leaving: BTreeSet::new(),
            removed: BTreeSet::new(),
            machines: 0,
            masking_key: 0,
            log: String::new(),
            violation: None,
        };
        let invariants = Invariants::default();
        let state = Arc::new(Mutex::new(state));
        Self { simulation, network, customer, invariants, config, lost_after, state }
    }

    /// Replaces the small limits, before the first member starts.
    #[cfg(test)]
    pub(crate) fn with_default_limits(self) -> Self {
        Self { config: Config::default(), ..self }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the customer.
    #[must_use]
    pub fn customer(&self) -> &Customer {
        &self.customer
    }

    /// Splits off an RNG.
    #[must_use]
    pub fn random(&self) -> Random {
        self.state().random.split()
    }

    /// Returns an unused machine number.
    #[must_use]
    pub fn next_machine(&self) -> u64 {
        let mut state = self.state();
        state.machines += 1;
        state.machines
    }

    /// Adds a line to the seed's log, with the time and the scheduler's fingerprint.
    pub fn note(&self, what: &str) {
        let (time, (steps, fingerprint)) = (self.simulation.time(), self.simulation.trace());
        let mut state = self.state();
        let line = format!("{:>12.6} {steps:>8} {fingerprint:016x} {what}", time.as_secs_f64());
        // Writing to a string does not fail.
        let _written = writeln!(state.log, "{line}").is_ok();
    }

    /// Returns the log.
    #[must_use]
    pub fn log(&self) -> String {
        self.state().log.clone()
    }

    /// Records a violation. The first one ends the seed.
    pub fn violated(&self, what: String) {
        self.note(&format!("VIOLATION {what}"));
        self.state().violation.get_or_insert(what);
    }

    /// Returns the first violation.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    /// Adds a machine, without starting it.
    pub fn add(&self, node: u64, kind: Kind) {
        let hsm = Hsm { kind, disk: SimulatedDisk::default(), joined: false, process: None };
        self.state().hsms.insert(node, hsm);
    }

    /// Restarts a member.
    pub fn restart(&self, node: u64) {
        let joined = self.state().hsms.get(&node).is_some_and(|hsm| hsm.joined);
        self.start(node, if joined { StartMode::Existing } else { StartMode::Joining });
    }

    /// Starts a member unless it is running.
    pub fn start(&self, node: u64, mode: StartMode) {
        let (kind, ids) = {
            let mut state = self.state();
            let ids = Ids::new(state.random.split());
            let Some(hsm) = state.hsms.get(&node).filter(|hsm| hsm.process.is_none()) else {
                return;
            };
            (hsm.kind.clone(), ids)
        };
        match kind {
            Kind::Witness(witness) => self.run_witness(node, &witness),
            Kind::Hsm(machine) => match machine.start(ids) {
                Ok(module) => self.run_hsm(node, module, mode),
                Err(error) => self
                    .violated(format!("the state machine of hsm {node} does not start: {error}")),
            },
        }
    }

    /// Starts an HSM's process.
    pub(crate) fn run_hsm(&self, node: u64, (reader, applier): (Reader, Applier), mode: StartMode) {
        let Some(machine) = self.machine(node) else { return };
        let stored = machine.clone();
        let peers = Arc::new(HsmPeers::new(node, reader.clone(), move || stored.members()));
        let Some(links) = Links::of_hsm(self, node, &machine, Arc::clone(&peers)) else { return };
        let server = Arc::new(Server::new(node, reader, machine.clone(), self.simulation.clone()));
        let watched = Watched::new(applier, Arc::clone(&server), node, self.invariants.clone());
        self.start_process(node, Some(Arc::clone(&server)));
        let (world, transport) = (self.clone(), links.transport());
        let hsm = HsmProcess { world: self.clone(), node, server, machine, peers, links };
        let process = async move {
            if let Some(cluster) = world.open(node, watched, mode, transport).await {
                world.serve(hsm, cluster).await;
            }
        };
        self.simulation.spawn(node, Box::pin(process));
    }

    /// Gives a new process the disk that the previous one left.
    pub(crate) fn start_process(&self, node: u64, server: Option<Arc<Server>>) {
        {
            let mut state = self.state();
            let random = state.random.split();
            let drift_ppm = i64::try_from(state.random.below(2_001)).unwrap_or(0) - 1_000;
            let Some(hsm) = state.hsms.get_mut(&node) else { return };
            // Each process gets its own clock drift.
            let pace = self.simulation.pace(node);
            self.simulation.set_pace(node, Pace { drift_ppm, ..pace });
            let disk = CrashingDisk::new(hsm.disk.clone(), &self.simulation, node, random);
            hsm.process = Some(Process { disk, server, cluster: None });
        }
        self.note(&format!("hsm {node} starts"));
    }

    /// Starts Raft on this process's disk. `None` if the process crashes meanwhile.
    pub(crate) async fn open<R: Replica + Sync>(
        &self,
        node: u64,
        replica: R,
        mode: StartMode,
        transport: Arc<dyn Transport>,
    ) -> Option<Arc<Cluster>> {
        let config = Config { node, ..self.config };
        let disk = self.disk(node)?;
        let raft_disk = Arc::clone(&disk);
        let opened = Cluster::open_simulated(config, raft_disk, replica, mode, transport).await;
        // Ignore the result if the process crashed meanwhile.
        if disk.has_ended() {
            return None;
        }
        let cluster = match opened {
            Ok(cluster) => Arc::new(cluster),
            Err(error) => {
                if disk.is_faulty() {
                    self.crash(node, End::Kill);
                } else {
                    self.violated(format!("hsm {node} does not start: {error}"));
                }
                return None;
            }
        };
        self.state().hsms.get_mut(&node)?.process.as_mut()?.cluster = Some(Arc::clone(&cluster));
        self.invariants.check_restart_term(node, cluster.status().term);
        Some(cluster)
    }

    /// Serves peers and applications.
    async fn serve(&self, hsm: HsmProcess, cluster: Arc<Cluster>) {
        let (node, server) = (hsm.node, Arc::clone(&hsm.server));
        let (reader, lease) = (server.reader().clone(), cluster.lease());
        reader.ask_contact(move || contact(lease.lost_for(), || 0));
        hsm.start(&cluster);
        while reader.lifecycle().is_none() {
            self.simulation.sleep(Duration::from_millis(10)).await;
        }
        if let Some(hsm) = self.state().hsms.get_mut(&node) {
            hsm.joined = true;
        }
        server.set_clock();
        let world = self.clone();
        self.network.serve(
            (node, APPLICATIONS),
            Some(Arc::new(move |_from, request| {
                let answer = Arc::clone(&server).answer(Arc::clone(&cluster), request);
                world.run_as_task_of(node, Box::pin(answer))
            })),
        );
        self.note(&format!("hsm {node} runs"));
    }

    /// Ends a fenced member for good. No fault clones a member or rolls its disk back, so it must have been removed.
    pub(crate) fn exit_fenced(&self, node: u64, fault: FenceReason) {
        if !self.is_leaving(node) {
            return self.violated(format!("hsm {node} is fenced without a removal: {fault}"));
        }
        let world = self.clone();
        self.spawn(async move { world.destroy_machine(node) });
    }

    /// Runs work as one of an HSM's tasks, so that a crash cancels it.
    fn run_as_task_of(&self, node: u64, work: BoxFuture<Vec<u8>>) -> BoxFuture<Vec<u8>> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = async move {
            // The receiver may be gone.
            let _delivered = sender.send(work.await).is_ok();
        };
        self.simulation.spawn(node, Box::pin(work));
        Box::pin(async move {
            match receiver.await {
                Ok(reply) => reply,
                // The HSM crashed, so no reply arrives.
                Err(_gone) => std::future::pending().await,
            }
        })
    }

    /// Crashes a member now.
    pub fn crash(&self, node: u64, end: End) {
        let Some(disk) = self.disk(node) else { return };
        drop(disk.end(end));
        self.simulation.crash(node);
    }

    /// Records that a member's removal was requested, so that checks stop waiting for it.
    pub fn leaves(&self, node: u64) {
        self.state().leaving.insert(node);
    }

    /// Whether a member's removal was requested.
    #[must_use]
    pub fn is_leaving(&self, node: u64) -> bool {
        self.state().leaving.contains(&node)
    }

    /// Records that a member was removed.
    pub fn removed(&self, node: u64) {
        self.note(&format!("hsm {node} is removed"));
        self.state().removed.insert(node);
    }

    /// Whether a member was removed.
    #[must_use]
    pub fn is_removed(&self, node: u64) -> bool {
        self.state().removed.contains(&node)
    }

    /// Destroys a machine.
    pub fn destroy_machine(&self, node: u64) {
        self.note(&format!("the machine of hsm {node} is destroyed"));
        self.crash(node, End::Kill);
        self.reap();
        self.state().hsms.remove(&node);
    }

    /// Cleans up crashed processes. Called after each step.
    pub fn reap(&self) {
        let ended: Vec<(u64, Process)> = {
            let mut state = self.state();
            let ended = state.hsms.iter_mut().filter_map(|(node, hsm)| {
                let process = hsm.process.take_if(|process| process.disk.has_ended())?;
                // Returns the disk as of the crash; the argument is ignored.
                hsm.disk = process.disk.end(End::Kill);
                Some((*node, process))
            });
            ended.collect()
        };
        for (node, process) in ended {
            self.note(&format!("hsm {node} is dead"));
            self.network.serve((node, PEERS), None);
            self.network.serve((node, APPLICATIONS), None);
            drop(process);
        }
    }

    /// Records that the masking key must end up newer than `version`.
    pub(crate) fn expect_masking_key_after(&self, version: u32) {
        let mut state = self.state();
        state.masking_key = state.masking_key.max(version + 1);
    }

    /// Returns the lowest masking key version that the cluster must reach.
    pub(crate) fn expected_masking_key(&self) -> u32 {
        self.state().masking_key
    }

    /// Returns the node IDs of all machines.
    #[must_use]
    pub fn nodes(&self) -> Vec<u64> {
        self.state().hsms.keys().copied().collect()
    }

    /// Returns the node IDs of those that are not running.
    #[must_use]
    pub fn dead(&self) -> Vec<u64> {
        let state = self.state();
        state
            .hsms
            .iter()
            .filter(|(_, hsm)| hsm.process.is_none())
            .map(|(node, _)| *node)
            .collect()
    }

    /// Returns an HSM's machine.
    #[must_use]
    pub fn machine(&self, node: u64) -> Option<Machine> {
        match &self.state().hsms.get(&node)?.kind {
            Kind::Hsm(machine) => Some(machine.clone()),
            Kind::Witness(_) => None,
        }
    }

    /// Returns the witness, if it has this node ID.
    #[must_use]
    pub fn witness(&self, node: u64) -> Option<Arc<Witness>> {
        match &self.state().hsms.get(&node)?.kind {
            Kind::Hsm(_) => None,
            Kind::Witness(witness) => Some(Arc::clone(witness)),
        }
    }

    /// Returns a member's ID.
    #[must_use]
    pub fn id(&self, node: u64) -> Option<HsmId> {
        let machine = self.machine(node).map(|machine| machine.this().id);
        machine.or_else(|| self.witness(node).map(|witness| witness.id()))
    }

    /// Returns a running member's disk.
    #[must_use]
    pub fn disk(&self, node: u64) -> Option<Arc<CrashingDisk>> {
        self.state().hsms.get(&node)?.process.as_ref().map(|process| Arc::clone(&process.disk))
    }

    /// Returns a running HSM's server.
    #[must_use]
    pub fn server(&self, node: u64) -> Option<Arc<Server>> {
        self.state().hsms.get(&node)?.process.as_ref()?.server.clone()
    }

    /// Returns a running member's Raft instance.
    #[must_use]
    pub fn cluster(&self, node: u64) -> Option<Arc<Cluster>> {
        self.state().hsms.get(&node)?.process.as_ref()?.cluster.clone()
    }

    /// Spawns a task in the outside world.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.simulation.spawn(WORLD, Box::pin(task));
    }

    /// Runs until `over` returns true, or a violation occurs.
    pub fn run_until(&self, mut is_done: impl FnMut() -> bool) {
        self.simulation.run_until(|| {
            self.reap();
            if let Some(violation) = self.invariants.violation() {
                self.violated(violation);
            }
            if let Some((group, message)) = self.simulation.panic() {
                self.violated(format!("hsm {group} panics: {message}"));
            }
            is_done() || self.violation().is_some()
        });
    }
}
