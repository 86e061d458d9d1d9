//! The switch that holds back everything that would be deleted on a schedule.

use casemate_iam::Activity;
use serde_json::json;

use super::Context;
use super::error::Result;

/// The former path of this module, which operators' log filters may name.
const LOG_TARGET: &str = "casemate_control_plane::site::suspension";

/// A note, not a record: it concerns this database, and a restore sets it again.
const NOTE: &str = "deletions-suspended";

impl Context {
    /// Why deletions are suspended, if they are.
    pub(crate) fn suspension(&self) -> Result<Option<String>> {
        self.run(self.database.note(NOTE))
    }

    /// Keeps the reason of an earlier suspension.
    pub(crate) fn suspend_deletions(&self, reason: &str) -> Result<()> {
        if self.suspension()?.is_none() {
            self.run(self.database.set_note(NOTE, Some(reason)))?;
            tracing::warn!(target: LOG_TARGET,
                reason,
                "deletions are suspended until `casemate-cloud deletions resume`"
            );
            let event = Activity::service("casemate", "SuspendDeletions");
            event.details(json!({ "reason": reason })).record();
        }
        Ok(())
    }

    pub(crate) fn resume_deletions(&self) -> Result<()> {
        self.run(self.database.set_note(NOTE, None))
    }
}
