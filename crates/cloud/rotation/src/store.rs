//! Waits until the backup store has what the rotation has done, under the new keys.

use std::time::Instant;

use casemate_backup::{Archive, FILES, METADATA, Status, Store, own_generation};
use casemate_control_plane::Leftover;
use casemate_installation::Backend;
use casemate_installation::backup::histories;
use casemate_installation::error::Result;
use casemate_installation::recovery_key;

use crate::Steps;

/// A group of the backup's streams.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Streams {
    /// The installation's own state: its credentials, its database and its service clusters.
    Own,
    /// The customers' clusters.
    Customers,
}

/// Whether the store has writes that the database lacks. This reads the store, so it works even if
/// no front end has noticed the loss.
pub(crate) fn has_lost_writes(backend: &Backend) -> Result<bool> {
    Ok(histories::list(backend)?.iter().any(|it| it.verdict.is_open()))
}

/// Waits until the store has every write to `streams` up to now, and fails after the timeout.
pub(crate) fn await_shipped(steps: &Steps<'_>, streams: Streams) -> Result<()> {
    match lagging(steps, streams)?.first() {
        Some(Leftover { name, what, .. }) => {
            Err(format!("{name}: {what}; see `casemate-cloud status`").into())
        }
        None => Ok(()),
    }
}

/// Waits for a claim by the new signer, and then until the store has every write to `streams` up to
/// now. Returns the streams that are still behind after the timeout.
pub(crate) fn lagging(steps: &Steps<'_>, streams: Streams) -> Result<Vec<Leftover>> {
    let Backend { config, database, installation, runtime, .. } = steps.backend;
    let Some(store) = &config.backup else { return Ok(Vec::new()) };
    let signer = recovery_key::identity(&config.hsms)?.signer();

    steps.report.progress.step("Waiting for the backup store");
    steps.retry(|| {
        let archive = Archive::new(Store::open(store)?, runtime.handle().clone(), signer, &[])?;
        match runtime.block_on(own_generation(database))? {
            own @ Some(_) if archive.claimant(own)? == Some(signer) => Ok(()),
            _ => Err("no front end has claimed the backup store with the new key".into()),
        }
    })?;

    let mut own = installation.clusters.service_clusters()?;
    own.extend([FILES, METADATA].map(String::from));
    let asked = Instant::now();

    steps.wait_for(streams == Streams::Customers, || {
        let age = asked.elapsed().as_secs_f64();
        let all =
            runtime.block_on(Status::read(database))?.map(|it| it.streams).unwrap_or_default();
        let mut names = match streams {
            Streams::Own => own.clone(),
            Streams::Customers => {
                all.iter().map(|it| it.name.clone()).filter(|it| !own.contains(it)).collect()
            }
        };
        names.retain(|name| !all.iter().any(|it| it.name == *name && it.lag_seconds < age));
        let what = "the backup store lacks its newest state";
        Ok(names.into_iter().map(|name| Leftover::pending(name, what)).collect())
    })
}
