//! `installation stop-hsms`: stops all HSM daemons, and keeps their data.

use std::path::Path;

use casemate_control_plane::driver::{self, ProcessDriver};
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::{Backend, front_ends};
use casemate_monitor::socket;

/// Lists the running front ends. The one on this machine is asked through its socket, because its
/// lease would outlast a crash.
fn running_front_ends(backend: &Backend) -> Result<Vec<String>> {
    let own = backend.lease_holder()?;
    let leases = front_ends::running(backend).unwrap_or_default().into_iter();
    let mut names = Vec::from_iter(leases.map(|(name, _)| name).filter(|it| *it != own));
    names.extend((!matches!(socket::ask(&backend.config), Ok(None))).then_some(own));
    Ok(names)
}

pub(super) fn run(config_file: &Path) -> Result<()> {
    // The HSMs of a deleted `hsms.directory` are stopped first, because the installation does not
    // open without that directory.
    let config = Config::load(config_file)?;
    let has_orphans = ProcessDriver::count_orphans(&config.hsms) > 0;
    ProcessDriver::stop_orphans(&config.hsms)?;
    if has_orphans && !config.hsms.credentials_file().exists() {
        if !matches!(socket::ask(&config), Ok(None)) {
            tracing::warn!("the front end is still running: stop it too, before you restore");
        }
        return Ok(driver::stop_all(&ProcessDriver::new(&config.hsms)?)?);
    }

    let backend = Backend::open_even_if_handed_over(config_file)?;
    let running = running_front_ends(&backend)?;
    if !running.is_empty() {
        tracing::warn!(
            "a front end is running ({}), so KMS fails until it has started the HSMs again; to \
             keep them stopped, stop the front ends and repeat this command",
            running.join(", ")
        );
    }
    Ok(driver::stop_all(&*backend.driver)?)
}
