//! Runs one seed: creates a cluster, runs clients during faults, heals, and checks the history. Some seeds also take a
//! backup during the faults, and continue with a cluster restored from it.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_cluster::runtime;

use crate::backup::Backup;
use crate::client::{Client, Consistency};
use crate::customer::Customer;
use crate::disk::End;
use crate::faults::{Faults, Injected};
use crate::history::OperationHistory;
use crate::network::FIRST_APPLICATION;
use crate::random::Random;
use crate::scheduler::panic_message;
use crate::workload::Workload;
use crate::world::World;

/// How long faults are injected.
const FAULT_PHASE: Duration = Duration::from_secs(8);
/// The same, for a restored cluster.
const RESTORED_FAULT_PHASE: Duration = Duration::from_secs(2);
/// Seeds per thousand with two HSMs and a witness.
const WITNESSED_PER_MILLE: u64 = 200;
/// Seeds per thousand that continue from a backup.
const RESTORED_PER_MILLE: u64 = 250;
/// How long creating or healing a cluster may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Marks a violation that is only a timeout.
pub(crate) const LATE: &str = "takes longer than";

/// A seed's results.
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The injected faults.
    pub faults: Injected,
    /// Operations with a known outcome.
    pub known: u64,
    /// Those of them that completed during the faults.
    pub in_trouble: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// The initial number of HSMs.
    pub hsms: u64,
    /// Whether there was also a witness.
    pub witnessed: bool,
    /// Whether it continued from a backup.
    pub restored: bool,
    /// The log.
    pub log: String,
    /// The first violation.
    pub violation: Option<String>,
}

impl Report {
    /// Whether any operation completed under faults.
    #[must_use]
    pub fn counts(&self) -> bool {
        !self.faults.is_empty() && self.in_trouble > 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let injected: u64 = self.faults.values().sum();
        let Self { seed, known, unknown, .. } = self;
        let hsms = members(self.hsms, self.witnessed);
        let restored = if self.restored { ", restored from a backup" } else { "" };
        write!(
            f,
            "seed {seed}: {hsms}{restored}, {injected} faults, {known} operations checked, {unknown} with unknown outcome"
        )?;
        self.violation.as_ref().map_or(Ok(()), |violation| write!(f, ": {violation}"))
    }
}

fn members(hsms: u64, witnessed: bool) -> String {
    format!("{hsms} HSMs{}", if witnessed { " and a witness" } else { "" })
}

/// Runs a seed.
#[must_use]
pub fn play(seed: u64, customer: &Arc<Customer>) -> Report {
    let mut random = Random::new(seed);
    let witnessed = random.chance(WITNESSED_PER_MILLE);
    let hsms = match random.below(4) {
        _ if witnessed => 2,
        0 => 5,
        _ => 3,
    };
    let mut report = Report {
        seed,
        faults: Injected::new(),
        known: 0,
        in_trouble: 0,
        unknown: 0,
        hsms,
        witnessed,
        restored: false,
        log: format!("seed {seed}, {}\n", members(hsms, witnessed)),
        violation: None,
    };
    let backs_up = random.chance(RESTORED_PER_MILLE);
    let first = Run { hsms, witnessed, fault_phase: FAULT_PHASE, backs_up, before: None };
    let kept = first.play(customer, &mut random, &mut report);
    if report.violation.is_none() && kept.is_some() {
        report.restored = true;
        let (hsms, fault_phase) = (hsms.min(3), RESTORED_FAULT_PHASE);
        let again = Run { hsms, witnessed, fault_phase, backs_up: false, before: kept };
        again.play(customer, &mut random, &mut report);
    }
    report
}

/// What survives a cluster: its backup, and the clients' history.
struct Kept {
    backup: Backup,
    history: OperationHistory,
    workload: Workload,
}

/// One cluster's run.
struct Run {
    hsms: u64,
    /// Whether there is also a witness.
    witnessed: bool,
    /// How long faults are injected.
    fault_phase: Duration,
    backs_up: bool,
    /// The backup to restore, if the cluster is not new.
    before: Option<Kept>,
}

impl Run {
    /// Runs it, and adds its results to the report.
    fn play(
        self,
        customer: &Arc<Customer>,
        random: &mut Random,
        report: &mut Report,
    ) -> Option<Kept> {
        let world = World::new(Arc::clone(customer), random);
        let _entered = runtime::enter(Arc::new(world.simulation.clone()));
        let (history, workload, records) = initial_state(self.before, &world);
        let faults = Faults::new(&world, random);
        let backup = Arc::new(Mutex::new(None));
        or_panics(&world, || {
            make(&world, (self.hsms, self.witnessed), records);
            if self.backs_up {
                back_up(&world, &history, &backup, random);
            }
            fault_phase(&world, &workload, &faults, random, self.fault_phase);
            // Operations after healing do not test the faults.
            report.in_trouble += history.counts().0;
            heal(&world, &workload, &faults);
            if self.backs_up {
                within(&world, "a backup", || lock(&backup).is_some());
            }
            if world.violation().is_none()
                && let Err(wrong) = history.check()
            {
                world.violated(format!("not linearizable: {wrong}"));
            }
        });
        let (known, unknown) = history.counts();
        let injected = faults.injected();
        world.note(&format!(
            "faults {injected:?}; {known} operations checked, {unknown} with unknown outcome"
        ));
        or_panics(&world, || end(&world));
        report.add(&world, injected, (known, unknown));
        let backup = lock(&backup).take()?;
        Some(Kept { backup, history, workload })
    }
}

/// Returns the initial history and workload, and any backup to restore.
fn initial_state(
    before: Option<Kept>,
    world: &World,
) -> (OperationHistory, Workload, Option<Vec<Vec<u8>>>) {
    let Some(Kept { backup, history, workload }) = before else {
        let history = OperationHistory::default();
        let workload = Workload::new(world, &history);
        return (history, workload, None);
    };
    let history = history.as_of(backup.begun);
    let workload = workload.elsewhere(world, &history);
    (history, workload, Some(backup.records))
}

pub(crate) fn end(world: &World) {
    for node in world.nodes() {
        world.crash(node, End::Kill);
    }
    world.simulation.end();
    world.reap();
}

impl Report {
    fn add(&mut self, world: &World, faults: Injected, (known, unknown): (u64, u64)) {
        for (fault, times) in faults {
            *self.faults.entry(fault).or_default() += times;
        }
        self.known += known;
        self.unknown += unknown;
        self.log.push_str(&world.log());
        self.violation = self.violation.take().or_else(|| world.violation());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a backup at a random time during the faults.
fn back_up(
    world: &World,
    history: &OperationHistory,
    backup: &Arc<Mutex<Option<Backup>>>,
    random: &mut Random,
) {
    let (copying, history, backup) = (world.clone(), history.clone(), Arc::clone(backup));
    let most = u64::try_from(FAULT_PHASE.as_millis()).unwrap_or(u64::MAX);
    let after = Duration::from_millis(random.below(most));
    let random = random.split();
    world.spawn(async move {
        match copying.back_up(&history, after, random).await {
            Ok(made) => *lock(&backup) = Some(made),
            Err(cause) => copying.violated(cause),
        }
    });
}

/// Reports a panic outside a task, such as in a destructor, as a violation. The scheduler catches those in tasks.
fn or_panics(world: &World, part: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(part)) {
        world.violated(format!("panics: {}", panic_message(panic.as_ref())));
    }
}

/// Runs until `over`, and reports a timeout as a violation.
pub(crate) fn within(world: &World, what: &str, mut over: impl FnMut() -> bool) {
    let until = world.simulation.time() + TIMEOUT;
    let mut late = false;
    world.run_until(|| {
        late = world.simulation.time() > until;
        late || over()
    });
    if (late || !over()) && world.violation().is_none() {
        world.note_statuses();
        world.violated(format!("{what} {LATE} {TIMEOUT:?}"));
    }
}

/// Runs a task in the outside world to completion.
pub(crate) fn finish(world: &World, what: &str, task: impl Future<Output = ()> + Send + 'static) {
    let done = Arc::new(AtomicBool::new(false));
    let told = Arc::clone(&done);
    world.spawn(async move {
        task.await;
        told.store(true, Ordering::Relaxed);
    });
    within(world, what, || done.load(Ordering::Relaxed));
}

/// Creates a cluster, or restores one from `records`.
pub(crate) fn make(world: &World, (hsms, witnessed): (u64, bool), records: Option<Vec<Vec<u8>>>) {
    let making = world.clone();
    finish(world, "making the cluster", async move {
        let made = async {
            match records {
                None => making.found().await?,
                Some(records) => making.restore(&records).await?,
            }
            for _ in 1..hsms {
                making.add_hsm().await?;
            }
            if witnessed {
                making.add_witness().await?;
            }
            Ok::<_, String>(())
        };
        if let Err(cause) = made.await {
            making.violated(format!("no cluster is made: {cause}"));
        }
    });
}

fn client(world: &World, number: u64) -> Client {
    Client::new(world, FIRST_APPLICATION + number, world.random())
}

fn fault_phase(
    world: &World,
    workload: &Workload,
    faults: &Faults,
    random: &mut Random,
    time: Duration,
) {
    for number in 1..=random.between(2, 5) {
        world.spawn(workload.clone().run(number, client(world, number), random.split()));
    }
    world.spawn(faults.clone().run());
    let until = world.simulation.time() + time;
    world.run_until(|| world.simulation.time() >= until);
}

/// Heals all faults, then checks that the members answer and converge.
fn heal(world: &World, workload: &Workload, faults: &Faults) {
    if world.violation().is_some() {
        return;
    }
    world.note("healing");
    faults.heal();
    workload.end();
    let healing = world.clone();
    world.spawn(async move {
        loop {
            for node in healing.dead() {
                healing.restart(node);
            }
            healing.simulation.sleep(Duration::from_millis(50)).await;
        }
    });
    within(world, "finishing pending operations", || workload.has_ended() && faults.have_ended());
    // A final client reads the whole state.
    let (looking, mut last) = (workload.clone(), client(world, 0));
    finish(world, "reading the final state", async move {
        for operation in looking.final_reads() {
            while !looking.perform(0, &mut last, operation, Consistency::Everybody).await {}
        }
    });
    let comparing = world.clone();
    finish(world, "converging", async move {
        while !comparing.has_converged() {
            comparing.simulation.sleep(Duration::from_millis(20)).await;
        }
    });
    world.check_witnesses();
    world.note("whole");
}

#[cfg(test)]
mod tests {
    use casemate_protocol::messages::{Ask, CreateUser};

    use super::*;
    use crate::application::Application;
    use crate::network::OPERATOR;

    /// Raft sends 300 entries at a time, so the first membership that the witness sees names only the first HSM.
    #[test]
    fn a_witness_catches_up_with_a_long_log_whose_first_hsm_is_gone() {
        let customer = Arc::new(Customer::new().unwrap());
        let world = World::new(customer, &mut Random::new(1)).with_default_limits();
        let _entered = runtime::enter(Arc::new(world.simulation.clone()));
        let it = world.clone();
        finish(&world, "replacing the first HSM", async move {
            it.found().await.unwrap();
            let mut admin = Application::new(&it, OPERATOR, Some(World::admin()), it.random());
            for number in 0..300 {
                let user = World::crypto_user();
                let (role, password) = (user.role.number(), user.password);
                let create = CreateUser { user: format!("user{number}"), role, password };
                admin.call(Ask::CreateUser(create)).await.unwrap();
            }
            it.add_hsm().await.unwrap();
            it.add_hsm().await.unwrap();
            it.remove_member(1).await.unwrap();
        });
        within(&world, "fencing the first HSM", || world.nodes() == [2, 3]);
        let it = world.clone();
        finish(&world, "adding the witness", async move { it.add_witness().await.unwrap() });
        within(&world, "converging", || world.has_converged());
        assert_eq!(world.violation(), None, "{}", world.log());
        end(&world);
    }
}
