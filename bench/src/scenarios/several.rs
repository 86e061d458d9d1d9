//! Three HSMs beside one, on the same cores: what the others cost those who only use keys. The client knows that they share the cores, and uses
//! one at a time.

use super::Size;
use crate::error::Error;
use crate::goals::{GOAL_THREADS, Goal};
use crate::load::{Figures, Shape};
use crate::operation::Operation;
use crate::results::median;
use crate::systems::casemate::Cluster;

/// What is left of the rate.
const RATE: f64 = 0.85;
/// How much longer a lone call takes.
const LONE: f64 = 1.15;
/// Both are measured in turn, so often: neighbours on the machine change within seconds.
const ROUNDS: usize = 9;

pub(super) fn run(size: Size) -> Result<Vec<Goal>, Error> {
    let clusters = [Cluster::start()?, Cluster::of(3)?];
    let mut workers = [clusters[0].worker(0)?, clusters[1].worker(0)?];
    let mut ratio = |operation, threads, figure: fn(&Figures) -> f64| {
        let shape = Shape { threads, milliseconds: size.milliseconds / 4 };
        let mut ratios = Vec::with_capacity(ROUNDS);
        for _ in 0..size.rounds(ROUNDS) {
            let mut found = [0.0; 2];
            for ((cluster, worker), found) in clusters.iter().zip(&mut workers).zip(&mut found) {
                *found = figure(&worker.measure(operation, shape, &cluster.pids())?.figures()?);
            }
            ratios.push(found[1] / found[0]);
        }
        Ok::<f64, Error>(median(ratios))
    };
    let rate = ratio(Operation::SignP256, GOAL_THREADS, |figures| figures.rate)?;
    let lone = ratio(Operation::Empty, 1, |figures| figures.p50)?;
    Ok(vec![
        Goal::at_least("P-256 sign, rate with three HSMs against one", Some(rate), RATE, " ×"),
        Goal::at_most("empty call, p50 with three HSMs against one", Some(lone), LONE, " ×"),
    ])
}
