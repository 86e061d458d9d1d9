//! Small operations beside a load of RSA-4096 signing: does either hold up the other?

use super::Size;
use crate::error::Error;
use crate::goals::Goal;
use crate::load::{Figures, Shape};
use crate::operation::Operation;
use crate::systems::casemate::Cluster;
use crate::worker::Worker;

/// How much worse the 99th percentile may become.
const BOUND: f64 = 5.0;
/// Threads that ask for small operations.
const SMALL: usize = 1;
/// Threads that keep RSA-4096 signatures in flight.
const LARGE: usize = 8;
/// Threads of each class when both compete.
const SATURATING: usize = 16;
/// How much of its solo rate each class must keep.
const SHARE_PERCENT: f64 = 33.4;

pub(super) fn run(size: Size) -> Result<Vec<Goal>, Error> {
    let cluster = Cluster::start()?;
    let pids = cluster.pids();
    let mut small = cluster.worker(0)?;
    let mut large = cluster.worker(0)?;
    let mut goals = Vec::new();
    // Makes the RSA key, which may take seconds, before anything is timed.
    let once = Shape { threads: 1, milliseconds: 0 };
    large.measure(Operation::SignRsa4096, once, &pids)?.figures()?;
    for operation in [Operation::Empty, Operation::SignP256] {
        let shape = Shape { threads: SMALL, milliseconds: size.milliseconds };
        let alone = small.measure(operation, shape, &pids)?.figures()?;
        // The load begins earlier and ends later than what is measured beside it.
        let longer = size.milliseconds.saturating_mul(2);
        let load = Shape { threads: LARGE, milliseconds: longer };
        large.begin(Operation::SignRsa4096, load, &pids)?;
        std::thread::sleep(std::time::Duration::from_millis(longer / 5));
        let beside = small.measure(operation, shape, &pids)?.figures()?;
        let load = large.end()?.figures()?;
        goals.push(goal(operation, &alone, &beside, &load));
    }
    goals.push(share(
        (&mut large, Operation::SignRsa4096),
        (&mut small, Operation::SignP256),
        size,
        &cluster,
    )?);
    goals.push(share(
        (&mut small, Operation::SignP256),
        (&mut large, Operation::SignRsa4096),
        size,
        &cluster,
    )?);
    Ok(goals)
}

/// Measures how much of its solo rate one operation keeps while another saturates the HSM.
fn share(
    (worker, operation): (&mut Worker, Operation),
    (rival, load): (&mut Worker, Operation),
    size: Size,
    cluster: &Cluster,
) -> Result<Goal, Error> {
    let (pids, shape) =
        (cluster.pids(), Shape { threads: SATURATING, milliseconds: size.milliseconds });
    let alone = worker.measure(operation, shape, &pids)?.figures()?.rate;
    let longer = size.milliseconds.saturating_mul(2);
    rival.begin(load, Shape { milliseconds: longer, ..shape }, &pids)?;
    std::thread::sleep(std::time::Duration::from_millis(longer / 5));
    let beside = worker.measure(operation, shape, &pids)?.figures()?.rate;
    rival.end()?.figures()?;
    let text = format!(
        "{} beside {}: {beside:.0} per second, alone {alone:.0}",
        operation.name(),
        load.name()
    );
    Ok(Goal::at_least(&text, Some(100.0 * beside / alone), SHARE_PERCENT, " %"))
}

fn goal(operation: Operation, alone: &Figures, beside: &Figures, load: &Figures) -> Goal {
    let text = format!(
        "{} p99 beside RSA-4096 ({:.0} of those per second): {:.0} µs at {:.0} per second, alone {:.0} µs at {:.0}",
        operation.name(),
        load.rate,
        beside.p99,
        beside.rate,
        alone.p99,
        alone.rate
    );
    Goal::at_most(&text, Some(beside.p99 / alone.p99), BOUND, " ×")
}
