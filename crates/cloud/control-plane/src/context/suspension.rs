//! The switch that suspends all scheduled deletions until the operator resumes them.

use casemate_iam::Activity;
use serde_json::json;

use super::Context;
use super::error::Result;

/// The former path of this module, which operators' log filters may name.
const LOG_TARGET: &str = "casemate_control_plane::site::suspension";

/// The database note that holds the reason. It is a note instead of a record, because it concerns
/// only this copy of the database. A restore sets it again.
const NOTE: &str = "deletions-suspended";

impl Context {
    /// Why deletions are suspended, if they are.
    pub(crate) fn suspension(&self) -> Result<Option<String>> {
        self.run(self.database.note(NOTE))
    }

    /// Suspends deletions. If they are suspended already, the earlier reason is kept.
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
