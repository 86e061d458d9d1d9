//! Keeps the audit trail verifiable after a restore to an earlier point.
//!
//! The trail is not rolled back with the database, so its later digests may be signed with keys
//! that the restored database does not know. Those keys are copied from the newest backups.

use casemate_backup::{Archive, Plan};
use casemate_installation::Backend;
use casemate_installation::error::Result;

use casemate_installation::report::Report;

fn add_later_keys(backend: &Backend, archive: &Archive, plan: &Plan) -> Result<()> {
    let later = archive.later_records(plan.generation, casemate_trail::KEYS_TABLE)?;
    let entries = Vec::from_iter(later.entries);
    backend.runtime.block_on(casemate_trail::add_keys(&backend.database, entries))?;
    match later.unread.first() {
        Some(generation) => Err(format!("generation {generation} cannot be read").into()),
        None => Ok(()),
    }
}

/// Adds the trail's later keys to the restored database. A failure is only reported, because it
/// must not keep the installation from starting.
pub(crate) fn after_earlier_restore(
    backend: &Backend,
    archive: &Archive,
    plan: &Plan,
    report: &Report,
) {
    if let Err(error) = add_later_keys(backend, archive, plan)
        && backend.config.trail.is_some()
    {
        report.advise(format!(
            "If the trail's key was replaced after this point, `casemate-cloud check trail` will \
             not know the later key: {error}."
        ));
    }
}
