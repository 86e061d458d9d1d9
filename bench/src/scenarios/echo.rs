//! AES-GCM of 16 KiB beside its limit, a TLS echo of the same size.

use super::Size;
use crate::echo::Echo;
use crate::error::Error;
use crate::goals::{GOAL_THREADS, Goal};
use crate::load::{self, Remains, Shape};
use crate::operation::Operation;
use crate::process::Pids;
use crate::results::median;
use crate::systems::casemate::Cluster;

const RATE: f64 = 0.7;
const ROUNDS: usize = 5;

pub(super) fn run(size: Size) -> Result<Vec<Goal>, Error> {
    let (cluster, echo, operation) = (Cluster::start()?, Echo::new()?, Operation::Gcm16KSession);
    let (mut worker, pids) = (cluster.worker(0)?, cluster.pids());
    let (mut best, mut best_echo) = (0.0_f64, 0.0_f64);
    for threads in [1, 2, 8, GOAL_THREADS] {
        let shape = Shape { threads, milliseconds: size.milliseconds / 4 };
        let (mut rates, mut echo_rates) = (Vec::new(), Vec::new());
        for _ in 0..size.rounds(ROUNDS) {
            rates.push(worker.measure(operation, shape, &pids)?.figures()?.rate);
            let echoed = load::run(&echo, operation, shape, Remains::Kept, &Pids(Vec::new()))?;
            echo_rates.push(echoed.rate);
        }
        (best, best_echo) = (best.max(median(rates)), best_echo.max(median(echo_rates)));
    }
    let text = format!(
        "AES-GCM 16 KiB, best rate against a TLS echo's ({best:.0} and {best_echo:.0} per second)"
    );
    Ok(vec![Goal::at_least(&text, Some(best / best_echo), RATE, " ×")])
}
