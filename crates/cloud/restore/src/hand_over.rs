//! `installation hand-over`: ends an installation's writes, and proves that the backup store has
//! all of them. The installation can then be restored on other machines without a loss.

use std::time::{Duration, Instant};

use casemate_backup::{Archive, FILES, METADATA, Status, Store, own_generation};
use casemate_control_plane::copies::format_time;
use casemate_control_plane::{HandOverStage, driver};
use casemate_installation::backup::shipper;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::recovery_key;
use casemate_installation::{Backend, front_ends, local_events};

use casemate_installation::report::Report;

const POLL: Duration = Duration::from_millis(250);
const UNFINISHED: &str = "the hand-over is unfinished; repeat it, or run `casemate-cloud installation hand-over --cancel`";

/// Begins or continues the hand-over, and stops the HSMs. `timeout` limits each wait for the store.
pub fn run(backend: &Backend, timeout: Duration, report: &Report) -> Result<()> {
    let installation = &backend.installation;
    if installation.hand_overs.current()?.is_none_or(|it| it.stage != HandOverStage::Verified) {
        check_ready(backend).context("nothing was changed")?;
        ship_everything(backend, timeout, report).context(UNFINISHED)?;
    }
    driver::stop_all(&*backend.driver).context("the store is complete, but some HSMs still run")?;

    for (front_end, directory) in backend.runtime.block_on(local_events::list(&backend.database))? {
        report.note(format!(
            "Warning: the front end {front_end} stopped without sending all its events. Copy its \
             {directory} to a new front end."
        ));
    }
    report.note(format!(
        "The events of this command are only in {}.",
        backend.config.events_directory().display()
    ));
    report.note("The store has every write, and the HSMs are stopped. Restore the installation on its new machines.");
    Ok(())
}

/// Cancels the hand-over, so that the installation can serve again. Unless `is_forced`, it refuses
/// if the installation may already have been restored elsewhere.
pub fn cancel(backend: &Backend, is_forced: bool, report: &Report) -> Result<()> {
    let hand_over =
        backend.installation.hand_overs.current()?.ok_or("there is no hand-over to cancel")?;
    if !is_forced && hand_over.stage == HandOverStage::Verified {
        check_no_successor(backend)
            .context("pass --force only if no restored installation runs or will run")?;
    }
    backend.installation.hand_overs.set_stage(HandOverStage::Ended)?;
    report.note(
        "The hand-over is cancelled. Start the front ends, which resume the clusters' writes.",
    );
    Ok(())
}

/// If a restored database ends with a hand-over, reports that, and ends the hand-over so that the
/// installation can serve.
pub(crate) fn accept(backend: &Backend, report: &Report) -> Result<()> {
    let Some(hand_over) = backend.installation.hand_overs.current()? else { return Ok(()) };
    let time = format_time(hand_over.time);
    report.advise(match hand_over.stage {
        HandOverStage::Begun => format!(
            "Warning: the backup ends during the hand-over of {time}, and may lack the last writes."
        ),
        _ => format!("The backup ends with the hand-over of {time}."),
    });
    Ok(backend.installation.hand_overs.set_stage(HandOverStage::Ended).map(drop)?)
}

fn check_ready(backend: &Backend) -> Result<()> {
    check_no_successor(backend)?;
    if backend.installation.credentials.rotation_stage().is_some() {
        return Err("run `casemate-cloud rotate credentials --resume` first".into());
    }
    if let Some(stream) = backend.diverged_streams()?.first() {
        return Err(
            format!("{stream} has lost writes: follow `casemate-cloud status` first").into()
        );
    }
    check_no_front_ends(backend)
}

/// Fails if another installation has claimed a later generation, or if the store does not answer.
fn check_no_successor(Backend { config, database, runtime, .. }: &Backend) -> Result<()> {
    let store = Store::open(config.backup.as_ref().ok_or("there is no `[backup]` table")?)?;
    let signer = recovery_key::identity(&config.hsms)?.signer();
    let newest = Archive::new(store, runtime.handle().clone(), signer, &[])?.newest_generation()?;
    match runtime.block_on(own_generation(database))?.zip(newest) {
        Some((own, newest)) if newest > own => {
            Err(format!("another installation has claimed generation {newest} of the store").into())
        }
        _ => Ok(()),
    }
}

/// Fails if a front end is running. It waits for one lease term first, because a front end that was
/// killed counts as running until its lease expires.
fn check_no_front_ends(backend: &Backend) -> Result<()> {
    let began = Instant::now();
    while let Some((name, _)) = front_ends::running(backend)?.first() {
        if began.elapsed() > front_ends::LEASE_TERM + POLL {
            return Err(format!("stop all front ends first: {name} runs").into());
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Pauses the clusters' writes, ships everything, and reads the backup back.
fn ship_everything(backend: &Backend, timeout: Duration, report: &Report) -> Result<()> {
    let installation = &backend.installation;
    let mut streams =
        [vec![FILES.into(), METADATA.into()], installation.clusters.service_clusters()?].concat();

    for cluster in installation.hand_overs.set_stage(HandOverStage::Begun)?.paused {
        installation
            .hand_overs
            .pause_writes(&cluster)
            .context(format!("cannot pause {cluster}"))?;
        match installation.clusters.backup_connection(&cluster)? {
            Some(_) => streams.push(cluster),
            None => {
                report
                    .note(format!("{cluster} is not activated, and will need a new certificate."));
            }
        }
    }

    report.step("Writes have ended. Shipping the last ones");
    ship(backend, &streams, timeout, false)?;

    // A front end may have started just before the hand-over was recorded.
    check_no_front_ends(backend)?;
    installation.hand_overs.set_stage(HandOverStage::Shipped)?;
    ship(backend, &streams, timeout, false)?;

    report.step("Reading the backup back");
    ship(backend, &streams, timeout, true)?;
    Ok(installation.hand_overs.set_stage(HandOverStage::Verified).map(drop)?)
}

/// Runs a shipper until the store has every write to `streams` up to now.
///
/// With `reads_back`, it also waits for a read-back pass. Each call starts a new shipper, because a
/// shipper's first pass covers what the store had when the shipper started.
fn ship(backend: &Backend, streams: &[String], timeout: Duration, reads_back: bool) -> Result<()> {
    let Backend { database, runtime, .. } = backend;
    let since = runtime.block_on(database.now())?;
    let began = Instant::now();
    let shipper = shipper::start(backend)?.ok_or("there is no `[backup]` table")?;

    let wait = || loop {
        std::thread::sleep(POLL);
        let age = began.elapsed();
        let obstacle = match runtime.block_on(Status::read(database))? {
            Some(status) => status.obstacle(streams, age, reads_back.then_some(since)),
            None => Some("the backup has not begun".into()),
        };
        match obstacle {
            Some(obstacle) if age > timeout => return Err(obstacle.into()),
            Some(_) => {}
            None => return Ok(()),
        }
    };

    let result = wait();
    shipper.stop();
    result
}
