//! Virtual time. Members run on the test's thread while it waits, so every run is the same on any machine.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use casemate_cluster::runtime::{self, Entered, Scheduler as _};

use crate::members::scheduler::{Simulation, WORLD};
use crate::random::Random;

/// The deadline of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

struct Clock {
    simulation: Simulation,
    last_group: Cell<u64>,
    _entered: Entered,
}

thread_local! {
    // Leaked: tasks cannot be dropped while the thread's other locals are being destroyed.
    static CLOCK: &'static Clock = {
        let seed = std::env::var("CASEMATE_SEED").map_or(1, |seed| seed.parse().unwrap());
        let simulation = Simulation::new(&mut Random::new(seed));
        let entered = runtime::enter(Arc::new(simulation.clone()));
        Box::leak(Box::new(Clock { simulation, last_group: Cell::new(WORLD), _entered: entered }))
    };
}

pub(crate) fn simulation() -> &'static Simulation {
    CLOCK.with(|clock| &clock.simulation)
}

pub(crate) struct Instant(Duration);

impl Instant {
    pub(crate) fn now() -> Self {
        Self(simulation().time())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        simulation().time() - self.0
    }
}

/// The tasks of one member. Dropping it kills them.
pub(crate) struct Process(u64);

impl Process {
    pub(crate) fn start() -> Self {
        Self(CLOCK.with(|clock| {
            clock.last_group.update(|group| group + 1);
            clock.last_group.get()
        }))
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        simulation().spawn(self.0, Box::pin(task));
    }

    pub(crate) fn block_on<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (sender, receiver) = channel();
        self.spawn(async move { sender.send(task.await).unwrap() });
        receive(&receiver)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        simulation().crash(self.0);
    }
}

/// Runs the members until a value arrives.
pub(crate) fn receive<T>(receiver: &Receiver<T>) -> T {
    let (start, mut value) = (Instant::now(), None);
    simulation().run_until(|| {
        value = receiver.try_recv().ok();
        value.is_some() || start.elapsed() > TIMEOUT
    });
    assert_eq!(simulation().panic(), None);
    value.unwrap()
}

pub(crate) fn sleep(time: Duration) {
    Process::start().block_on(simulation().sleep(time));
}
