//! `casemate-simulation`: runs seeds on all cores and reports failures, or replays one seed with its log.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "printing is its purpose")]

mod queue;
mod tally;

use std::ops::Range;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_simulation::customer::{Customer, SigningError};
use casemate_simulation::seed::play;
use clap::Parser;

use crate::queue::Queue;
use crate::tally::Tally;

/// Simulates several HSMs and their clients on a simulated network, disk and clock.
#[derive(Parser)]
#[command(name = "casemate-simulation")]
struct Arguments {
    /// Replay this seed, and print its log
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// With a seed: print what the crates log as well, such as `openraft=info`
    #[arg(long, value_name = "FILTER", requires = "seed")]
    trace: Option<String>,
    /// Run these seeds (end exclusive), plus a replacement for each that had no fault or no operation
    #[arg(long, value_name = "A..B", value_parser = range, default_value = "1..10001")]
    seeds: Range<u64>,
    /// Start no seed after this many seconds, and no replacements
    #[arg(long)]
    seconds: Option<u64>,
    /// Run no replacements, and fail if fewer than N seeds had both faults and operations
    #[arg(long, value_name = "N")]
    at_least: Option<u64>,
    /// Inject each known bug in turn and report which seed finds it
    #[cfg(feature = "planted")]
    #[arg(long)]
    planted: bool,
}

/// The least number of replacement seeds allowed.
const SPARE_MIN: u64 = 10;

fn range(text: &str) -> Result<Range<u64>, String> {
    let parts = text.split_once("..").map(|(from, to)| (from.parse(), to.parse()));
    match parts {
        Some((Ok(from), Ok(to))) if from < to => Ok(from..to),
        _ => Err("expected a range with an exclusive end, such as 1..1001".to_owned()),
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A simulated HSM's panic is reported with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    #[cfg(feature = "planted")]
    if arguments.planted {
        return planted();
    }
    if let Some(filter) = &arguments.trace {
        tracing_subscriber::fmt().with_env_filter(filter).without_time().init();
    }
    let passed = match arguments.seed {
        Some(seed) => replay(seed),
        None => play_all(&arguments),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("casemate-simulation: {error}");
            ExitCode::FAILURE
        }
    }
}

fn replay(seed: u64) -> Result<bool, SigningError> {
    let report = play(seed, &Arc::new(Customer::new()?));
    print!("{}", report.log);
    println!("{report}");
    Ok(report.violation.is_none())
}

/// Fails unless some seed finds each injected bug.
#[cfg(feature = "planted")]
fn planted() -> ExitCode {
    use std::sync::atomic::{AtomicU64, Ordering};

    use casemate_simulation::planted::{BUGS, find};
    let Ok(customer) = Customer::new().map(Arc::new) else { return ExitCode::FAILURE };
    let (next, missed) = (AtomicU64::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                let next = || usize::try_from(next.fetch_add(1, Ordering::Relaxed)).ok();
                while let Some(bug) = next().and_then(|next| BUGS.get(next)) {
                    match find(*bug, &customer) {
                        Some(report) => println!("{bug:?} is found: {report}"),
                        None => {
                            println!("{bug:?} is not found by any seed");
                            missed.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
            });
        }
    });
    if missed.into_inner() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns how many seeds must count, and how many replacements may be added.
const fn wanted(arguments: &Arguments) -> (u64, u64) {
    let asked = arguments.seeds.end - arguments.seeds.start;
    match (arguments.at_least, arguments.seconds) {
        (Some(least), _) => (least, 0),
        (None, Some(_)) => (1, 0),
        // In some seeds no operation completes during the faults. More than 1% of those means that the simulation is
        // broken.
        (None, None) => (asked, asked / 100 + SPARE_MIN),
    }
}

fn play_all(arguments: &Arguments) -> Result<bool, SigningError> {
    let customer = Arc::new(Customer::new()?);
    let (least, spare) = wanted(arguments);
    let queue = Mutex::new(Queue::new(arguments.seeds.clone(), spare));
    let queue = || queue.lock().unwrap_or_else(PoisonError::into_inner);
    let tally = Mutex::new(Tally::default());
    let start = Instant::now();
    let until = arguments.seconds.map(|seconds| start + Duration::from_secs(seconds));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while until.is_none_or(|until| Instant::now() < until) {
                    let Some(seed) = queue().next() else { return };
                    let report = play(seed, &customer);
                    if report.violation.is_some() || !report.counts() {
                        println!("{report}");
                    }
                    let counts = tally.lock().unwrap_or_else(PoisonError::into_inner).add(&report);
                    if !counts {
                        queue().add_another();
                    }
                }
            });
        }
    });
    let tally = tally.into_inner().unwrap_or_else(PoisonError::into_inner);
    println!("{}", tally.describe(arguments.seeds.start, start.elapsed()));
    for seed in tally.failed() {
        println!("replay: make simulate SEED={seed}");
    }
    let enough = tally.counted() >= least;
    if !enough {
        println!("too few: {} seeds counted, {least} required", tally.counted());
    }
    Ok(enough && tally.failed().is_empty())
}
