//! Moves the HSMs that `installation init` has started into the systemd unit.
//!
//! An HSM keeps the cgroup and the resource limits of the process that started it, so the service's
//! first front end restarts the HSMs. `init` leaves them running until then, so that commands such
//! as `account create` work before the service's first start.

use casemate_control_plane::driver;
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Result};

const NOTE: &str = "hsms-of-init";

/// Asks the next front end to restart the HSMs.
pub(crate) fn request_restart(backend: &Backend) -> Result<()> {
    Ok(backend.runtime.block_on(backend.database.set_note(NOTE, Some("")))?)
}

/// Stops the HSMs if `init` has asked for a restart. The reconciler then starts them again.
pub(crate) fn stop_hsms_of_init(backend: &Backend) -> Result<()> {
    if backend.runtime.block_on(backend.database.note(NOTE))?.is_none() {
        return Ok(());
    }

    // The request is cleared first. If it survived a failure, a later start would interrupt HSMs
    // that are in use by then.
    backend.runtime.block_on(backend.database.set_note(NOTE, None))?;
    tracing::info!("restarting the new HSMs under this service's limits");
    driver::stop_all(&*backend.driver).context("cannot stop the new HSMs")
}
