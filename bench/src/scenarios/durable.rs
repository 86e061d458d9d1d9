//! Keys that last, in a cluster of three: how many changes share an fsync, and how long a single one takes.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::Size;
use crate::changes::{Cost, Reading};
use crate::error::Error;
use crate::goals::Goal;
use crate::load::{Figures, Shape};
use crate::operation::Operation;
use crate::systems::casemate::Cluster;
use crate::systems::{run as run_program, scratch};

/// Threads that make keys.
const CALLERS: usize = 64;
/// Keys per second on a disk that does [`GOOD_DISK`] fsyncs.
const RATE: f64 = 5_000.0;
const GOOD_DISK: f64 = 7_000.0;
/// Fsyncs per key on each HSM.
const SYNCS: f64 = 0.1;
/// Keys that share an fsync where one takes [`SLOW`].
const SHARED: f64 = 20.0;
const SLOW: Duration = Duration::from_millis(5);
/// What a lone change may take beside two fsyncs, in microseconds.
const LONE: f64 = 1_500.0;

pub(super) fn run(size: Size) -> Result<Vec<Goal>, Error> {
    let cluster = Cluster::of(3)?;
    let disk = fsyncs_per_second(cluster.directory(), size)?;
    let mut goals = Vec::new();
    // Before the many, which stay.
    let lone = lone_key(&cluster, size)?;
    let (many, costs) = make_keys(&cluster, size)?;
    let text = format!(
        "durable AES keys per second, {CALLERS} callers, three HSMs (the disk does {disk:.0} fsyncs per second)"
    );
    let bound = RATE * (disk / GOOD_DISK).min(1.0);
    goals.push(Goal::at_least(&text, Some(many.rate), bound.round(), ""));
    let most = costs.iter().map(|cost| cost.syncs).fold(0.0, f64::max);
    goals.push(Goal::at_most("fsyncs per new key, highest of the HSMs", Some(most), SYNCS, ""));
    let text = format!("one durable key at a time, p50 (two fsyncs: {:.0} µs)", 2e6 / disk);
    goals.push(Goal::at_most(&text, Some(lone), (2e6 / disk + LONE).round(), " µs"));
    drop(cluster);
    goals.push(on_a_slow_disk(size)?);
    Ok(goals)
}

/// Makes keys one after the other; returns how long half of them take at most, in microseconds.
fn lone_key(cluster: &Cluster, size: Size) -> Result<f64, Error> {
    let shape = Shape { threads: 1, milliseconds: size.milliseconds };
    let lone = cluster.worker(0)?.measure(Operation::Create, shape, &cluster.pids())?.figures()?;
    Ok(lone.p50)
}

/// Makes keys from many threads; returns the load's figures, and what each new key cost each HSM. The keys stay: removing them would
/// count as changes, too.
pub(crate) fn make_keys(cluster: &Cluster, size: Size) -> Result<(Figures, Vec<Cost>), Error> {
    let mut worker = cluster.worker(0)?;
    let shape = Shape { threads: CALLERS, milliseconds: size.milliseconds };
    let before = Reading::of(cluster)?;
    let figures = worker.measure_and_keep(Operation::Create, shape, &cluster.pids())?.figures()?;
    Ok((figures, Reading::of(cluster)?.since(&before)?))
}

/// Returns how many small appends the disk makes durable in a second, one after the other.
fn fsyncs_per_second(directory: &Path, size: Size) -> Result<f64, Error> {
    let failed = || Error::io("the disk cannot be tried");
    let path = directory.join("disk");
    let mut file = File::create(&path).map_err(failed())?;
    let (start, mut count) = (Instant::now(), 0_u32);
    let length = Duration::from_millis(size.milliseconds / 2);
    while count == 0 || start.elapsed() < length {
        file.write_all(&[7; 1024]).and_then(|()| file.sync_data()).map_err(failed())?;
        count += 1;
    }
    let rate = f64::from(count) / start.elapsed().as_secs_f64();
    std::fs::remove_file(&path).map_err(failed())?;
    Ok(rate)
}

/// The same where each fsync takes long: more callers wait, and more share one.
fn on_a_slow_disk(size: Size) -> Result<Goal, Error> {
    let directory = scratch()?;
    let environment = slow_fsync(directory.path())?;
    let cluster = Cluster::start_with(3, environment)?;
    // Only the daemons feel the shim, and a key that is durable on a majority has waited for an fsync of at least one of them.
    let (took, fsync) = (lone_key(&cluster, size)?, SLOW.as_secs_f64() * 1e6);
    if took < fsync {
        return Err(Error::NotSlow { took, fsync });
    }
    let (figures, costs) = make_keys(&cluster, size)?;
    let most = costs.iter().map(|cost| cost.syncs).fold(0.0, f64::max);
    let text = format!(
        "new keys that share an fsync of {} ms, {CALLERS} callers ({:.0} keys per second; a single one takes {:.1} ms)",
        SLOW.as_millis(),
        figures.rate,
        took / 1000.0
    );
    Ok(Goal::at_least(&text, Some(1.0 / most), SHARED, ""))
}

/// Builds the shim of the fault tests, and returns the environment in which a daemon's fsync takes [`SLOW`] longer.
fn slow_fsync(directory: &Path) -> Result<Vec<(&'static str, String)>, Error> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/support/harness/shim.c");
    let library: PathBuf = directory.join("shim.so");
    let mut compiler = Command::new("cc");
    run_program(compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source))?;
    let control = directory.join("control");
    let microseconds = u32::try_from(SLOW.as_micros()).unwrap_or(u32::MAX);
    let mut bytes = [0; 16];
    bytes[4..8].copy_from_slice(&microseconds.to_ne_bytes());
    std::fs::write(&control, bytes).map_err(Error::io("the shim's file"))?;
    Ok(vec![
        ("LD_PRELOAD", library.display().to_string()),
        ("CASEMATE_SHIM", control.display().to_string()),
    ])
}
