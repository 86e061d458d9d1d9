//! Examines this machine's directories: their free space, which of them share a disk, and whether
//! one has vanished or holds a recovery key.

use std::path::Path;

use casemate_backup::StoreConfig;
use casemate_control_plane::driver::ProcessDriver;
use casemate_events::DiskSpace;
use casemate_installation::config::DriverKind;
use casemate_installation::error::Result;
use casemate_installation::recovery_key::in_store;
use casemate_secrets::disks::are_lost_together;

use crate::monitor::Monitor;
use crate::sources::Sources;

/// Measures the free space, and checks whether the credentials or the backup store share a disk
/// with the HSMs.
pub(crate) fn poll(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let are_hsms_here = matches!(sources.driver, DriverKind::Process | DriverKind::Netns);
    let orphans = if are_hsms_here { count_orphans(sources) } else { 0 };
    monitor.update(|seen| seen.orphaned_hsms = orphans);

    for (name, path) in [("state", &sources.state_directory), ("events", &sources.events_directory)]
    {
        let space = DiskSpace::of(path).map(|it| (name.into(), it));
        monitor.update(|seen| seen.disks.extend(space));
    }

    // A path that does not exist would be taken to be on the disk of its parent.
    let state = &sources.state_directory;
    state.metadata()?;
    let is_beside =
        |path: &Path| path.metadata().map(|_| are_hsms_here && are_lost_together(path, state));
    let credentials = is_beside(&sources.credentials).unwrap_or_default();
    monitor.update(|seen| seen.credentials_beside_hsms = credentials);

    let store = sources.store.as_ref().and_then(StoreConfig::directory);
    let store = store.map_or(Ok(false), |it| is_beside(&it));
    monitor.update(|seen| seen.store_beside_hsms = matches!(store, Ok(true)));
    Ok(store.map(drop)?)
}

/// Counts the HSMs of a deleted `hsms.directory`. The processes are listed only once a file has
/// vanished that the installation cannot do without.
fn count_orphans(Sources { config, credentials, .. }: &Sources) -> usize {
    let is_intact = credentials.exists() && config.sqlite_file().is_none_or(|it| it.exists());
    if is_intact { 0 } else { ProcessDriver::count_orphans(&config.hsms) }
}

pub(crate) fn poll_keys_in_store(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let files = sources.store.iter().flat_map(in_store::find);
    let names = files.map(|it| it.display().to_string()).collect();
    monitor.update(|seen| seen.keys_in_store = names);
    Ok(())
}
