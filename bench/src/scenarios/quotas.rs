//! Three HSMs against one, each with the same CPU quota: how well clients spread their load.

use std::thread;
use std::time::{Duration, Instant};

use super::Size;
use crate::error::Error;
use crate::goals::Goal;
use crate::load::Shape;
use crate::operation::Operation;
use crate::process::Pids;
use crate::quota::Quota;
use crate::results::{median, rounds_text};
use crate::systems::casemate::Cluster;
use crate::worker::Worker;

const RATIO: f64 = 2.6;
/// As in `turns.py`.
const ROUNDS: usize = 6;
/// Of one core. Three HSMs and their clients must fit on two.
const PERCENT: u32 = 24;
const SHORT_LIVED_AT_ONCE: usize = 9;
/// It ends before the client connects to further HSMs.
const SHORT_LIFE: Shape = Shape { threads: 1, milliseconds: 350 };
const SLOW_PERCENT: u32 = 6;
const OPERATIONS: [Operation; 2] = [Operation::SignRsa2048, Operation::SignP256];
const PROCESSES: usize = 12;
const ONCE: Shape = Shape { threads: 1, milliseconds: 0 };

struct Limited {
    quotas: Vec<Quota>,
    workers: Vec<Worker>,
    cluster: Cluster,
}

impl Limited {
    fn start(hsms: u8) -> Result<Self, Error> {
        let (cluster, mut workers) = (Cluster::of(hsms)?, Vec::new());
        for _ in 0..PROCESSES {
            let mut worker = cluster.worker(0)?;
            for operation in OPERATIONS {
                worker.measure(operation, ONCE, &Pids::default())?.figures()?;
            }
            workers.push(worker);
        }
        let quotas = (1..=hsms).map(|number| Quota::new(cluster.pids_of(number)));
        Ok(Self { quotas: quotas.collect::<Result<_, _>>()?, workers, cluster })
    }

    fn limit(&self, percent: u32) -> Result<(), Error> {
        self.quotas.iter().try_for_each(|quota| quota.set(percent))
    }

    fn sign(
        &mut self,
        operation: Operation,
        (processes, threads): (usize, usize),
        size: Size,
    ) -> Result<f64, Error> {
        let shape = Shape { threads, milliseconds: size.milliseconds };
        let workers = &mut self.workers[..processes];
        for worker in workers.iter_mut() {
            worker.begin(operation, shape, &Pids::default())?;
        }
        workers.iter_mut().map(|worker| Ok(worker.end()?.figures()?.rate)).sum()
    }

    /// Signatures per second of processes that start, log in, find their key, sign and exit.
    #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
    fn short_lived(&self, operation: Operation, size: Size) -> Result<f64, Error> {
        let (start, length) = (Instant::now(), Duration::from_millis(size.milliseconds * 3));
        let repeat = || {
            let mut count = 0.0;
            while start.elapsed() < length {
                let cell =
                    self.cluster.worker(0)?.measure(operation, SHORT_LIFE, &Pids::default())?;
                count += cell.figures()?.operations as f64;
            }
            Ok(count)
        };
        let count: Result<f64, Error> = thread::scope(|scope| {
            let threads = [(); SHORT_LIVED_AT_ONCE].map(|()| scope.spawn(repeat));
            threads.into_iter().map(|it| it.join().unwrap_or(Err(Error::Panicked))).sum()
        });
        Ok(count? / start.elapsed().as_secs_f64())
    }

    /// The percentage of the requests that the last HSM gets when it is slow.
    #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
    fn slow_share(&mut self, clients: (usize, usize), size: Size) -> Result<f64, Error> {
        self.quotas.last().map(|quota| quota.set(SLOW_PERCENT)).transpose()?;
        let before = self.cluster.status()?;
        self.sign(Operation::SignP256, clients, size)?;
        let both = self.cluster.status()?.into_iter().zip(before);
        let requests: Vec<_> =
            both.map(|(now, then)| (now.requests - then.requests) as f64).collect();
        Ok(100.0 * requests.last().unwrap_or(&0.0) / requests.iter().sum::<f64>())
    }
}

/// Compares the rates of one HSM and of three, which take turns at going first.
fn scales(
    name: &str,
    [one, three]: [&mut Limited; 2],
    size: Size,
    rate: impl Fn(&mut Limited) -> Result<f64, Error>,
) -> Result<Goal, Error> {
    let (mut ones, mut threes) = (Vec::new(), Vec::new());
    let mut sides = [(one, &mut ones), (three, &mut threes)];
    for _ in 0..size.rounds(ROUNDS) {
        for (cluster, rates) in &mut sides {
            rates.push(rate(cluster)?);
        }
        sides.reverse();
    }
    let rounds = rounds_text(threes.iter().copied().zip(ones.iter().copied()));
    let (one, three) = (median(ones), median(threes));
    let text = format!("{name}, {rounds}; {three:.0} and {one:.0} per second");
    Ok(Goal::at_least(&text, Some(three / one), RATIO, " ×"))
}

pub(super) fn run(size: Size) -> Result<Vec<Goal>, Error> {
    let (mut one, mut three, mut goals) = (Limited::start(1)?, Limited::start(3)?, Vec::new());
    let loads =
        [("one process of 32 threads", (1, 32)), ("12 single-threaded processes", (PROCESSES, 1))];
    one.limit(PERCENT)?;
    three.limit(PERCENT)?;
    for operation in OPERATIONS {
        let name = |load| format!("{}, three HSMs against one, {load}", operation.name());
        for (load, clients) in loads {
            let rate = |side: &mut Limited| side.sign(operation, clients, size);
            goals.push(scales(&name(load), [&mut one, &mut three], size, rate)?);
        }
        let rate = |side: &mut Limited| side.short_lived(operation, size);
        goals.push(scales(&name("short-lived processes"), [&mut one, &mut three], size, rate)?);
    }
    for (name, clients) in loads {
        let text = format!("requests to an HSM with a quarter of the others' quota, {name}");
        goals.push(Goal::at_most(&text, Some(three.slow_share(clients, size)?), 20.0, " %"));
    }
    Ok(goals)
}
