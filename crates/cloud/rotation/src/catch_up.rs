//! Moves a database or a service cluster from before a rotation to the current credentials.
//!
//! Catching up means trusting records that a thief of the retired credentials could have written.
//! So it happens only for a copy that was verified in the backup store, or when the operator asks
//! for it.

use std::time::Duration;

use casemate_installation::Backend;
use casemate_installation::error::{Error, Result};
use casemate_restore_rules::Fact;

use crate::steps::Steps;
use crate::store;
use casemate_installation::report::Report;

/// The timeout of each step after a restore. It is short, because the HSMs have just been restored,
/// so a step that keeps failing needs the operator.
const TIMEOUT_AFTER_RESTORE: Duration = Duration::from_secs(30);

/// The advice after a restore has failed to replace the retired secrets.
pub const REPEAT: &str = "Run `casemate-cloud rotate credentials --catch-up` once the HSMs run.";

/// Lets this process accept the records and the HSM passwords of every version of the credentials.
/// Fails before its first write if a quorum would keep the catch-up from replacing those passwords.
pub fn accept_retired(backend: &Backend) -> Result<()> {
    backend.installation.credentials.accept_retired_records(0, true);
    backend.installation.credentials.accept_retired_logins()?;
    backend.installation.rotation.check_no_quorum()?;
    Ok(backend.installation.rotation.record_current_authority()?)
}

/// Runs `rotate credentials --catch-up`. It refuses if a merge must come first.
pub fn run(steps: &Steps<'_>) -> Result<()> {
    let backend = steps.backend;
    let is_behind = has_retired_records(backend)?;
    accept_retired(backend)?;

    if is_behind && store::has_lost_writes(backend)? {
        return Err("the backup store has writes that this database lacks: run `casemate-cloud \
            restore merge --catch-up` instead"
            .into());
    }
    steps.catch_up()
}

/// Whether the database has records that only retired credentials authenticate.
pub fn has_retired_records(backend: &Backend) -> Result<bool> {
    let Backend { database, installation, runtime, .. } = backend;
    let count_refused = || Result::Ok(runtime.block_on(database.check_records())?.refused_count);
    if installation.credentials.backup_keys()?.retired_seeds.is_empty() {
        return Ok(false);
    }

    let refused = count_refused()?;
    if refused == 0 {
        return Ok(false);
    }
    Ok(with_retired_records(backend, count_refused)? < refused)
}

/// Runs `read` while records under every version of the credentials are accepted. Afterwards, only
/// records under the current credentials are.
pub fn with_retired_records<T>(backend: &Backend, read: impl FnOnce() -> T) -> T {
    backend.installation.credentials.accept_retired_records(0, true);
    let result = read();
    backend.installation.credentials.accept_retired_records(usize::MAX, true);
    result
}

/// Whether a service cluster was restored from before a rotation.
pub fn has_retired_logins(backend: &Backend) -> Result<bool> {
    has_retired_logins_among(backend, |_| true)
}

/// Like [`has_retired_logins`], but only the selected service clusters need to answer.
pub fn has_retired_logins_among(
    backend: &Backend,
    is_selected: impl Fn(&str) -> bool,
) -> Result<bool> {
    let mut is_behind = false;
    for name in backend.installation.clusters.service_clusters()? {
        is_behind |=
            is_selected(&name) && backend.installation.rotation.has_retired_secrets(&name)?;
    }
    Ok(is_behind)
}

/// Replaces the retired secrets in a restored copy. A failure is only reported, because the restore
/// itself has succeeded.
pub fn after_restore(backend: &Backend, report: &Report) {
    let replaced = replace_own_secrets(backend, report);
    if let Err(error) = replaced.and_then(|()| replace_store_passwords(backend, report)) {
        report_failure(&error, report);
        report.note(REPEAT);
    }
}

/// Moves a restored database and its service clusters to the current credentials.
pub fn replace_own_secrets(backend: &Backend, report: &Report) -> Result<()> {
    report.note("The copy is from before a rotation of the credentials. Replacing its secrets.");
    Steps::new(backend, &[], TIMEOUT_AFTER_RESTORE, report).catch_up_own_secrets()
}

/// Replaces the passwords of custom key stores, after [`replace_own_secrets`] has succeeded.
pub fn replace_store_passwords(backend: &Backend, report: &Report) -> Result<()> {
    Steps::new(backend, &[], TIMEOUT_AFTER_RESTORE, report).catch_up_key_stores()
}

/// Reports that retired secrets are still in use, which makes the command exit with 1.
pub fn report_failure(error: &Error, report: &Report) {
    report.add(Fact::Retired(&format!("retired secrets remain: {error}")));
}
