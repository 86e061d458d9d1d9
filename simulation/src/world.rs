//! The HSMs of one seed, and their witness: their lives and disks, how they are started, crash and come back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_cluster::runtime::Scheduler as _;
use casemate_cluster::simulated_disk::SimulatedDisk;
use casemate_cluster::testing::told_term;
use casemate_cluster::{BoxFuture, Cluster, Config, Replica, StartMode, Transport};
use casemate_hsm::{Applier, Contact, Reader, Witness};
use casemate_protocol::identity::HsmId;

use crate::customer::Customer;
use crate::disk::{End, MortalDisk};
use crate::door::{Caller, Refusals, receives};
use crate::invariants::{Invariants, Watched};
use crate::machine::{Ids, Machine};
use crate::membership::follow;
use crate::network::{APPLICATIONS, Network, PEERS};
use crate::random::Random;
use crate::scheduler::{Pace, Simulation, WORLD};
use crate::server::Server;

/// What runs on a machine.
#[derive(Clone)]
pub enum Kind {
    /// An HSM.
    Hsm(Machine),
    /// The witness, which has its place.
    Witness(Arc<Witness>),
}

/// An HSM, or the witness.
struct Hsm {
    kind: Kind,
    /// What its next life finds.
    left: SimulatedDisk,
    /// Whether it has had the cluster's state.
    joined: bool,
    life: Option<Living>,
}

struct Living {
    disk: Arc<MortalDisk>,
    /// None of the witness.
    server: Option<Arc<Server>>,
    /// None until it is open.
    cluster: Option<Arc<Cluster>>,
}

struct State {
    random: Random,
    hsms: BTreeMap<u64, Hsm>,
    /// Those that are to be taken out of the cluster, or were.
    leaving: BTreeSet<u64>,
    /// Those that were; their machines may still run.
    removed: BTreeSet<u64>,
    machines: u64,
    /// The version behind which the masking key must come in the end.
    masking_key: u32,
    log: String,
    violation: Option<String>,
}

/// What there is. Clones are the same one.
#[derive(Clone)]
pub struct World {
    /// Time and tasks.
    pub simulation: Simulation,
    /// The network.
    pub network: Network,
    customer: Arc<Customer>,
    invariants: Invariants,
    config: Config,
    state: Arc<Mutex<State>>,
}

impl World {
    /// Makes a world without an HSM.
    #[must_use]
    pub fn new(customer: Arc<Customer>, random: &mut Random) -> Self {
        let simulation = Simulation::new(random);
        let network = Network::new(&simulation, random);
        // Small, so that all of it happens: snapshots, segments that go, entries that are read from the disk again.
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
        Self { simulation, network, customer, invariants, config, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the customer.
    #[must_use]
    pub fn customer(&self) -> &Customer {
        &self.customer
    }

    /// Splits off random numbers.
    #[must_use]
    pub fn random(&self) -> Random {
        self.state().random.split()
    }

    /// Returns the number of a machine that was never used.
    #[must_use]
    pub fn next_machine(&self) -> u64 {
        let mut state = self.state();
        state.machines += 1;
        state.machines
    }

    /// Notes something in the seed's log, with the time and how far the scheduler is.
    pub fn note(&self, what: &str) {
        let (time, (steps, print)) = (self.simulation.time(), self.simulation.trace());
        let mut state = self.state();
        let line = format!("{:>12.6} {steps:>8} {print:016x} {what}", time.as_secs_f64());
        // Writing to a string does not fail.
        let _written = writeln!(state.log, "{line}").is_ok();
    }

    /// Returns the log.
    #[must_use]
    pub fn log(&self) -> String {
        self.state().log.clone()
    }

    /// Notes that something is wrong: the first that is ends the seed.
    pub fn violated(&self, what: String) {
        self.note(&format!("VIOLATION {what}"));
        self.state().violation.get_or_insert(what);
    }

    /// Returns what is wrong.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    /// Puts a machine there, on which nothing is started yet.
    pub fn add(&self, node: u64, kind: Kind) {
        let hsm = Hsm { kind, left: SimulatedDisk::default(), joined: false, life: None };
        self.state().hsms.insert(node, hsm);
    }

    /// Starts an HSM that was there before.
    pub fn restart(&self, node: u64) {
        let joined = self.state().hsms.get(&node).is_some_and(|hsm| hsm.joined);
        self.start(node, if joined { StartMode::Existing } else { StartMode::Joining });
    }

    /// Starts an HSM, if it does not run.
    pub fn start(&self, node: u64, begin: StartMode) {
        let (kind, ids) = {
            let mut state = self.state();
            let ids = Ids::new(state.random.split());
            let Some(hsm) = state.hsms.get(&node).filter(|hsm| hsm.life.is_none()) else { return };
            (hsm.kind.clone(), ids)
        };
        match kind {
            Kind::Witness(witness) => self.live_as_witness(node, witness),
            Kind::Hsm(machine) => match machine.start(ids) {
                Ok(module) => self.live(node, module, begin),
                Err(error) => self.violated(format!("the module {node} does not start: {error}")),
            },
        }
    }

    /// Runs a module on its machine, where none runs.
    pub(crate) fn live(&self, node: u64, (reader, applier): (Reader, Applier), begin: StartMode) {
        let Some(machine) = self.machine(node) else { return };
        let server = Arc::new(Server::new(node, reader.clone(), machine, self.simulation.clone()));
        let watched = Watched::new(applier, Arc::clone(&server), node, self.invariants.clone());
        self.begin_life(node, Some(Arc::clone(&server)));
        let (world, way, refusals) =
            (self.clone(), self.network.transport(node), Refusals::default());
        let transport = Arc::new(Caller { reader, way, refusals: refusals.clone() });
        let living = async move {
            if let Some(cluster) = world.open(node, watched, begin, transport).await {
                world.serve(node, server, cluster, refusals).await;
            }
        };
        self.simulation.spawn(node, Box::pin(living));
    }

    /// Begins another life on what the one before left.
    pub(crate) fn begin_life(&self, node: u64, server: Option<Arc<Server>>) {
        {
            let mut state = self.state();
            let random = state.random.split();
            let drift_ppm = i64::try_from(state.random.below(2_001)).unwrap_or(0) - 1_000;
            let Some(hsm) = state.hsms.get_mut(&node) else { return };
            // Another pace with each start; within a life it stays.
            let pace = self.simulation.pace(node);
            self.simulation.set_pace(node, Pace { drift_ppm, ..pace });
            let disk = MortalDisk::new(hsm.left.clone(), &self.simulation, node, random);
            hsm.life = Some(Living { disk, server, cluster: None });
        }
        self.note(&format!("hsm {node} starts"));
    }

    /// Opens the cluster on the disk of this life; none if the life ends meanwhile.
    pub(crate) async fn open<R: Replica + Sync>(
        &self,
        node: u64,
        replica: R,
        begin: StartMode,
        transport: Arc<dyn Transport>,
    ) -> Option<Arc<Cluster>> {
        let config = Config { node, ..self.config };
        let disk = self.disk(node)?;
        let its_disk = Arc::clone(&disk);
        let opened = Cluster::open_simulated(config, its_disk, replica, begin, transport).await;
        // What it found out before the power went is known to nobody.
        if disk.has_ended() {
            return None;
        }
        let cluster = match opened {
            Ok(cluster) => Arc::new(cluster),
            Err(error) => {
                if disk.is_spoilt() {
                    self.crash(node, End::Kill);
                } else {
                    self.violated(format!("hsm {node} does not start: {error}"));
                }
                return None;
            }
        };
        self.state().hsms.get_mut(&node)?.life.as_mut()?.cluster = Some(Arc::clone(&cluster));
        self.invariants.begins(node, cluster.status().term);
        Some(cluster)
    }

    /// Answers the other members, as far as this one receives them.
    pub(crate) fn serve_members(
        &self,
        node: u64,
        cluster: &Arc<Cluster>,
        receives: impl Fn(u64) -> bool + Send + Sync + 'static,
    ) {
        let (world, cluster) = (self.clone(), Arc::clone(cluster));
        let serve = move |from, request| -> BoxFuture<Vec<u8>> {
            if !receives(from) {
                return Box::pin(async { Vec::new() });
            }
            let (world, answer) = (world.clone(), cluster.serve_member(Some(from), request));
            Box::pin(async move {
                let reply = answer.await;
                world.invariants.told(node, told_term(&reply).unwrap_or(0));
                reply
            })
        };
        self.network.serve((node, PEERS), Some(Arc::new(serve)));
    }

    /// Serves members and applications, as an HSM does.
    async fn serve(
        &self,
        node: u64,
        server: Arc<Server>,
        cluster: Arc<Cluster>,
        refusals: Refusals,
    ) {
        let (reader, lease) = (server.reader().clone(), cluster.lease());
        reader.ask_contact(move || match lease.lost_for() {
            None => Contact::Held,
            Some(lost) => Contact::Lost { ms: u64::try_from(lost.as_millis()).unwrap_or(u64::MAX) },
        });
        let known = reader.clone();
        self.serve_members(node, &cluster, move |from| receives(&known, from));
        let following = follow(self.clone(), node, Arc::clone(&server), Arc::downgrade(&cluster));
        self.simulation.spawn(node, Box::pin(following));
        let watching = self.clone().end_if_kept_out(node, reader.clone(), refusals);
        self.simulation.spawn(node, Box::pin(watching));
        while reader.lifecycle().is_none() {
            self.simulation.sleep(std::time::Duration::from_millis(10)).await;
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
                world.in_group(node, Box::pin(answer))
            })),
        );
        self.note(&format!("hsm {node} runs"));
    }

    /// An HSM that was taken out ends when it learns of it from the others.
    async fn end_if_kept_out(self, node: u64, reader: Reader, refusals: Refusals) {
        while !refusals.are_final(&reader, node) {
            self.simulation.sleep(std::time::Duration::from_millis(100)).await;
        }
        let world = self.clone();
        self.spawn(async move { world.take_away(node) });
    }

    /// Runs something as a task of an HSM, so that it ends with it.
    fn in_group(&self, node: u64, work: BoxFuture<Vec<u8>>) -> BoxFuture<Vec<u8>> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = async move {
            // Whoever waits may be gone.
            let _told = sender.send(work.await).is_ok();
        };
        self.simulation.spawn(node, Box::pin(work));
        Box::pin(async move {
            match receiver.await {
                Ok(reply) => reply,
                // It crashed: its peer hears nothing.
                Err(_gone) => std::future::pending().await,
            }
        })
    }

    /// Ends an HSM's life now.
    pub fn crash(&self, node: u64, end: End) {
        let Some(disk) = self.disk(node) else { return };
        drop(disk.end(end));
        self.simulation.crash(node);
    }

    /// Notes that an HSM is to be taken out of the cluster: from now on nobody waits for it.
    pub fn leaves(&self, node: u64) {
        self.state().leaving.insert(node);
    }

    /// Whether somebody may have taken an HSM out of the cluster.
    #[must_use]
    pub fn is_leaving(&self, node: u64) -> bool {
        self.state().leaving.contains(&node)
    }

    /// Notes that an HSM was taken out of the cluster.
    pub fn removed(&self, node: u64) {
        self.note(&format!("hsm {node} is removed"));
        self.state().removed.insert(node);
    }

    /// Whether an HSM was taken out of the cluster.
    #[must_use]
    pub fn is_removed(&self, node: u64) -> bool {
        self.state().removed.contains(&node)
    }

    /// Takes a machine away for ever.
    pub fn take_away(&self, node: u64) {
        self.note(&format!("the machine of hsm {node} is taken away"));
        self.crash(node, End::Kill);
        self.bury();
        self.state().hsms.remove(&node);
    }

    /// Buries those whose life has ended: asked after each step.
    pub fn bury(&self) {
        let ended: Vec<(u64, Living)> = {
            let mut state = self.state();
            let ended = state.hsms.iter_mut().filter_map(|(node, hsm)| {
                let life = hsm.life.take_if(|life| life.disk.has_ended())?;
                // What it was when it ended; `end` says nothing new.
                hsm.left = life.disk.end(End::Kill);
                Some((*node, life))
            });
            ended.collect()
        };
        for (node, life) in ended {
            self.note(&format!("hsm {node} is dead"));
            self.network.serve((node, PEERS), None);
            self.network.serve((node, APPLICATIONS), None);
            drop(life);
        }
    }

    /// Notes that the masking key must be made anew in the end, for it was wanted behind this version.
    pub(crate) fn expect_masking_key_behind(&self, version: u32) {
        let mut state = self.state();
        state.masking_key = state.masking_key.max(version + 1);
    }

    /// Returns which version of the masking key there must be in the end, at least.
    pub(crate) fn expected_masking_key(&self) -> u32 {
        self.state().masking_key
    }

    /// Returns the numbers of all HSMs, and that of the witness.
    #[must_use]
    pub fn nodes(&self) -> Vec<u64> {
        self.state().hsms.keys().copied().collect()
    }

    /// Returns the numbers of those that are dead.
    #[must_use]
    pub fn dead(&self) -> Vec<u64> {
        let state = self.state();
        state.hsms.iter().filter(|(_, hsm)| hsm.life.is_none()).map(|(node, _)| *node).collect()
    }

    /// Returns an HSM's machine.
    #[must_use]
    pub fn machine(&self, node: u64) -> Option<Machine> {
        match &self.state().hsms.get(&node)?.kind {
            Kind::Hsm(machine) => Some(machine.clone()),
            Kind::Witness(_) => None,
        }
    }

    /// Returns the witness, if it has this number.
    #[must_use]
    pub fn witness(&self, node: u64) -> Option<Arc<Witness>> {
        match &self.state().hsms.get(&node)?.kind {
            Kind::Hsm(_) => None,
            Kind::Witness(witness) => Some(Arc::clone(witness)),
        }
    }

    /// Returns which HSM it is, or which witness.
    #[must_use]
    pub fn id(&self, node: u64) -> Option<HsmId> {
        let machine = self.machine(node).map(|machine| machine.this().id);
        machine.or_else(|| self.witness(node).map(|witness| witness.id()))
    }

    /// Returns an HSM's disk, as long as it lives.
    #[must_use]
    pub fn disk(&self, node: u64) -> Option<Arc<MortalDisk>> {
        self.state().hsms.get(&node)?.life.as_ref().map(|life| Arc::clone(&life.disk))
    }

    /// Returns an HSM's server, as long as it lives.
    #[must_use]
    pub fn server(&self, node: u64) -> Option<Arc<Server>> {
        self.state().hsms.get(&node)?.life.as_ref()?.server.clone()
    }

    /// Returns an HSM's cluster, as long as it runs.
    #[must_use]
    pub fn cluster(&self, node: u64) -> Option<Arc<Cluster>> {
        self.state().hsms.get(&node)?.life.as_ref()?.cluster.clone()
    }

    /// Runs a task of the world outside.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.simulation.spawn(WORLD, Box::pin(task));
    }

    /// Runs until it is over or something is wrong.
    pub fn run_until(&self, mut over: impl FnMut() -> bool) {
        self.simulation.run_until(|| {
            self.bury();
            if let Some(wrong) = self.invariants.violation() {
                self.violated(wrong);
            }
            if let Some((group, words)) = self.simulation.panic() {
                self.violated(format!("hsm {group} panics: {words}"));
            }
            over() || self.violation().is_some()
        });
    }
}
